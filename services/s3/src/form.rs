//! Browser uploads (PostObject). A form is signed by its policy or is anonymous. It is served as a PUT of its file.

mod policy;

use std::collections::BTreeMap;

use futures::StreamExt;
use hyper::{
    HeaderMap, Method, StatusCode,
    header::{CONTENT_TYPE, ETAG, HeaderValue, LOCATION},
};
use s3_http::{
    errors::{access_denied, invalid_argument, refuse},
    head::{Head, encode_component, encode_path, header_text},
    multipart::{Event, FormFile, Multipart, malformed},
    parameters::is_s3_parameter,
    payload::{Payload, RawBody},
    signature::check_signed_headers,
    tags,
};
use s3s::{HttpResponse, S3ErrorCode, S3Result, dto::PostResponse, path::S3Path, xml};

use crate::{
    attributes::STORED_HEADERS,
    auth::{Identity, Keys},
};

/// Bytes of a form's field names and values before the file. They are held in memory before the client is
/// authenticated.
const FIELD_BYTES_MAX: usize = 64 << 10;
/// Fields of a form before the file.
const FIELDS_MAX: usize = 200;
/// Replaced by the name of the uploaded file.
const FILENAME: &str = "${filename}";

/// The fields before the file, by lower-case name.
#[derive(Debug)]
struct Fields {
    values: BTreeMap<String, String>,
    /// Without directories.
    filename: String,
}

impl Fields {
    fn required(&self, name: &str) -> S3Result<&str> {
        let missing = || invalid_argument(format!("The form needs the field `{name}` before the file."));
        self.values.get(name).map(String::as_str).ok_or_else(missing)
    }

    fn expand(&self, value: &str) -> String {
        // The limit keeps a small form from expanding into a large one.
        value.replacen(FILENAME, &self.filename, 4)
    }
}

/// Whether a request to a bucket is a form upload.
pub(crate) fn is_form(head: &Head) -> bool {
    let is_multipart = |kind: String| kind.to_ascii_lowercase().starts_with("multipart/form-data");
    head.method == Method::POST && head.header("content-type").is_some_and(is_multipart)
}

/// A form that has been read up to its file.
pub(crate) struct Form {
    fields: Fields,
    parser: Multipart,
    raw: RawBody,
}

/// The PUT that an authenticated form stands for.
pub(crate) struct FormUpload {
    pub user: Identity,
    pub target: S3Path,
    pub payload: Payload,
    pub success: Success,
}

impl Form {
    pub async fn read(head: &Head, mut raw: RawBody) -> S3Result<Self> {
        let mut parser = Multipart::new(&head.header("content-type").unwrap_or_default())?;
        let mut parts: Vec<(String, Vec<u8>)> = Vec::new();
        let mut size = 0;
        let filename = loop {
            match parser.next_event()? {
                None => parser.push(raw.next().await.ok_or_else(|| malformed("the body ends before the file"))??),
                Some(Event::End) => return Err(invalid_argument("The form has no field `file`.")),
                Some(Event::Part { name, filename }) if name.eq_ignore_ascii_case("file") => break filename,
                Some(Event::Part { name, .. }) => {
                    size += name.len();
                    parts.push((name.to_ascii_lowercase(), Vec::new()));
                }
                Some(Event::Data(data)) => {
                    size += data.len();
                    if let Some((_, value)) = parts.last_mut() {
                        value.extend_from_slice(&data);
                    }
                }
            }
            if size > FIELD_BYTES_MAX || parts.len() > FIELDS_MAX {
                let message = "A form may have at most 200 fields and 64 KiB before the field `file`.";
                return Err(refuse(S3ErrorCode::MaxPostPreDataLengthExceededError, message));
            }
        };
        let mut values = BTreeMap::new();
        for (name, value) in parts {
            let value =
                String::from_utf8(value).map_err(|_| invalid_argument(format!("The field `{name}` is not UTF-8.")))?;
            if values.insert(name.clone(), value).is_some() {
                return Err(invalid_argument(format!("The field `{name}` appears more than once.")));
            }
        }
        let filename = filename.unwrap_or_default().rsplit(['/', '\\']).next().unwrap_or_default().to_owned();
        Ok(Self { fields: Fields { values, filename }, parser, raw })
    }

