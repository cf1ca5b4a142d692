//! The early reply to a long copy, and an upload that outlasts a move.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{TryStreamExt, channel::oneshot, stream};
use http_body_util::BodyExt;
use hyper::Method;
use s3_policy::{Session, Subject};
use s3_store::{attributes::Attributes, body::Body, objects::Precondition};

use crate::{
    Administration, HttpOptions,
    archive::{Slot, Versions},
    notifications::Internal,
    pipeline::Pipeline,
    request::{Content, Exchange, Request},
    service::Service,
    user_client::Call,
};

#[tokio::test]
async fn a_long_copy_announces_its_version_and_encryption() {
    let cluster = testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await.unwrap();
    let s3 = Administration::open(cluster.connect().await.unwrap()).await.unwrap();
    s3.provide_user("ada").await.unwrap();
    let client = s3.as_user("ada").await.unwrap();
    let create = Call::new(Method::PUT, "bucket", "", &[]).with("x-amz-bucket-object-lock-enabled", "true").unwrap();
    client.document(create, Bytes::new()).await.unwrap();
    client.put("bucket", "source", "text".into()).await.unwrap();
    // The copy cannot end while its pool needs more OSDs than the cluster has.
    cluster.create_pool("slow").await.unwrap();
    s3.set_storage_class("SLOW", "slow").await.unwrap();
    let command = async |name: &str, arguments: &[(&str, &str)]| {
        let arguments = arguments.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        s3.gateway.storage.cluster.command(name, arguments, Vec::new()).await.unwrap();
        s3.gateway.storage.cluster.refresh_map().await.unwrap();
    };
    for setting in ["size", "min_size"] {
        command("osd pool set", &[("pool", "slow"), ("var", setting), ("val", "2"), ("yes_i_really_mean_it", "true")])
            .await;
    }

    let Call { mut head, target } = Call::new(Method::PUT, "bucket", "copy", &[]);
    for (name, value) in
        [("copy-source", "bucket/source"), ("server-side-encryption", "AES256"), ("storage-class", "SLOW")]
    {
        head.add_header(&format!("x-amz-{name}"), value).unwrap();
    }
    let (user, _) = s3.gateway.access.keys.identity(&Session::permanent("ada", Subject::Root)).await.unwrap().unwrap();
    let exchange = Arc::new(Exchange { silence_max: Some(Duration::ZERO), ..Exchange::default() });
    let pipeline = Pipeline::new(Arc::clone(&s3.gateway), &HttpOptions::default());
    let request = Request::new(head, target, user, Content::empty(), &exchange);
    let (early, body) = pipeline.execute_or_reply_early(request).await.unwrap().into_parts();
    assert!(exchange.early_reply.initialized());
    command("osd pool set", &[("pool", "slow"), ("var", "min_size"), ("val", "1")]).await;
    assert!(body.collect().await.unwrap().to_bytes().ends_with(b"</CopyObjectResult>"));

    assert_eq!(early.headers["x-amz-server-side-encryption"], "AES256");
    for (key, header) in [("copy", "x-amz-version-id"), ("source", "x-amz-copy-source-version-id")] {
        let stored = client.send(Call::new(Method::HEAD, "bucket", key, &[]), Content::empty()).await.unwrap();
        assert_eq!(early.headers[header], stored.headers()["x-amz-version-id"]);
    }
}

#[tokio::test]
async fn an_upload_that_outlasts_a_change_of_the_pool_is_stored_in_the_new_pool() {
    let cluster = testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await.unwrap();
    let s3 = Administration::open(cluster.connect().await.unwrap()).await.unwrap();
    s3.provide_user("ada").await.unwrap();
    let client = s3.as_user("ada").await.unwrap();
    client.create_bucket("bucket").await.unwrap();
    cluster.create_pool("wide").await.unwrap();
    let (storage, service) = (&s3.gateway.storage, Service { gateway: Arc::clone(&s3.gateway) });
    let (bucket, data) = (storage.buckets.look("bucket").await.unwrap().unwrap(), Bytes::from(vec![7; 100_000]));
    let target = service.new_object(None, &bucket, "key", Attributes::default()).await.unwrap();
    let body = Body::of_object(Box::pin(stream::iter([Ok(data.clone())])), 100_000, None);
    let (written, part) = service.write_data(&target, body).await.unwrap();

    s3.set_storage_class("STANDARD", "wide").await.unwrap();
    let (version, condition) = (target.object_of(part), Precondition::default());
    service.commit(&target, version, &condition, Some(written), (&Internal, "")).await.unwrap().unwrap();
    let stored = target.store.version("key", None).await.unwrap().unwrap();
    assert_eq!(stored.placement.pool, Some(storage.cluster.pool("wide").await.unwrap().id().0));
    let chunks: Vec<_> = client.get("bucket", "key").await.unwrap().1.try_collect().await.unwrap();
    assert!(chunks.concat() == data);
}

#[tokio::test]
async fn a_restore_that_outlasts_a_change_of_the_pool_is_stored_in_the_new_pool() {
    let cluster = testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await.unwrap();
    let s3 = Administration::open(cluster.connect().await.unwrap()).await.unwrap();
    s3.provide_user("ada").await.unwrap();
    let (client, data) = (s3.as_user("ada").await.unwrap(), Bytes::from(vec![7; 100_000]));
    client.create_bucket("bucket").await.unwrap();
    client.put("bucket", "key", data.clone()).await.unwrap();
    cluster.create_pool("wide").await.unwrap();
    let versions = Versions::open_for_writing(&client, "bucket").await.unwrap();
    let listed = versions.list(None).await.unwrap();
    let record = versions.record(&listed[0]).await.unwrap();

    let ((request, requested), (send, sent)) = (oneshot::channel(), oneshot::channel::<Bytes>());
    let chunks = stream::once(async move {
        request.send(()).unwrap();
        client::Result::<Bytes>::Ok(sent.await.unwrap())
    });
    let change = async {
        requested.await.unwrap();
        s3.set_storage_class("STANDARD", "wide").await.unwrap();
        // The cached options expire before a move begins its pass.
        client.gateway().storage.options.read().await.unwrap();
        send.send(data).unwrap();
    };
    let (restored, ()) = tokio::join!(versions.write(&record, Slot::Newest, Box::pin(chunks)), change);
    restored.unwrap();
    let stored = client.store("bucket").await.unwrap().version("key", None).await.unwrap().unwrap();
    assert_eq!(stored.placement.pool, Some(s3.gateway.storage.cluster.pool("wide").await.unwrap().id().0));
}
