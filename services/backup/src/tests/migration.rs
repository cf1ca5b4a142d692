//! Migrations from a scripted source with one object, or with a few that were written at different times.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use md5::{Digest, Md5};
use s3::{Administration, ImportSource, MigrationKind, MigrationOptions, MigrationThrottle};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
};

use super::s3_site::S3Site;

#[derive(Default)]
struct Source {
    /// Whether the next request for the object's ACL finds a public successor.
    is_armed: AtomicBool,
    is_replaced: AtomicBool,
    /// Like Garage: it lists no versions, and replies to `GetBucketWebsite` without a body.
    is_simple: bool,
    has_versioning: AtomicBool,
    /// The bucket is at another endpoint.
    redirects: bool,
    /// In place of the one object: empty objects, each named after the time at which it was written. The name is an
    /// hour, and may go on with two digits of seconds and a suffix.
    hours: Mutex<Option<&'static str>>,
    /// A key marker, and the objects that the source has from the first listing of all keys after that marker on.
    change: Mutex<Option<(&'static str, &'static str)>>,
}

fn without_body(status: &str) -> String {
    format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n")
}

impl Source {
    fn reply(&self, method: &str, target: &str) -> String {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let has = |name| query.split('&').any(|pair| pair.split('=').next() == Some(name));
        if path == "/data/a" && has("acl") {
            self.is_replaced.store(self.is_armed.load(SeqCst), SeqCst);
        }
        let (data, grantee) = match self.is_replaced.load(SeqCst) {
            false => ("private", "<ID>owner</ID>"),
            true => ("public", "<URI>http://acs.amazonaws.com/groups/global/AllUsers</URI>"),
        };
        let value = |name| query.split('&').find_map(|pair| pair.strip_prefix(name)).unwrap_or_default();
        let (prefix, marker) = (value("prefix="), value("key-marker="));
        let is_due = |(after, _): &mut (&str, _)| has("versions") && prefix.is_empty() && marker == *after;
        if let Some((_, hours)) = self.change.lock().unwrap().take_if(is_due) {
            *self.hours.lock().unwrap() = Some(hours);
        }
        let hours = *self.hours.lock().unwrap();
        let etag = hex::encode(Md5::digest(if hours.is_some() { "" } else { data }));
        let keys = || hours.unwrap_or_default().split_whitespace();
        let body = match path.trim_end_matches('/') {
            "" => "<ListAllMyBucketsResult><Owner><ID>owner</ID></Owner><Buckets><Bucket><Name>data</Name></Bucket>\
                   </Buckets></ListAllMyBucketsResult>"
                .to_owned(),
            "/data" if hours.is_some() && has("versions") => {
                let version = |key: &str| {
                    let (hour, second) = (&key[..1], key.get(1..3).unwrap_or("00"));
                    format!(
                        "<Version><Key>{key}</Key><IsLatest>true</IsLatest><Size>0</Size><ETag>{etag}</ETag>\
                         <LastModified>2020-01-01T0{hour}:00:{second}.000Z</LastModified></Version>"
                    )
                };
                let mut listed = keys().filter(|key| key.starts_with(prefix) && *key > marker).map(version);
                let (versions, more) = (listed.by_ref().take(3).collect::<String>(), listed.next().is_some());
                format!("<ListVersionsResult>{versions}<IsTruncated>{more}</IsTruncated></ListVersionsResult>")
            }
            path if query.is_empty() && keys().any(|key| path.strip_prefix("/data/") == Some(key)) => String::new(),
            "/data" if self.redirects => return without_body("301 Moved Permanently"),
            "/data" if self.is_simple && has("versions") => return without_body("501 Not Implemented"),
            "/data" if self.is_simple && has("website") => return without_body("204 No Content"),
            "/data" if has("versioning") && self.has_versioning.load(SeqCst) => {
                "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>".to_owned()
            }
            "/data" if has("list-type") && has("start-after") => "<ListBucketResult/>".to_owned(),
            "/data" if has("list-type") => format!(
                "<ListBucketResult><Contents><Key>a</Key><Size>{}</Size><ETag>{etag}</ETag><LastModified>\
                 2020-01-01T00:00:00.000Z</LastModified></Contents><IsTruncated>true</IsTruncated></ListBucketResult>",
                data.len()
            ),
            "/data" if has("versions") => format!(
                "<ListVersionsResult><Version><Key>a</Key><IsLatest>true</IsLatest><Size>{}</Size><ETag>{etag}</ETag>\
                 <LastModified>2020-01-01T00:00:00.000Z</LastModified></Version></ListVersionsResult>",
                data.len()
            ),
            "/data/a" if has("acl") => format!(
                "<AccessControlPolicy><Owner><ID>owner</ID></Owner><AccessControlList><Grant><Grantee>{grantee}\
                 </Grantee><Permission>READ</Permission></Grant></AccessControlList></AccessControlPolicy>"
            ),
            "/data/a" if query.is_empty() => data.to_owned(),
            _ => return without_body("404 Not Found"),
        };
        let sent = if method == "HEAD" { "" } else { &body };
        format!(
            "HTTP/1.1 200 OK\r\nconnection: close\r\netag: \"{etag}\"\r\ncontent-length: {}\r\n\r\n{sent}",
            body.len()
        )
    }

