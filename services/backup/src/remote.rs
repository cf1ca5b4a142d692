//! Remotes: named repositories, S3 services and ika clusters with their secrets, as JSON under the monitors' keys `remote/NAME`.

use std::{collections::BTreeSet, fmt, path::Path, sync::Arc};

use backup_repository::{Backend, Directory, Id, Repository, S3, S3Settings};
use client::{Cluster, Config, Error, ErrorKind, Result, records::REMOTE};
use jobs::{Jobs, check_name};
use replies::auth::Key;
use serde::{Deserialize, Serialize};
use types::Release;

const VERSION: u32 = 1;
/// Repositories that one remote accepts at its location, such as those of rotating disks.
const REPOSITORIES_MAX: usize = 16;
const LOCK_DENIED: &str =
    "the bucket has object lock, which backups cannot extend without s3:GetBucketObjectLockConfiguration";
const LOCK_UNKNOWN: &str =
    "the key lacks s3:GetBucketObjectLockConfiguration, so backups do not extend any object lock";

/// Where a repository or a second site is, and what opens it. `Debug` shows only the location.
#[derive(Clone, Serialize, Deserialize)]
pub struct Remote {
    version: u32,
    location: String,
    /// Empty if the remote holds no backups.
    passphrase: String,
    /// The repository that was at the location when the remote was added.
    repository: Option<Id>,
    /// For S3. Without it, each process that uses the remote finds a key in its environment. That is new in release 5.
    pub access_key: Option<String>,
    /// For S3.
    pub secret_key: Option<String>,
    /// For temporary credentials of S3.
    pub session_token: Option<String>,
    /// For S3. The default is `us-east-1`.
    pub region: Option<String>,
    /// For S3: PEM certificates that replace the operating system's certificate authorities.
    pub authorities: Option<String>,
    /// For an ika cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cluster: Option<ClusterAccess>,
    /// Whether the bucket had a default retention when the remote was added.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_locked: bool,
    /// The repositories that were accepted at this location before, newest first. Since release 6.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    earlier: Vec<Id>,
    /// Whether the remote's cluster may have workers of release 5.
    #[serde(skip)]
    withholds_damage: bool,
}

#[derive(Clone, Serialize, Deserialize)]
struct ClusterAccess {
    /// Without the cluster key and without paths.
    config: Config,
    /// The key of the entity in `config`.
    key: String,
}

impl fmt::Debug for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Remote({})", self.location)
    }
}

impl Remote {
    /// `location` is an absolute path, or `s3:URL` with the bucket and a prefix as the URL's path.
    pub fn new(location: &str, passphrase: &str) -> Self {
        let (repository, access_key, secret_key, session_token, region, authorities, cluster) = Default::default();
        let (version, location, passphrase) = (VERSION, location.to_owned(), passphrase.to_owned());
        Self {
            version,
            location,
            passphrase,
            repository,
            access_key,
            secret_key,
            session_token,
            region,
            authorities,
            cluster,
            is_locked: false,
            earlier: Vec::new(),
            withholds_damage: false,
        }
    }

    /// The ika cluster that `peer` is connected to with `config`. Its location is `ika:CLUSTER_ID`.
    pub async fn of_cluster(peer: &Cluster, config: &Config) -> Result<Self> {
        let arguments = client::CommandArguments::from([("entity".to_owned(), config.name.to_string())]);
        let reply = peer.command_as("auth get-key", arguments).await;
        let Key { key } = reply.map_err(|error| error.context("a mirror needs an administrator's key"))?;
        let config = Config { key: None, keyring: None, sockets: None, secret: None, ..config.clone() };
        let remote = Self::new(&format!("ika:{}", config.cluster), "");
        Ok(Self { cluster: Some(ClusterAccess { config, key }), ..remote })
    }

    /// What connects to a remote that is an ika cluster.
    pub fn cluster_config(&self) -> Result<Config> {
        let other = || Error::invalid(format!("{} is not an ika cluster; add one with --peer-config", self.location));
        let ClusterAccess { config, key } = self.cluster.as_ref().ok_or_else(other)?;
        Ok(Config { secret: Some(key.parse()?), ..config.clone() })
    }

    /// Fails for a remote that was added for mirrors or for bucket replication.
    pub fn check_holds_backups(&self) -> Result<()> {
        if self.passphrase.is_empty() {
            return Err(Error::invalid(format!(
                "the remote at {} is a second site, and holds no backups",
                self.location
            )));
        }
        Ok(())
    }

    /// In the form that restic takes for `--repo`.
    pub fn location(&self) -> &str {
        &self.location
    }

    /// Whether this is an S3 remote that has no stored key.
    pub fn uses_role(&self) -> bool {
        self.location.starts_with("s3:") && self.access_key.is_none()
    }

