//! Small objects whose data is in the index: their cost, and a model of the requests that touch their data.

use std::{collections::BTreeMap, sync::Arc};

use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use bytes::Bytes;
use client::{ErrorKind, Pool};
use futures::{StreamExt, TryStreamExt, stream};
use http_body_util::BodyExt;
use hyper::{HeaderMap, Method};
use md5::{Digest, Md5};
use s3_http::{payload::Payload, xml::Element};
use s3_policy::{Session, Subject};
use s3_store::pools::all_entries;
use s3_workers::Repairs;
use types::{Seed, SeededRandom};

use crate::{
    Administration, HttpOptions, UserClient,
    administration::Collection,
    gateway::{Gateway, Settings},
    pipeline::Pipeline,
    request::{Content, Exchange, Request},
    user_client::Call,
};

type Headers = Vec<(String, String)>;

struct Site {
    s3: Administration,
    client: UserClient,
    cluster: testing::Cluster,
}

impl Site {
    async fn start(leaf_keys: u64) -> Self {
        Self::start_on(1, leaf_keys).await
    }

    async fn start_on(osds: u32, leaf_keys: u64) -> Self {
        let cluster = testing::Cluster::start(testing::Settings { osds, ..Default::default() }).await.unwrap();
        let s3 = Administration::open(cluster.connect().await.unwrap()).await.unwrap();
        assert!(s3.gateway.storage.partition().await.unwrap());
        let mut options = s3.options().await.unwrap();
        options.index_leaf_keys = leaf_keys;
        s3.set_options(&options).await.unwrap();
        s3.provide_user("ada").await.unwrap();
        let client = s3.as_user("ada").await.unwrap();
        client.create_bucket("bucket").await.unwrap();
        assert_eq!(client.gateway().storage.review_inlining().await, Ok(4096));
        Self { s3, client, cluster }
    }

    fn call(method: Method, key: &str, query: &[(&str, &str)], headers: &Headers) -> Call {
        let call = Call::new(method, "bucket", key, query);
        headers.iter().fold(call, |call, (name, value)| call.with(name, value).unwrap())
    }

    async fn send(&self, method: Method, key: &str, query: &[(&str, &str)], headers: &Headers) -> (HeaderMap, Bytes) {
        let reply = self.client.send(Self::call(method, key, query, headers), Content::empty()).await;
        let (head, body) = reply.unwrap().into_parts();
        (head.headers, BodyExt::collect(body).await.unwrap().to_bytes())
    }

    async fn configure(&self, method: Method, key: &str, query: &[(&str, &str)], document: String) {
        self.client.document(Self::call(method, key, query, &Vec::new()), document.into()).await.unwrap();
    }
}

async fn object_names(pool: &Pool) -> Vec<String> {
    pool.objects().map_ok(|object| String::from_utf8(object.name).unwrap()).try_collect().await.unwrap()
}

#[tokio::test]
async fn a_small_object_is_written_and_read_with_one_operation() {
    let site = Site::start(32_000).await;
    // Unlike a user's client, a registered gateway caches its buckets.
    let settings = Settings { name: "a".into(), endpoint: "http://s3.test".into(), region: "here".into() };
    let gateway = Gateway::open(site.cluster.connect().await.unwrap(), settings).await.unwrap();
    let (storage, pipeline) = (&gateway.storage, Pipeline::new(Arc::clone(&gateway), &HttpOptions::default()));
    storage.intents.register().await.unwrap();
    storage.review_inlining().await.unwrap();
    let cost = async |method: Method, data: &Bytes| {
        let (user, _) = gateway.access.keys.identity(&Session::permanent("ada", Subject::Root)).await.unwrap().unwrap();
        let (Call { mut head, target }, mut content) =
            (Call::new(method.clone(), "bucket", "key", &[]), Content::empty());
        if method == Method::PUT {
            head.add_header("content-length", &data.len().to_string()).unwrap();
            content = Content::data(Payload::new(stream::iter([Ok(data.clone())]).boxed(), &head, None).unwrap());
        }
        let (before, exchange) = (storage.cluster.operation_count(), Arc::new(Exchange::default()));
        let reply = pipeline.execute(Request::new(head, target, user, content, &exchange)).await.unwrap();
        assert!(reply.status().is_success());
        assert!(BodyExt::collect(reply.into_body()).await.unwrap().to_bytes() == data || method != Method::GET);
        storage.cluster.operation_count() - before
    };
    let methods = [Method::PUT, Method::GET, Method::HEAD, Method::PUT, Method::DELETE];
    for (size, expected) in [(4096, [1, 1, 1, 1, 1]), (4097, [2, 2, 1, 2, 1])] {
        // Caches that have expired add to some rounds.
        let (data, mut least) = (Bytes::from(vec![7; size]), [u64::MAX; 5]);
        for _ in 0..200 {
            for (method, least) in methods.iter().zip(&mut least) {
                *least = cost(method.clone(), &data).await.min(*least);
            }
            if least == expected {
                break;
            }
        }
        assert_eq!(least, expected, "{methods:?} of {size} bytes");
        assert_eq!(object_names(&storage.pools.data).await.is_empty(), size == 4096);
    }
}

