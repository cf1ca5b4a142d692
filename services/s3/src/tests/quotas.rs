//! Delete markers and uploads count toward a quota of objects.

use bytes::Bytes;
use hyper::Method;
use s3_http::xml::Element;

use crate::{Administration, Holder, Quota, Repairs, user_client::Call};

#[tokio::test]
async fn markers_and_uploads_stay_within_a_quota_and_deletions_stay_possible() {
    let cluster = testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await.unwrap();
    let s3 = Administration::open(cluster.connect().await.unwrap()).await.unwrap();
    s3.prepare_unused_tables().await.unwrap();
    s3.provide_user("ada").await.unwrap();
    s3.set_quota(Holder::User("ada"), Quota { bytes: None, objects: Some(4) }).await.unwrap();
    let client = s3.as_user("ada").await.unwrap();
    client.create_bucket("bucket").await.unwrap();
    let send = async |method, key: &str, query: &[(&str, &str)], body: String| {
        client.document(Call::new(method, "bucket", key, query), body.into()).await
    };
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    send(Method::PUT, "", &[("versioning", "")], versioning.to_owned()).await.unwrap();
    let begin = async |key| {
        let reply = send(Method::POST, key, &[("uploads", "")], String::new()).await?;
        Ok::<_, client::Error>(Element::parse(&reply).unwrap().text("UploadId").unwrap().to_owned())
    };
    let used = async || s3.usage(Holder::Bucket("bucket")).await.unwrap().0;
    let versions = async || client.raw_versions("bucket", None).await.unwrap();

    client.put("bucket", "object", Bytes::new()).await.unwrap();
    let (completed, aborted) = (begin("completed").await.unwrap(), begin("aborted").await.unwrap());
    for key in ["a", "b", "a"] {
        client.delete("bucket", key).await.unwrap();
    }
    let batch = "<Delete><Object><Key>c</Key></Object><Object><Key>d</Key></Object></Delete>";
    send(Method::POST, "", &[("delete", "")], batch.to_owned()).await.unwrap();
    assert_eq!((used().await, versions().await.len()), (4, 2));
    assert!(begin("more").await.unwrap_err().message.contains("quota"));
    assert!(client.put("bucket", "more", Bytes::new()).await.unwrap_err().message.contains("quota"));

    let part = Call::new(Method::PUT, "bucket", "completed", &[("uploadId", &completed), ("partNumber", "1")]);
    let etag = client.upload(part, 1, Box::pin(futures::stream::iter([Ok(Bytes::from("x"))]))).await.unwrap();
    client.delete("bucket", "object").await.unwrap();
    assert!(client.get("bucket", "object").await.is_err());
    let check = s3.check_bucket("bucket", Repairs::default()).await.unwrap();
    assert_eq!((used().await, check.counter_excess), (5, Some([0, 0])));
    let parts = format!("<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>");
    let parts = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
    send(Method::POST, "completed", &[("uploadId", &completed)], parts).await.unwrap();
    assert_eq!(used().await, 5);

    send(Method::DELETE, "aborted", &[("uploadId", &aborted)], String::new()).await.unwrap();
    for version in versions().await {
        send(Method::DELETE, &version.object.key, &[("versionId", &version.id)], String::new()).await.unwrap();
    }
    assert_eq!(s3.usage(Holder::Bucket("bucket")).await.unwrap(), (0, 0));
}