    /// Takes the S3 key and the region that the environment of this process offers. A role has no key to take.
    pub fn find_key(&mut self) -> Result<()> {
        let found = s3_http::credential_chain::find()?;
        self.region = found.region;
        if let Some(key) = found.key {
            self.access_key = Some(key.access_key);
            self.secret_key = Some(key.secret_key);
            self.session_token = key.session_token;
        }
        Ok(())
    }

    pub(crate) fn repository(&self) -> Option<Id> {
        self.repository
    }

    /// The repositories that the remote accepts, newest first.
    pub(crate) fn repositories(&self) -> Vec<Id> {
        self.repository.iter().chain(&self.earlier).copied().collect()
    }

    /// This remote, with the id of the repository that it has opened.
    pub(crate) fn bound_to(&self, repository: &Repository) -> Self {
        Self { repository: Some(repository.id()), ..self.clone() }
    }

    /// This remote's record, if the stored `record` has the same repository at another location.
    pub(crate) fn in_place_of(&self, record: &str) -> Option<Vec<u8>> {
        let stored: Self = serde_json::from_str(record).ok()?;
        (stored.repositories().contains(&self.repository?) && stored.location != self.location)
            .then(|| crate::saver::to_json(self))
    }

    fn backend(&self) -> Result<Arc<dyn Backend>> {
        let Some(url) = self.location.strip_prefix("s3:") else {
            if !Path::new(&self.location).is_absolute() {
                return Err(Error::invalid(
                    "invalid location: expected an absolute path or s3:https://HOST/BUCKET[/PREFIX]",
                ));
            }
            return Ok(Arc::new(Directory::new(&self.location)));
        };
        let (access_key, secret_key) = self.access_key.as_deref().zip(self.secret_key.as_deref()).unwrap_or_default();
        let mut settings = S3Settings::new(url, access_key, secret_key);
        settings.region = self.region.clone().unwrap_or(settings.region);
        (settings.session_token, settings.authorities) = (self.session_token.clone(), self.authorities.clone());
        Ok(Arc::new(S3::new(settings)?))
    }

    /// Opens the repository. It needs no cluster.
    pub async fn open(&self) -> Result<Arc<Repository>> {
        self.check_holds_backups()?;
        let repository = Repository::open(self.backend()?, &self.passphrase).await?;
        if self.repository.is_some() && !self.repositories().contains(&repository.id()) {
            let location = &self.location;
            return Err(Error::exists(format!(
                "{location} now has another repository; `ika remote add --replace` accepts it"
            )));
        }
        if self.withholds_damage {
            repository.withhold_damage_records();
        }
        Ok(repository)
    }

    /// Fails if the bucket had object lock when the remote was added, and backups can no longer extend it. Returns a
    /// warning if the key has never been able to tell whether the bucket has object lock.
    pub async fn check_object_lock(&self, repository: &Repository) -> Result<Option<String>> {
        match repository.object_lock().await {
            Ok(None) if self.is_locked => Err(Error::invalid(format!(
                "{} has lost its default retention, so the backup is not locked; set it again, or accept that with \
                 `ika remote add --replace`",
                self.location
            ))),
            Ok(_) => Ok(None),
            Err(error) if error.kind == ErrorKind::Denied && self.is_locked => Err(error.context(LOCK_DENIED)),
            // Most buckets have no object lock, and their keys need no right to find that out.
            Err(error) if error.kind == ErrorKind::Denied => Ok(Some(LOCK_UNKNOWN.to_owned())),
            Err(error) => Err(error.context("read the bucket's object lock")),
        }
    }
}

/// The remotes of a cluster. Reading one needs the monitor capability `x`.
#[derive(Debug, Clone, Copy)]
pub struct Remotes<'a>(pub &'a Cluster);