#[tokio::test]
async fn an_erasure_coded_class_keeps_objects_inline_where_that_takes_less_space() {
    let site = Site::start_on(6, 32_000).await;
    let storage = &site.client.gateway().storage;
    let command = async |line: &str| {
        storage.cluster.command_line(&line.split(' ').collect::<Vec<_>>(), "").await.unwrap();
        storage.cluster.refresh_map().await.unwrap();
    };
    command("osd erasure-code-profile set small k=4 m=2 stripe_unit=4K").await;
    command("osd pool create coded 1 erasure small").await;
    site.s3.gateway.storage.cluster.refresh_map().await.unwrap();
    site.s3.set_storage_class("COLD", "coded").await.unwrap();
    let pool = storage.cluster.pool("coded").await.unwrap();
    let objects = [1, 4097, 5461, 5462, 16 << 10].map(|size| (size.to_string(), Bytes::from(vec![7; size])));
    for (key, data) in &objects {
        let call = Site::call(Method::PUT, key, &[], &vec![("x-amz-storage-class".into(), "COLD".into())]);
        site.client.upload(call, data.len() as u64, stream::iter([Ok(data.clone())]).boxed()).await.unwrap();
    }
    assert_eq!(object_names(&pool).await.len(), 2, "the two largest");

    let id = Some(pool.id().0);
    let moved = s3_workers::gather_in_pool(storage, &crate::notifications::Internal, id, &|_| {}).await.unwrap();
    assert_eq!((moved.versions, moved.failed), (0, 0));
    for (key, data) in &objects {
        let (headers, body) = site.send(Method::GET, key, &[], &Vec::new()).await;
        assert!(body == data && headers["x-amz-storage-class"] == "COLD", "{key}");
    }

    let limits = || [0, 100, 4096, 8192].map(|option| storage.inline_limit(option, Some("COLD"), id));
    assert_eq!(limits(), [0, 100, 5461, 8192]);
    assert_eq!(storage.inline_limit(4096, Some("COLD"), None), 0, "a replicated pool");
    command("osd pool set .s3.index size 2").await;
    assert_eq!(limits(), [0; 4], "the index survives fewer failures than the pool");
}

#[derive(Debug, Clone)]
struct Stored {
    id: String,
    /// `None` for a delete marker.
    data: Option<Bytes>,
    has_customer_key: bool,
}

impl Stored {
    /// The headers with which a request reads the version. `source` is empty, or names the source of a copy.
    fn access(&self, source: &str) -> Headers {
        let key = [7; 32];
        let values =
            [("algorithm", "AES256".into()), ("key", BASE64.encode(key)), ("key-md5", BASE64.encode(Md5::digest(key)))];
        let header = |(name, value)| (format!("x-amz-{source}server-side-encryption-customer-{name}"), value);
        if self.has_customer_key { values.map(header).into() } else { Vec::new() }
    }
}

struct Model {
    site: Site,
    random: SeededRandom,
    /// Newest last.
    keys: BTreeMap<String, Vec<Stored>>,
    is_versioned: bool,
}

