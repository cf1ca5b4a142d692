//! MinIO's listings with metadata, and its reads with tags.

use bytes::Bytes;
use hyper::Method;

use crate::{Administration, request::Content, user_client::Call};

#[tokio::test]
async fn a_listing_has_only_the_metadata_and_tags_that_its_caller_may_read() {
    let cluster = testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await.unwrap();
    let s3 = Administration::open(cluster.connect().await.unwrap()).await.unwrap();
    s3.prepare_unused_tables().await.unwrap();
    for user in ["ada", "bob"] {
        s3.provide_user(user).await.unwrap();
    }
    let (ada, bob) = (s3.as_user("ada").await.unwrap(), s3.as_user("bob").await.unwrap());
    ada.create_bucket("bucket").await.unwrap();
    for key in ["open", "secret"] {
        let put = Call::new(Method::PUT, "bucket", key, &[]).with("x-amz-tagging", &format!("kind={key}")).unwrap();
        let put = put.with("x-amz-meta-taken-by", key).unwrap().with("x-amz-meta-a*b", "c").unwrap();
        ada.upload(put, 0, Box::pin(futures::stream::empty())).await.unwrap();
    }
    let policy = r#"{"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Principal": "*", "Action": "s3:ListBucket*", "Resource": "arn:aws:s3:::bucket"},
        {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject*", "Resource": "arn:aws:s3:::bucket/*",
         "Condition": {"StringEquals": {"s3:ExistingObjectTag/kind": "open"}}}]}"#;
    ada.document(Call::new(Method::PUT, "bucket", "", &[("policy", "")]), policy.into()).await.unwrap();

    for listing in [("list-type", "2"), ("versions", "")] {
        for (client, metadata, expected) in
            [(&ada, "true", [true, true]), (&bob, "true", [true, false]), (&ada, "false", [false, false])]
        {
            let list = Call::new(Method::GET, "bucket", "", &[listing, ("metadata", metadata)]);
            let page = String::from_utf8(client.document(list, Bytes::new()).await.unwrap().into()).unwrap();
            for element in ["<X-Amz-Meta-Taken-By>", "<UserTags>kind="] {
                assert_eq!(
                    ["open", "secret"].map(|key| page.contains(&format!("{element}{key}<"))),
                    expected,
                    "{page}"
                );
            }
            assert!(page.matches("<Key>").count() == 2 && !page.contains('*'), "{page}");
        }
    }
    let read = Call::new(Method::GET, "bucket", "open", &[]).with("x-amz-tagging-directive", "ACCESS").unwrap();
    assert_eq!(ada.send(read, Content::empty()).await.unwrap().headers()["x-amz-tagging"], "kind=open");
}
