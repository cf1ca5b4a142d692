//! Endpoints that upload or delete many objects in one call, which needs one connection and one entry of the cluster log.
//!
//! A batch is not atomic. The reply has one result for each object, in the order of the request: `null`, or the reason
//! why that object has failed. The manager's own log names every object.

use bytes::Bytes;
use client::{Error, Result};
use futures::{StreamExt, future::BoxFuture, stream};
use mgr::api::{
    Access::Audited,
    Call, Endpoint, Reply,
    Verb::{Post, Upload},
};
use s3::RawRequest;
use s3_http::xml::Element;
use serde::Deserialize;
use serde_json::{Value, json};

use super::requester::{Requester, leaf, on_bucket, on_key, parent, parse};
use crate::api::function;

/// A call has 60 s, also on a slow cluster.
const OBJECTS_MAX: usize = 100;
const CONCURRENT_REQUESTS: usize = 8;

pub(super) const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(
        (Upload, "/s3/buckets/{bucket}/objects"),
        &["prefix?"],
        Audited,
        "Upload up to 100 objects; the body is one line with a JSON array of `name`, `size` and `content_type`, and then \
         the contents",
        function!(upload),
    ),
    Endpoint::new(
        (Post, "/s3/buckets/{bucket}/delete"),
        &["keys"],
        Audited,
        "Delete up to 100 objects; `keys` is a JSON array in a string",
        function!(delete),
    )
    .with_large_body(),
];

/// One object of an upload. Its key is the call's prefix and the name.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Announced {
    name: String,
    size: usize,
    #[serde(default)]
    content_type: String,
}

fn check_count(count: usize) -> Result<()> {
    if (1..=OBJECTS_MAX).contains(&count) {
        return Ok(());
    }
    Err(Error::invalid(format!("invalid batch of {count} objects: expected 1 to {OBJECTS_MAX}")))
}

/// Divides the body of an upload into its objects.
fn split(body: &Bytes) -> Result<Vec<(Announced, Bytes)>> {
    let end = body.iter().position(|byte| *byte == b'\n');
    let end = end.ok_or_else(|| Error::invalid("invalid body: expected a line that lists the objects"))?;
    let announced: Vec<Announced> = serde_json::from_slice(&body[..end])
        .map_err(|error| Error::invalid(format!("invalid list of objects: {error}")))?;
    check_count(announced.len())?;
    let mut contents = body.slice(end + 1..);
    let expected = announced.iter().fold(0, |sum: usize, object| sum.saturating_add(object.size));
    if expected != contents.len() {
        return Err(Error::invalid(format!("invalid contents of {} bytes: expected {expected}", contents.len())));
    }
    let with_content = |object: Announced| {
        let content = contents.split_to(object.size);
        (object, content)
    };
    Ok(announced.into_iter().map(with_content).collect())
}

async fn upload_one(call: &Call, requester: &Requester, object: Announced, content: Bytes) -> Result<()> {
    let key = format!("{}{}", call.text("prefix"), object.name);
    let content_type = Some(object.content_type).filter(|kind| !kind.is_empty());
    let headers: Vec<_> = content_type.map(|kind| ("content-type".to_owned(), kind)).into_iter().collect();
    let request = RawRequest { headers: &headers, ..on_key(call, "PUT", &key)? };
    tracing::info!("audit: {}: upload {key:?} to bucket {}", call.account, request.bucket);
    requester.upload(request, content).await.map(drop)
}

/// Sends the valid keys in one DeleteObjects, and returns its reply.
async fn delete_objects(call: &Call, requester: &Requester, keys: &[String]) -> Result<Element> {
    let (request, mut objects) = (on_bucket(call, "POST", &[("delete", "")])?, Vec::new());
    for key in keys.iter().filter(|key| on_key(call, "DELETE", key).is_ok()) {
        tracing::info!("audit: {}: delete {key:?} from bucket {}", call.account, request.bucket);
        objects.push(parent("Object", [leaf("Key", key)]));
    }
    parse(&requester.document(request, parent("Delete", objects).to_string()).await?)
}

/// What a reply to DeleteObjects says about one key.
fn outcome_in(reply: &Element, key: &str) -> Result<()> {
    let entry = reply.children.iter().find(|entry| entry.text("Key") == Some(key));
    let entry = entry.ok_or_else(|| Error::internal("the reply of S3 omits the key"))?;
    let message = entry.text("Message").unwrap_or_default();
    entry.text("Code").map_or(Ok(()), |code| Err(Error::invalid(format!("{code}: {message}"))))
}

async fn run_all(requests: Vec<BoxFuture<'_, Result<()>>>) -> Vec<Result<()>> {
    stream::iter(requests).buffered(CONCURRENT_REQUESTS).collect().await
}

fn reply_of(outcomes: Vec<Result<()>>, done: &str) -> Reply {
    let succeeded = outcomes.iter().filter(|outcome| outcome.is_ok()).count();
    let message = format!("{succeeded} of {} objects {done}", outcomes.len());
    let errors: Value = outcomes.into_iter().map(|outcome| outcome.err().map(|error| error.to_string())).collect();
    Reply::Json(message, json!({ "errors": errors }))
}

async fn upload(call: Call) -> Result<Reply> {
    let objects = split(&call.body)?;
    let requester = Requester::open(&call).await?;
    let mut requests: Vec<BoxFuture<'_, Result<()>>> = Vec::new();
    for (object, content) in objects {
        requests.push(Box::pin(upload_one(&call, &requester, object, content)));
    }
    Ok(reply_of(run_all(requests).await, "uploaded"))
}

async fn delete(call: Call) -> Result<Reply> {
    let keys: Vec<String> = serde_json::from_str(call.text("keys"))
        .map_err(|error| Error::invalid(format!("invalid `keys`: expected a JSON array of strings: {error}")))?;
    check_count(keys.len())?;
    let requester = Requester::open(&call).await?;
    let reply = delete_objects(&call, &requester, &keys).await;
    let outcome = |key: &String| {
        on_key(&call, "DELETE", key)?;
        outcome_in(reply.as_ref().map_err(Error::clone)?, key)
    };
    Ok(reply_of(keys.iter().map(outcome).collect(), "deleted"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(sizes: &[usize], contents: &str) -> Bytes {
        let list: Value = sizes.iter().map(|size| json!({ "name": "a\nb", "size": size })).collect();
        format!("{list}\n{contents}").into()
    }

    #[test]
    fn a_body_is_split_by_the_announced_sizes() {
        let objects = split(&body(&[2, 0, 3], "a\nb\nc")).unwrap();
        let contents: Vec<Bytes> = objects.into_iter().map(|(_, content)| content).collect();
        assert_eq!(contents, ["a\n", "", "b\nc"]);
        assert_eq!(split(&body(&[0; OBJECTS_MAX], "")).unwrap().len(), OBJECTS_MAX);
    }

    #[test]
    fn a_body_that_differs_from_its_list_is_refused() {
        for (body, cause) in [
            (body(&[2], "a"), "1 bytes: expected 2"),
            (body(&[2], "abc"), "3 bytes: expected 2"),
            (body(&[usize::MAX, 2], "a"), "1 bytes: expected"),
            (body(&[], ""), "expected 1 to 100"),
            (body(&[0; OBJECTS_MAX + 1], ""), "expected 1 to 100"),
            (Bytes::from("[]"), "expected a line"),
            (Bytes::from("[{\"key\":\"a\"}]\n"), "unknown field"),
        ] {
            let error = split(&body).unwrap_err();
            assert!(error.message.contains(cause), "{error}");
        }
    }
}