impl Model {
    fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.random.below(bound as u64)).unwrap()
    }

    /// A new version without its id, and the headers that choose its encryption and its class.
    fn choose_target(&mut self, data: Bytes) -> (Stored, Headers) {
        let kind = self.below(8);
        let new = Stored { id: String::new(), data: Some(data), has_customer_key: kind == 0 };
        let header = match kind {
            1 => Some(("server-side-encryption", "AES256")),
            2 => Some(("server-side-encryption", "aws:kms")),
            3 => Some(("storage-class", "GLACIER_IR")),
            _ => None,
        };
        let mut headers = new.access("");
        headers.extend(header.map(|(name, value)| (format!("x-amz-{name}"), value.to_owned())));
        (new, headers)
    }

    async fn note(&mut self, key: &str, new: Stored) {
        let id = self.site.client.raw_history("bucket", key).await.unwrap().remove(0).id;
        let versions = self.keys.entry(key.to_owned()).or_default();
        versions.retain(|old| old.id != id);
        versions.push(Stored { id, ..new });
    }

    async fn put(&mut self, key: &str) {
        let size = [0, 1, 100, 4095, 4096, 4096, 4097][self.below(7)];
        let data: Bytes = (0..size).map(|_| self.random.draw().to_le_bytes()[0]).collect();
        let (new, mut headers) = self.choose_target(data.clone());
        headers.push(("x-amz-checksum-sha256".into(), sha256(&data)));
        let call = Site::call(Method::PUT, key, &[], &headers);
        self.site.client.upload(call, size, stream::iter([Ok(data)]).boxed()).await.unwrap();
        self.note(key, new).await;
    }

    async fn copy(&mut self, key: &str, (source_key, source): (&str, &Stored), is_part: bool) {
        let Some(data) = source.data.clone().filter(|data| !data.is_empty()) else { return };
        let is_current = self.keys[source_key].last().is_some_and(|current| current.id == source.id);
        let version = if is_current { String::new() } else { format!("?versionId={}", source.id) };
        let first = if is_part { self.below(data.len()) } else { 0 };
        let (new, target) = self.choose_target(data.slice(first..));
        let mut headers = source.access("copy-source-");
        headers.push(("x-amz-copy-source".into(), format!("bucket/{source_key}{version}")));
        if is_part {
            let text = |document: &[u8], name| Element::parse(document).unwrap().text(name).unwrap().to_owned();
            let upload = text(&self.site.send(Method::POST, key, &[("uploads", "")], &target).await.1, "UploadId");
            headers.extend(new.access(""));
            headers.push(("x-amz-copy-source-range".into(), format!("bytes={first}-{}", data.len() - 1)));
            let query = [("uploadId", upload.as_str()), ("partNumber", "1")];
            let etag = text(&self.site.send(Method::PUT, key, &query, &headers).await.1, "ETag");
            let part = format!("<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>");
            let document = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
            self.site.configure(Method::POST, key, &query[..1], document).await;
        } else {
            headers.extend(target.into_iter().chain([("x-amz-metadata-directive".into(), "REPLACE".into())]));
            self.site.send(Method::PUT, key, &[], &headers).await;
        }
        self.note(key, new).await;
    }

    async fn verify(&mut self, key: &str, version: &Stored) {
        let Some(data) = &version.data else { return };
        let (query, mut headers) = ([("versionId", version.id.as_str())], version.access(""));
        headers.push(("x-amz-checksum-mode".into(), "ENABLED".into()));
        let (reply, body) = self.site.send(Method::GET, key, &query, &headers).await;
        assert!(body == data, "{key} {}", version.id);
        assert!(reply.get("x-amz-checksum-sha256").is_none_or(|checksum| *checksum == sha256(data)));
        if !data.is_empty() && self.keys[key].last().is_some_and(|current| current.id == version.id) {
            let first = self.below(data.len());
            let last = first + self.below(data.len() - first);
            headers.push(("range".into(), format!("bytes={first}-{last}")));
            assert!(self.site.send(Method::GET, key, &[], &headers).await.1 == data[first..=last], "{key}");
        }
    }

    async fn step(&mut self, has_been_versioned: bool) {
        // One key gets more versions than its leaf takes attachments for.
        let key = format!("key-{}", self.below(12).saturating_sub(4));
        let at = self.below(self.keys.get(&key).map_or(0, Vec::len).max(1));
        match (self.below(12), self.keys.get(&key).and_then(|versions| versions.get(at).cloned())) {
            (0 | 1, Some(old)) => self.verify(&key, &old).await,
            (kind @ 2..=4, Some(old)) => {
                let target = if kind == 2 { key.clone() } else { format!("key-{}", self.below(8)) };
                self.copy(&target, (&key, &old), kind == 4).await;
            }
            (5, Some(old)) if old.data.is_some() => {
                let tags = format!("<Tagging><TagSet><Tag><Key>k</Key><Value>{at}</Value></Tag></TagSet></Tagging>");
                self.site.configure(Method::PUT, &key, &[("tagging", ""), ("versionId", &old.id)], tags).await;
            }
            (6, Some(old)) => {
                self.site.send(Method::DELETE, &key, &[("versionId", &old.id)], &Vec::new()).await;
                self.keys.get_mut(&key).unwrap().remove(at);
            }
            (7, Some(_)) => {
                self.site.client.delete("bucket", &key).await.unwrap();
                assert_eq!(self.site.client.get("bucket", &key).await.err().unwrap().kind, ErrorKind::NotFound);
                match has_been_versioned {
                    true => self.note(&key, Stored { id: String::new(), data: None, has_customer_key: false }).await,
                    false => drop(self.keys.remove(&key)),
                }
            }
            _ => self.put(&key).await,
        }
    }

    async fn toggle_versioning(&mut self) {
        self.is_versioned = !self.is_versioned;
        let status = if self.is_versioned { "Enabled" } else { "Suspended" };
        let document = format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
        self.site.configure(Method::PUT, "", &[("versioning", "")], document).await;
    }

    /// Each version has its data, and nothing else is stored.
    async fn check_end(mut self) {
        self.site.s3.collect(Collection::Garbage).await.unwrap();
        let (mut count, mut bytes, mut with_data) = (0, 0, 0);
        for (key, versions) in self.keys.clone() {
            for version in &versions {
                self.verify(&key, version).await;
            }
            for data in versions.iter().flat_map(|version| &version.data) {
                (count, bytes) = (count + 1, bytes + data.len() as u64);
                with_data += usize::from(!data.is_empty());
            }
        }
        let (s3, pools) = (&self.site.s3, &self.site.s3.gateway.storage.pools);
        let usage = s3.buckets(1).await.unwrap().remove(0);
        assert_eq!((usage.objects, usage.bytes), (count, bytes));
        let check = s3.check_bucket("bucket", Repairs::default()).await.unwrap();
        assert_eq!((check.damaged_left, check.counter_excess), (0, Some([0, 0])));
        let mut visited = 0;
        s3.visit_stored_objects("bucket", |version, _| visited += usize::from(version.is_some())).await.unwrap();
        let mut attachments = 0;
        for leaf in object_names(&pools.index).await {
            attachments += all_entries(&pools.index.object(leaf), b"v").await.unwrap().len();
        }
        assert!(attachments > 0);
        assert_eq!([visited, attachments + object_names(&pools.data).await.len()], [with_data; 2]);
    }
}

fn sha256(data: &[u8]) -> String {
    BASE64.encode(ring::digest::digest(&ring::digest::SHA256, data))
}

async fn run(seed: Seed) {
    let (site, random) = (Site::start(4).await, SeededRandom::new(seed));
    let mut model = Model { site, random, keys: BTreeMap::new(), is_versioned: false };
    for step in 0..300 {
        if [80, 180, 240].contains(&step) {
            model.toggle_versioning().await;
        }
        model.step(step >= 80).await;
    }
    model.check_end().await;
}

#[test]
fn requests_on_small_objects_agree_with_a_model() {
    tests_kit::for_each_seed(0..tests_kit::count(2, 100), |seed| {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(run(seed));
    });
}
