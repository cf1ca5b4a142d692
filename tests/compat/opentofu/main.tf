# A bucket, a role, a policy and a topic on a local gateway. The key comes from the AWS_* variables.
terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
}

variable "port" { default = 7480 }

variable "tags" {
  type    = map(string)
  default = { team = "a", stage = "b" }
}

provider "aws" {
  region                  = "us-east-1"
  s3_use_path_style       = true
  skip_metadata_api_check = true
  max_retries             = 2
  default_tags { tags = var.tags }
  endpoints {
    s3        = "http://127.0.0.1:${var.port}"
    s3control = "http://localhost:${var.port}"
    iam       = "http://127.0.0.1:${var.port}"
    sts       = "http://127.0.0.1:${var.port}"
    sns       = "http://127.0.0.1:${var.port}"
  }
}

data "aws_caller_identity" "current" {}

resource "aws_s3_bucket" "data" { bucket = "managed" }

resource "aws_s3_bucket_server_side_encryption_configuration" "data" {
  bucket = aws_s3_bucket.data.id
  rule {
    blocked_encryption_types = ["SSE-C"]
    apply_server_side_encryption_by_default { sse_algorithm = "AES256" }
  }
}

resource "aws_iam_role" "reader" {
  name = "reader"
  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { AWS = data.aws_caller_identity.current.arn } }]
  })
}

resource "aws_iam_policy" "read" {
  name = "read"
  policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "s3:GetObject", Resource = "${aws_s3_bucket.data.arn}/*" }]
  })
}

resource "aws_iam_role_policy_attachment" "read" {
  role       = aws_iam_role.reader.name
  policy_arn = aws_iam_policy.read.arn
}

resource "aws_s3_bucket_policy" "data" {
  bucket = aws_s3_bucket.data.id
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Deny"
      Action    = "s3:DeleteObject"
      Principal = { AWS = aws_iam_role.reader.arn }
      Resource  = "${aws_s3_bucket.data.arn}/*"
    }]
  })
}

resource "aws_sns_topic" "uploads" {
  name         = "uploads"
  display_name = "Uploads"
}

resource "aws_s3_bucket_notification" "data" {
  bucket = aws_s3_bucket.data.id
  topic {
    topic_arn = aws_sns_topic.uploads.arn
    events    = ["s3:ObjectCreated:*"]
  }
}
