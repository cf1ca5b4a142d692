//! Metrics of the size of each S3 bucket.

use super::exposition::{Exposition, Kind};
use crate::BucketRow;

pub(crate) fn text(buckets: &[BucketRow]) -> String {
    let mut text = Exposition::default();
    if buckets.is_empty() {
        return text.finish();
    }
    let mut family =
        text.family("ika_s3_bucket_size_bytes", Kind::Gauge, "Bytes of a bucket's versions and uploaded parts");
    for bucket in buckets {
        family.sample(&[("bucket", &bucket.name)], bucket.bytes);
    }
    let mut family = text.family("ika_s3_bucket_objects", Kind::Gauge, "Object versions in a bucket");
    for bucket in buckets {
        family.sample(&[("bucket", &bucket.name)], bucket.objects);
    }
    text.finish()
}
