//! A cluster in memory with S3, the user `ada`, and a repository.

use std::{collections::BTreeMap, sync::Arc};

use backup_repository::{Directory, Repository};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use client::{Cluster, Result};
use futures::{StreamExt, TryStreamExt, stream};
use jobs::Meter;
use md5::{Digest, Md5};
use s3::{Administration, RawRequest, Server, Settings, UserClient};
use s3_http::xml::Element;

use crate::{Backup, RestoreOptions, Session, restore};

pub(super) type Pairs<'a> = &'a [(&'a str, &'a str)];

pub(super) struct S3Site {
    pub cluster: Cluster,
    pub s3: Administration,
    pub ada: User,
    pub repository: Arc<Repository>,
    pub directory: tempfile::TempDir,
    pub daemons: testing::Cluster,
}

impl S3Site {
    pub async fn start() -> Self {
        Self::with_osds(1).await
    }

    pub async fn with_osds(osds: u32) -> Self {
        let daemons = testing::Cluster::start(testing::Settings { osds, ..Default::default() }).await.unwrap();
        let cluster = daemons.connect().await.unwrap();
        // The first gateway prepares the tables.
        let settings = Settings { name: "a".into(), endpoint: String::new(), region: "here".into() };
        Server::open(daemons.connect().await.unwrap(), settings).await.unwrap();
        let s3 = Administration::open(daemons.connect().await.unwrap()).await.unwrap();
        let directory = tempfile::tempdir().unwrap();
        let repository = Repository::create(Arc::new(Directory::new(directory.path())), "secret").await.unwrap();
        let ada = User::provide(&s3, "ada").await;
        Self { cluster, s3, ada, repository, directory, daemons }
    }

    pub async fn back_up_with(&self, source: &str, meter: &Meter) -> Backup {
        let session = Session::begin(&self.repository).await.unwrap();
        let outcome = Box::pin(session.back_up(&self.cluster, &source.parse().unwrap(), None, meter)).await;
        session.end(outcome).await.unwrap()
    }

    pub async fn back_up(&self, source: &str) -> Backup {
        Box::pin(self.back_up_with(source, &Meter::new(None))).await
    }

    /// Restores a backup of `from`, which may be another site.
    pub async fn restore_from(&self, from: &Self, backup: &Backup, target: &str, force: bool) -> Result<Vec<String>> {
        let options = RestoreOptions { target: Some(target.parse()?), force, ..RestoreOptions::default() };
        Box::pin(restore(&self.cluster, &from.repository, backup, &options, &Meter::new(None))).await
    }

    pub async fn restore(&self, backup: &Backup, target: &str, force: bool) -> Result<Vec<String>> {
        self.restore_from(self, backup, target, force).await
    }
}

/// Makes requests to paths of the form `BUCKET[/KEY]`.
pub(super) struct User(pub UserClient);

fn owned(headers: Pairs<'_>) -> Vec<(String, String)> {
    headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn request<'a>(method: &'a str, path: &'a str, query: Pairs<'a>, headers: &'a [(String, String)]) -> RawRequest<'a> {
    let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
    RawRequest { method, bucket, key, query, headers }
}

impl User {
    pub async fn provide(s3: &Administration, name: &str) -> Self {
        s3.provide_user(name).await.unwrap();
        Self(s3.as_user(name).await.unwrap())
    }

    pub async fn document(&self, method: &str, path: &str, query: Pairs<'_>, headers: Pairs<'_>, body: &str) -> String {
        let reply = self.0.raw_document(request(method, path, query, &owned(headers)), body.to_owned().into()).await;
        String::from_utf8(reply.unwrap().into()).unwrap()
    }

    pub async fn setting(&self, path: &str, name: &str) -> String {
        self.document("GET", path, &[(name, "")], &[], "").await
    }

    pub async fn set(&self, path: &str, name: &str, document: &str) {
        let digest = STANDARD.encode(Md5::digest(document));
        self.document("PUT", path, &[(name, "")], &[("content-md5", &digest)], document).await;
    }

    pub async fn set_versioning(&self, bucket: &str, status: &str) {
        let document = format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
        self.set(bucket, "versioning", &document).await;
    }

    async fn upload(&self, path: &str, query: Pairs<'_>, headers: Pairs<'_>, data: Bytes) -> String {
        let size = data.len() as u64;
        let headers = owned(headers);
        self.0.raw_upload(request("PUT", path, query, &headers), size, stream::iter([Ok(data)]).boxed()).await.unwrap()
    }

    pub async fn put(&self, path: &str, headers: Pairs<'_>, data: impl Into<Bytes>) {
        self.upload(path, &[], headers, data.into()).await;
    }

    /// Uploads the parts 2 and 5. The first does not end with a chunk of the backup. `each` goes with every request.
    pub async fn put_parts(&self, path: &str, headers: Pairs<'_>, each: Pairs<'_>) {
        let created = self.document("POST", path, &[("uploads", "")], &[headers, each].concat(), "").await;
        let id = Element::parse(created.as_bytes()).unwrap().text("UploadId").unwrap().to_owned();
        let mut list = String::new();
        for (number, data) in [("2", vec![2; (5 << 20) + 7]), ("5", vec![5; 100])] {
            let etag = self.upload(path, &[("uploadId", &id), ("partNumber", number)], each, data.into()).await;
            list += &format!("<Part><PartNumber>{number}</PartNumber><ETag>\"{etag}\"</ETag></Part>");
        }
        let document = format!("<CompleteMultipartUpload>{list}</CompleteMultipartUpload>");
        self.document("POST", path, &[("uploadId", &id)], each, &document).await;
    }

    pub async fn get_with(
        &self,
        path: &str,
        query: Pairs<'_>,
        headers: Pairs<'_>,
    ) -> Result<(BTreeMap<String, String>, Bytes)> {
        let (headers, body) = self.0.raw_download(request("GET", path, query, &owned(headers))).await?;
        Ok((headers.into_iter().collect(), body.try_collect::<Vec<Bytes>>().await?.concat().into()))
    }

    pub async fn get(&self, path: &str) -> Result<Bytes> {
        Ok(self.get_with(path, &[], &[]).await?.1)
    }

    pub async fn keys(&self, bucket: &str) -> Vec<String> {
        self.0.raw_list(bucket, None).await.unwrap().objects.into_iter().map(|object| object.key).collect()
    }

    /// The reply to ListObjectVersions without the bucket's name.
    pub async fn versions(&self, bucket: &str) -> String {
        self.setting(bucket, "versions").await.replace(&format!("<Name>{bucket}</Name>"), "")
    }
}
