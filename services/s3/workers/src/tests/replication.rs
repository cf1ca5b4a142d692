//! Replication on a cluster in memory: what a destination stores, and a backlog that overflows.

use std::sync::Mutex;

use s3_store::{
    buckets::{VERSIONING, Versioning},
    objects::{
        VersionId,
        replicated::{Content, Received},
    },
    replication::{self, Configuration, Destination, Rule, backlog::Stream, replica::Replica},
};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};

use super::*;
use crate::replication::{ReplicationWorker, Replicator, remotes, status};

async fn versioned(storage: &Arc<Storage>) -> Arc<BucketInfo> {
    assert!(storage.partition_if_unused().await.unwrap());
    let bucket = create(storage, "bucket", false).await;
    storage.set_setting(&bucket, VERSIONING, Some(encode(&Versioning::Enabled)), &Silent).await.unwrap();
    storage.bucket_now(&bucket).await.unwrap()
}

#[tokio::test]
async fn replicas_of_one_millisecond_keep_their_ids_and_a_deleted_one_stays_deleted() {
    let rig = Rig::start().await;
    let storage = rig.gateway("a").await;
    let bucket = versioned(&storage).await;
    let (store, position) = (storage.store(&bucket).await.unwrap(), 7 << 10 | 512);
    let replica = |nonce| Replica {
        id: VersionId::Unique { position, nonce }.to_string(),
        position,
        nonce,
        ..Replica::default()
    };
    let receive = async |nonce| {
        let content = Content { object: &Version::default(), completion: None };
        store.receive("k", &replica(nonce), Some(content), &Silent).await.unwrap()
    };
    for (nonce, expected) in
        [(2, Received::Stored), (3, Received::Stored), (1, Received::Stored), (3, Received::Present)]
    {
        assert_eq!(receive(nonce).await, expected);
    }
    let ids: Vec<_> = store.history("k").await.unwrap().iter().map(Version::shown_id).collect();
    assert_eq!(ids, [3, 2, 1].map(|nonce| replica(nonce).id));
    let store = storage.store(&storage.bucket_now(&bucket).await.unwrap()).await.unwrap();
    for nonce in [2, 3] {
        let deletion = Deletion { id: store.resolve("k", &replica(nonce).id).await.unwrap(), ..Deletion::default() };
        assert_eq!(store.delete("k", &deletion, &Silent).await.unwrap().unwrap().shown_id(), replica(nonce).id);
    }
    collect(&storage).await;
    assert_eq!([receive(2).await, receive(3).await], [Received::Present; 2]);
    assert_eq!(store.history("k").await.unwrap().len(), 1);
    // The tombstones are garbage, but only after the longest time for which a sender tries.
    let tasks = storage.garbage.due(u64::MAX, b"", 10).await.unwrap();
    assert!(
        storage.garbage.due(storage.garbage.now_ms() + replication::ATTEMPTS_MS, b"", 10).await.unwrap().is_empty()
    );
    let removed = MetricRegistry::new("test").counter("removed", "", "");
    for task in tasks {
        Collection::new(&storage, &removed, false).garbage(task.payload().unwrap()).await.unwrap();
    }
    assert_eq!(receive(2).await, Received::Stored);
}

/// Notes the path and body of each PUT. Refuses the first attempt of a second part, and replies 200 to all else.
async fn serve(mut connection: BufReader<TcpStream>, puts: Arc<Mutex<Vec<(String, String)>>>) -> std::io::Result<()> {
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if connection.read_line(&mut head).await? == 0 {
                return Ok(());
            }
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        connection.read_exact(&mut body).await?;
        let mut status = 200;
        if let ["PUT", path, ..] = head.split(' ').collect::<Vec<_>>()[..] {
            if path.contains("partNumber=2") && puts.lock().unwrap().iter().all(|(other, _)| other != path) {
                status = 503;
            }
            puts.lock().unwrap().push((path.to_owned(), String::from_utf8(body).unwrap()));
        }
        let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        let reply = match head.split(' ').next() {
            Some("GET") => enabled,
            Some("POST") => "<Result><UploadId>u</UploadId></Result>",
            _ => "",
        };
        let reply = format!("HTTP/1.1 {status} OK\r\ncontent-length: {}\r\n\r\n{reply}", reply.len());
        connection.write_all(reply.as_bytes()).await?;
    }
}