    async fn serve(self: Arc<Self>, listener: TcpListener) {
        loop {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            if let [method, target, ..] = head.split(' ').collect::<Vec<_>>()[..] {
                stream.write_all(self.reply(method, target).as_bytes()).await.unwrap();
            }
        }
    }
}

async fn start(server: &Arc<Source>) -> (ImportSource, MigrationOptions) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut source = ImportSource::default();
    source.endpoint = format!("http://{}", listener.local_addr().unwrap());
    source.region = "here".into();
    source.credentials = Some(("access".into(), "the secret".into()));
    tokio::spawn(Arc::clone(server).serve(listener));
    let mut options = MigrationOptions::default();
    options.kind = MigrationKind::S3;
    options.user = Some("ada".into());
    (source, options)
}

#[tokio::test]
async fn a_source_without_version_listings_is_migrated_unless_it_has_versions() {
    let site = S3Site::start().await;
    let server = Arc::new(Source { is_simple: true, ..Source::default() });
    let (source, options) = start(&server).await;
    let report = site.s3.migrate(&source, &options, &|_, _| {}).await.unwrap();
    assert_eq!((report.copied, report.failed), (1, 0));
    assert_eq!(site.ada.get("data/a").await.unwrap(), "private");

    server.has_versioning.store(true, SeqCst);
    assert_eq!(site.s3.migrate(&source, &options, &|_, _| {}).await.unwrap().failed, 1);
}

#[tokio::test]
async fn a_migrated_object_does_not_get_the_acl_of_its_successor() {
    let site = S3Site::start().await;
    let server = Arc::new(Source::default());
    let (source, mut options) = start(&server).await;
    assert_eq!(site.s3.migrate(&source, &options, &|_, _| {}).await.unwrap().copied, 1);

    server.is_armed.store(true, SeqCst);
    options.cut_over = true;
    let outcome = site.s3.migrate(&source, &options, &|_, _| {}).await;
    assert!(server.is_replaced.load(SeqCst), "{outcome:?}");
    assert_eq!(site.ada.get("data/a").await.unwrap(), "private");
    assert!(!site.ada.setting("data/a", "acl").await.contains("AllUsers"));
}

#[tokio::test]
async fn a_pass_that_is_fenced_during_a_download_stores_nothing() {
    let site = S3Site::start().await;
    let (source, mut options) = start(&Arc::default()).await;
    let (run, successor) = (site.daemons.connect().await.unwrap(), Mutex::new(site.cluster.clone()));
    let id = run.client_id();
    options.throttle = Some(MigrationThrottle::new(move |_| {
        let successor = successor.lock().unwrap().clone();
        Box::pin(async move {
            successor.blocklist(id).await.unwrap();
            // The only OSD has the fence once it has replied to the successor.
            Administration::open(successor).await.unwrap();
        })
    }));
    let late = Administration::open(run).await.unwrap();
    let error = late.migrate(&source, &options, &|_, _| {}).await.unwrap_err();
    assert_eq!(error.code(), Some(client::ErrorCode::Blocklisted), "{error}");
    assert!(site.ada.get("data/a").await.is_err());

    options.throttle = None;
    let report = site.s3.migrate(&source, &options, &|_, _| {}).await.unwrap();
    assert_eq!((report.copied, report.failed), (1, 0));
}