impl Remotes<'_> {
    /// Stores a remote. If it has a passphrase, opens its repository or creates one, and returns whether it created one.
    pub async fn add(self, name: &str, mut remote: Remote, replaces: bool) -> Result<bool> {
        check_name("remote", name)?;
        // Older monitors would show the secrets to every client that may read their store.
        if !self.0.refresh_map().await?.daemons_support(Release::FOURTH) {
            return Err(Error::invalid("remotes need `require_osd_release` 4; finish the upgrade first"));
        }
        if remote.uses_role() && !self.0.map().daemons_support(Release::FIFTH) {
            return Err(Error::invalid("a remote with a role needs `require_osd_release` 5; finish the upgrade first"));
        }
        let old = self.0.record(REMOTE.of(name)).text().await?;
        if old.is_some() && !replaces {
            return Err(Error::exists(format!("remote `{name}` already exists; add --replace to change it")));
        }
        if remote.cluster.as_ref().is_some_and(|peer| peer.config.cluster == self.0.map().cluster) {
            return Err(Error::invalid("invalid remote: expected another cluster than this one"));
        }
        let mut is_new = false;
        if !remote.passphrase.is_empty() {
            let repository = match remote.open().await {
                Err(error) if error.kind == ErrorKind::NotFound => {
                    is_new = true;
                    Repository::create(remote.backend()?, &remote.passphrase).await?
                }
                opened => opened?,
            };
            remote.repository = Some(repository.id());
            // The new record also replaces one that is damaged.
            let old = old.as_ref().and_then(|record| serde_json::from_str::<Remote>(record).ok());
            let old = old.filter(|old| old.location == remote.location);
            if self.0.map().daemons_support(Release::SIXTH) {
                let earlier = old.iter().flat_map(Remote::repositories).filter(|id| *id != repository.id());
                remote.earlier = earlier.take(REPOSITORIES_MAX - 1).collect();
            }
            let was_locked = old.is_some_and(|old| old.is_locked);
            remote.is_locked = match repository.object_lock().await {
                Err(error) if was_locked && error.kind == ErrorKind::Denied => return Err(error.context(LOCK_DENIED)),
                Err(error) if was_locked => return Err(error.context("read the bucket's object lock")),
                // Each backup reports a lock that cannot be read.
                lock => lock.is_ok_and(|lock| lock.is_some()),
            };
        }
        let record = serde_json::to_string(&remote).map_err(|error| Error::internal(error.to_string()))?;
        if remote.passphrase.is_empty() && remote.cluster.is_none() {
            s3::replication::check_remote(&record)?;
        }
        s3::replication::follow_remote(self.0, name, Some(&record)).await?;
        // A concurrent record may have the only copy of a passphrase.
        let changed = || Error::exists(format!("another command has changed the remote `{name}`; see `ika remote ls`"));
        let replace = |now: Option<&str>| if now == old.as_deref() { Ok(Some(record.clone())) } else { Err(changed()) };
        self.0.record(REMOTE.of(name)).update_text(replace).await.map(|_| is_new)
    }

    /// One remote.
    pub async fn get(self, name: &str) -> Result<Remote> {
        check_name("remote", name)?;
        let text = self.0.record(REMOTE.of(name)).text().await?;
        let text =
            text.ok_or_else(|| Error::not_found(format!("remote `{name}` does not exist; see `ika remote ls`")))?;
        // The parser's message could quote a secret.
        let remote = serde_json::from_str::<Remote>(&text).ok().filter(|remote| remote.version == VERSION);
        let withholds_damage = !self.0.map().daemons_support(Release::SIXTH);
        remote.map(|remote| Remote { withholds_damage, ..remote }).ok_or_else(|| {
            Error::damaged(format!("the record of the remote `{name}` is invalid, or of a later release"))
        })
    }

    /// The names of all remotes.
    pub async fn names(self) -> Result<Vec<String>> {
        self.0.record_names(REMOTE).await
    }

    /// All remotes, except those whose records are invalid. No backup can use those.
    pub(crate) async fn readable(self) -> Result<Vec<Remote>> {
        let mut remotes = Vec::new();
        for name in self.names().await? {
            match self.get(&name).await {
                Err(error) if matches!(error.kind, ErrorKind::Damaged | ErrorKind::Invalid | ErrorKind::NotFound) => {}
                remote => remotes.push(remote?),
            }
        }
        Ok(remotes)
    }

    /// The repositories that any remote accepts.
    pub async fn repositories(self) -> Result<BTreeSet<Id>> {
        Ok(self.readable().await?.iter().flat_map(Remote::repositories).collect())
    }

    /// Forgets a remote that no job uses. The repository stays.
    pub async fn remove(self, name: &str) -> Result<()> {
        match self.get(name).await {
            Err(error) if error.kind != ErrorKind::Damaged => return Err(error),
            _ => {}
        }
        for (job, record) in Jobs::new(self.0).list().await? {
            if record.is_ok_and(|job| job.next_run_ms().is_some() && job.definition().spec["remote"] == name) {
                return Err(Error::exists(format!("job `{job}` uses the remote `{name}`; cancel it first")));
            }
        }
        s3::replication::follow_remote(self.0, name, None).await?;
        self.0.record(REMOTE.of(name)).remove().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_record_of_a_locked_bucket_or_of_several_disks_differs_from_release_4() {
        let fourth = concat!(
            r#"{"version":1,"location":"/backups","passphrase":"words","repository":null,"access_key":null,"#,
            r#""secret_key":null,"session_token":null,"region":null,"authorities":null}"#
        );
        let fifth = fourth.replace('}', r#","is_locked":true}"#);
        for (record, is_locked) in [(fourth, false), (&fifth, true)] {
            let remote = Remote { is_locked, ..Remote::new("/backups", "words") };
            assert_eq!(serde_json::to_string(&remote).unwrap(), record);
            assert_eq!(serde_json::from_str::<Remote>(record).unwrap().is_locked, is_locked);
        }
        let sixth = fourth.replace('}', &format!(r#","earlier":["{}"]}}"#, "ab".repeat(32)));
        assert_eq!(serde_json::to_string(&serde_json::from_str::<Remote>(&sixth).unwrap()).unwrap(), sixth);
    }
}