async fn add_rule(storage: &Arc<Storage>, bucket: &Arc<BucketInfo>, listener: &TcpListener) -> Stream {
    let location = format!("s3:http://{}", listener.local_addr().unwrap());
    let remote = serde_json::json!({ "version": 1, "location": location, "access_key": "a", "secret_key": "s" });
    storage.cluster.set_key_value("remote/other", remote.to_string()).await.unwrap();
    storage.users.create("ada").await.unwrap();
    remotes::allow(storage, "other", "ada").await.unwrap();
    let destination = Destination { remote: "other".into(), bucket: "copy".into() };
    let (stream, rule) =
        (Stream::new(bucket, destination.id()), Rule { destination, lag_minutes: 15, ..Rule::default() });
    let rules = Configuration { generation: 1, rules: vec![rule], ..Configuration::default() };
    storage.set_setting(bucket, replication::SETTING, Some(encode(&rules)), &Silent).await.unwrap();
    // The scan for the new rules has ended, so only an overflow can start another one.
    storage.backlogs.change_scan(&stream, |scan| scan.generation = 1).await.unwrap();
    stream
}

/// Runs a worker until nothing is pending, and returns the PUTs that the destination has received.
async fn replicate(storage: &Arc<Storage>, listener: TcpListener) -> Vec<(String, String)> {
    let puts = Arc::new(Mutex::new(Vec::new()));
    let noted = Arc::clone(&puts);
    tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            tokio::spawn(serve(BufReader::new(connection), Arc::clone(&noted)));
        }
    });
    let registry = MetricRegistry::new("test");
    let worker = ReplicationWorker::new(Replicator::new(Arc::clone(storage), &Silent, &registry));
    let _supervisor = Supervisor::start(vec![Box::new(worker)], &Statuses::new(&registry));
    let resting = async {
        while !storage.backlogs.awake().await.unwrap().is_empty() {
            pause(Duration::from_millis(100)).await;
        }
    };
    s3_store::timers::within(Duration::from_secs(120), resting).await.expect("the stream comes to rest");
    puts.lock().unwrap().clone()
}

#[tokio::test]
async fn only_the_refused_part_of_a_large_object_is_sent_again() {
    let (rig, listener) = (Rig::start().await, TcpListener::bind("127.0.0.1:0").await.unwrap());
    let storage = rig.gateway("a").await;
    let bucket = versioned(&storage).await;
    add_rule(&storage, &bucket, &listener).await;
    let store = storage.store(&storage.bucket_now(&bucket).await.unwrap()).await.unwrap();
    let bytes = Bytes::from(vec![b'a'; (5 << 20) + 1]);
    let size = bytes.len() as u64;
    let mut body = Body::of_object(stream::iter([Ok(bytes)]).boxed(), size, None);
    let written = storage.blobs.write(None, &store.data_owner("k", None), &mut body).await.unwrap();
    let mut version = Version { data: written.data, size, ..Version::default() };
    version.attributes.part_sizes = vec![size - 1, 1];
    store.put("k", version, &Precondition::default(), None, (&Silent, "")).await.unwrap().unwrap();
    written.committed();
    collect(&storage).await;
    let lengths: Vec<_> = replicate(&storage, listener).await.iter().map(|(_, body)| body.len()).collect();
    assert_eq!(lengths, [5 << 20, 1, 1]);
}

#[tokio::test]
async fn a_backlog_that_overflows_turns_into_a_scan_that_sends_every_version_in_order() {
    let (rig, listener) = (Rig::start().await, TcpListener::bind("127.0.0.1:0").await.unwrap());
    let storage = rig.gateway("a").await;
    let bucket = versioned(&storage).await;
    assert_eq!(storage.review_inlining().await, Ok(4096));
    put(&storage, &bucket, "existing", "stays here").await.unwrap();
    let stream = add_rule(&storage, &bucket, &listener).await;
    let mut written: Vec<_> = (0..30).map(|number| (format!("k{}", number % 10), number.to_string())).collect();
    for (key, text) in &written {
        put(&storage, &bucket, key, text).await.unwrap();
    }
    collect(&storage).await;
    let look = async |entries_max| {
        let status = status::of_stream(&storage, &stream, None, entries_max).await.unwrap().remove(0);
        (status.pending, status.is_scanning, storage.backlogs.entries(&stream).await.unwrap().len())
    };
    assert_eq!([look(30).await, look(29).await, look(29).await], [(30, false, 30), (30, false, 0), (30, true, 0)]);

    let mut puts = replicate(&storage, listener).await;
    assert_eq!(look(29).await, (0, false, 0));
    puts.sort_by_key(|(path, _)| path.clone());
    written.sort_by_key(|(key, _)| key.clone());
    assert_eq!(puts, written.into_iter().map(|(key, text)| (format!("/copy/{key}"), text)).collect::<Vec<_>>());
}