#[tokio::test]
async fn a_redirected_migration_does_not_block_the_right_endpoint() {
    let site = S3Site::start().await;
    for (redirects, expected) in [(true, (0, 1)), (false, (1, 0))] {
        let (source, options) = start(&Arc::new(Source { redirects, ..Source::default() })).await;
        let report = site.s3.migrate(&source, &options, &|_, _| {}).await.unwrap();
        assert_eq!((report.copied, report.failed), expected);
    }
}

/// Returns a function that runs a pass over the given hours, and counts the copied, removed and omitted versions.
async fn passes(site: &S3Site, server: &Arc<Source>) -> impl AsyncFn(&'static str) -> (u64, u64, u64) {
    let (source, options) = start(server).await;
    async move |hours| {
        *server.hours.lock().unwrap() = Some(hours);
        let report = site.s3.migrate(&source, &options, &|_, _| {}).await.unwrap();
        assert_eq!(report.failed, 0);
        (report.copied, report.removed, report.omitted)
    }
}

#[tokio::test]
async fn a_migration_keeps_what_its_source_loses_during_a_pass() {
    let (site, server) = (S3Site::start().await, Arc::new(Source::default()));
    let pass = passes(&site, &server).await;
    // The source loses an object that the same pass has copied, and then one of an earlier pass.
    *server.change.lock().unwrap() = Some(("3", "1 5"));
    assert_eq!(pass("1 2 3 4").await, (2, 0, 0));
    assert_eq!(pass("1 5 6").await, (2, 0, 1));
    *server.change.lock().unwrap() = Some(("", "1 5 7"));
    assert_eq!(pass("1 5 6").await, (0, 0, 1));
    assert_eq!(pass("1 5 7").await, (1, 0, 2));
    assert_eq!(pass("1 5 7").await, (0, 0, 2));
}

#[tokio::test]
async fn a_migration_keeps_its_copies_if_the_source_returns_to_an_empty_bucket() {
    let (site, server) = (S3Site::start().await, Arc::new(Source::default()));
    let pass = passes(&site, &server).await;
    assert_eq!(pass("1").await, (1, 0, 0));
    assert_eq!(pass("").await, (0, 0, 1));
    assert_eq!(pass("2").await, (1, 0, 1));
    assert_eq!(pass("2").await, (0, 0, 1));
}

#[tokio::test]
async fn a_migration_follows_deletions_but_keeps_what_a_reverted_source_has_lost() {
    let (site, server) = (S3Site::start().await, Arc::new(Source::default()));
    let pass = passes(&site, &server).await;
    assert_eq!(pass("1 2 3 4 5").await, (5, 0, 0));
    assert_eq!(pass("1 2 3 5").await, (0, 1, 0));
    // The source returns to the second hour, deletes one object and stores another.
    assert_eq!(pass("2 6").await, (1, 1, 2));
    assert_eq!(pass("2 6 7").await, (1, 0, 2));
    assert_eq!(pass("2 7").await, (0, 1, 2));
    for path in ["data/3", "data/5"] {
        assert_eq!(site.ada.get(path).await.unwrap(), "");
        site.ada.0.delete("data", &path[5..]).await.unwrap();
    }
    assert_eq!(pass("2 7").await, (0, 0, 0));
    assert_eq!(pass("7").await, (0, 1, 0));
}

#[tokio::test]
async fn a_migration_keeps_lost_versions_that_were_written_within_seconds_of_the_surviving_ones() {
    let (site, server) = (S3Site::start().await, Arc::new(Source::default()));
    let pass = passes(&site, &server).await;
    assert_eq!(pass("1 200 201a 201b").await, (4, 0, 0));
    assert_eq!(pass("1 201a 201b").await, (0, 1, 0));
    // The lost version has the same time as the surviving one.
    assert_eq!(pass("1 201a").await, (0, 0, 1));
    assert_eq!(pass("1 201a 301 302 303").await, (3, 0, 1));
    // One of the lost uploads began before the surviving one. The object of the first hour was deleted.
    assert_eq!(pass("201a 302").await, (0, 1, 3));
}