    /// Checks the signature and the policy, and rewrites `head` into the equivalent PUT.
    pub async fn authenticate(mut self, keys: &Keys, head: &mut Head, bucket: &str, now: i64) -> S3Result<FormUpload> {
        // The policy covers neither the headers nor the query of the POST.
        check_signed_headers(head, |_| false)?;
        if let Some(name) = head.query.keys().find(|name| is_s3_parameter(name)) {
            return Err(invalid_argument(format!("The query parameter `{name}` is not valid in a form upload.")));
        }
        let (user, policy) = policy::authenticate(keys, &self.fields, now).await?.unzip();
        if self.fields.values.insert("bucket".to_owned(), bucket.to_owned()).is_some_and(|named| named != bucket) {
            return Err(access_denied("The field `bucket` does not name the bucket of the URL."));
        }
        let fields = &self.fields;
        let key = fields.expand(fields.required("key")?);
        let sizes = policy.map_or(Ok(0..=u64::MAX), |policy| policy::check(&policy, fields))?;
        if key.is_empty() {
            return Err(invalid_argument("The field `key` is empty."));
        }
        let kept = ["if-match", "if-none-match", "referer", "user-agent"]
            .map(|name| head.header(name).map(|value| (name, value)));
        (head.method, head.query, head.headers) = (Method::PUT, BTreeMap::new(), HeaderMap::new());
        for (name, value) in kept.into_iter().flatten() {
            head.add_header(name, &value)?;
        }
        for (name, value) in &fields.values {
            let value = fields.expand(value);
            match name.as_str() {
                "x-amz-algorithm" | "x-amz-credential" | "x-amz-date" | "x-amz-signature" => {}
                "x-amz-copy-source"
                | "x-amz-content-sha256"
                | "x-amz-decoded-content-length"
                | "x-minio-fanout-list" => {
                    return Err(invalid_argument(format!("The field `{name}` is not valid in a form upload.")));
                }
                "acl" => head.add_header("x-amz-acl", &value)?,
                "tagging" => head.add_header("x-amz-tagging", &tags::xml_to_header(&value)?)?,
                "content-md5" | "if-match" | "if-none-match" => head.add_header(name, &value)?,
                _ if name.starts_with("x-amz-") || STORED_HEADERS.contains(&name.as_str()) => {
                    head.add_header(name, &value)?;
                }
                // The signature, the reply's fields, and the application's own fields that the policy permits.
                _ => {}
            }
        }
        let success = Success::new(fields, bucket, &key)?;
        let file = FormFile::new(self.parser, sizes);
        Ok(FormUpload {
            user: user.unwrap_or_default(),
            target: S3Path::object(bucket, &key),
            payload: Payload::of_form(self.raw, file),
            success,
        })
    }
}

/// The reply that a form asks for.
#[derive(Debug)]
pub(crate) struct Success {
    bucket: String,
    key: String,
    status: StatusCode,
    redirect: Option<String>,
}

impl Success {
    fn new(fields: &Fields, bucket: &str, key: &str) -> S3Result<Self> {
        let field = |name: &str| fields.values.get(name).filter(|value| !value.is_empty());
        let redirect = field("success_action_redirect").or_else(|| field("redirect")).map(|url| fields.expand(url));
        let is_url = |url: &str| url.contains("://") && HeaderValue::from_bytes(url.as_bytes()).is_ok();
        if let Some(url) = redirect.as_ref().filter(|url| !is_url(url)) {
            return Err(invalid_argument(format!(
                "Invalid success_action_redirect `{url}`: expected an absolute URL."
            )));
        }
        let status = match field("success_action_status").map(String::as_str) {
            _ if redirect.is_some() => StatusCode::SEE_OTHER,
            Some("200") => StatusCode::OK,
            Some("201") => StatusCode::CREATED,
            // AWS defines 204 for every other value.
            _ => StatusCode::NO_CONTENT,
        };
        Ok(Self { bucket: bucket.to_owned(), key: key.to_owned(), status, redirect })
    }

    /// Turns the reply to the successful PUT into the reply to the form. `endpoint` is the gateway's URL.
    pub fn apply(&self, response: &mut HttpResponse, endpoint: &str) -> S3Result<()> {
        let Self { bucket, key, status, redirect } = self;
        let etag = response.headers().get(ETAG).map(header_text).unwrap_or_default().into_owned();
        let location = match redirect {
            Some(url) => {
                let (url, fragment) = url.split_at(url.find('#').unwrap_or(url.len()));
                let separator = if url.contains('?') { '&' } else { '?' };
                let (key, etag) = (encode_component(key), encode_component(&etag));
                format!("{url}{separator}bucket={bucket}&key={key}&etag={etag}{fragment}")
            }
            None => format!("{}/{bucket}/{}", endpoint.trim_end_matches('/'), encode_path(key)),
        };
        if *status == StatusCode::CREATED {
            let mut document = Vec::new();
            let mut serializer = xml::Serializer::new(&mut document);
            let result = PostResponse { location: &location, bucket, key, etag: etag.trim_matches('"') };
            let written = serializer.decl().and_then(|()| xml::Serialize::serialize(&result, &mut serializer));
            written.map_err(s3s::S3Error::internal_error)?;
            *response.body_mut() = document.into();
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
        }
        response.headers_mut().insert(LOCATION, location.try_into().map_err(s3s::S3Error::internal_error)?);
        *response.status_mut() = *status;
        Ok(())
    }
}
