//! The cluster's own state: the monitors' store with all keys, the users of S3, and exports for the operator.

use std::{
    collections::BTreeMap,
    fs::{DirBuilder, File, OpenOptions},
    io::Write,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::Path,
};

use client::{Cluster, Error, ErrorKind, Result};
use jobs::Jobs;
use s3::Administration;
use serde::{Deserialize, Serialize};

use crate::{
    Backup, bucket,
    contents::{Contents, DOCUMENT_VERSION},
    findings::concerns_one_item,
    restore::Restorer,
    saver::{Saver, to_json},
};

const S3_STATE: &str = "s3.json";
/// Each file with the monitor command whose output it is.
const EXPORTS: [(&str, &[&str]); 6] = [
    ("monitors.backup", &["mon", "backup"]),
    ("auth.json", &["auth", "ls"]),
    ("config.json", &["config", "dump"]),
    ("osd-dump.json", &["osd", "dump"]),
    ("fs.json", &["fs", "ls"]),
    ("crushmap", &["osd", "getcrushmap"]),
];

#[derive(Default, Serialize, Deserialize)]
struct S3State {
    version: u32,
    /// The stored records of each user, in hexadecimal. They have versions of their own.
    users: BTreeMap<String, BTreeMap<String, String>>,
    /// The names of the keys of SSE-KMS. A bucket's backup has the plaintext, so new keys can take their place.
    encryption_keys: Vec<String>,
}

pub(crate) async fn save(saver: &Saver<'_>) -> Result<Backup> {
    let (cluster, mut root) = (saver.cluster, Vec::new());
    for (name, command) in EXPORTS {
        let output = cluster.command_line(command, "").await.map_err(|error| error.context(command.join(" ")))?.output;
        saver.meter.transfer(output.len() as u64).await;
        root.push(saver.save_file(name, output).await?);
    }
    let mut state = S3State { version: DOCUMENT_VERSION, ..S3State::default() };
    cluster.refresh_map().await?;
    if let Some(administration) = Administration::open_existing(cluster.clone()).await? {
        for (name, records) in administration.export_users().await? {
            state
                .users
                .insert(name, records.iter().map(|(key, value)| (hex::encode(key), hex::encode(value))).collect());
        }
        state.encryption_keys = administration.encryption_keys().await?.into_iter().map(|key| key.name).collect();
    }
    root.push(saver.save_file(S3_STATE, to_json(&state)).await?);
    let jobs = Jobs::new(cluster).list().await?.into_iter();
    let jobs: BTreeMap<_, _> = jobs.map(|(name, job)| (name, job.ok().map(|job| job.definition().clone()))).collect();
    root.push(saver.save_file("jobs.json", to_json(&jobs)).await?);
    saver.commit(root, "cluster".to_owned(), None).await
}

/// Adds the users of S3, with their keys and IAM accounts, and the named keys that the cluster does not have. `origin`
/// is the id of the cluster that was backed up.
pub(crate) async fn restore(restorer: &Restorer<'_>, cluster: &Cluster, origin: &str) -> Result<Vec<String>> {
    let state: S3State = restorer.contents.document(S3_STATE).await?;
    let mut remarks =
        vec!["pools, settings and client keys were not changed; --to DIR writes them to files".to_owned()];
    if state.users.is_empty() && state.encryption_keys.is_empty() {
        return Ok(remarks);
    }
    let administration = bucket::administration(cluster).await?;
    let is_other_cluster = cluster.map().cluster.to_string() != origin;
    for (name, records) in &state.users {
        let decode = |(key, value)| Ok((hex::decode(key)?, hex::decode(value)?.into()));
        let records = records.iter().map(decode).collect::<Result<_, hex::FromHexError>>();
        let records =
            records.map_err(|error| Error::damaged(format!("the backup's `{S3_STATE}` is invalid: {error}")))?;
        let account =
            if name.is_empty() { "the cluster-wide IAM account".to_owned() } else { format!("S3 user `{name}`") };
        let add = async {
            let users = administration.users();
            if users.import(name, &records).await? {
                return Ok(None);
            }
            // A new server has a root user of its own. An account that is in use may have revoked the backup's keys.
            let may_merge = restorer.options.force
                || (is_other_cluster
                    && users.is_blank_namesake(name, &records).await?
                    && !administration.owns_buckets(name).await?);
            if !may_merge {
                return Ok(Some("was left as it is; --force adds the backup's keys and IAM entities"));
            }
            administration
                .merge_user(name, records)
                .await
                .map(|()| Some("now also has the backup's keys and IAM entities"))
        };
        match add.await.map_err(|error: Error| error.context(&account)) {
            Ok(remark) => remarks.extend(remark.map(|remark| format!("{account} already exists, and {remark}"))),
            Err(error) if concerns_one_item(&error) => restorer.contents.note_loss(error),
            Err(error) => return Err(error),
        }
    }
    for name in &state.encryption_keys {
        match administration.create_encryption_key(name).await {
            Err(error) if error.kind == ErrorKind::Exists => {}
            outcome => outcome?,
        }
    }
    Ok(remarks)
}

/// The files hold secret keys, so only their owner may read them.
pub(crate) async fn write_files(contents: &Contents<'_>, directory: &Path) -> Result<()> {
    let failed = |error: std::io::Error| match format!("write to the new directory {}: {error}", directory.display()) {
        message if error.kind() == std::io::ErrorKind::AlreadyExists => Error::exists(message),
        message => Error::invalid(message),
    };
    DirBuilder::new().mode(0o700).create(directory).map_err(failed)?;
    for name in contents.file_names() {
        let node = match contents.whole_file(&name) {
            Ok(node) => node,
            Err(error) => {
                contents.note_loss(error);
                continue;
            }
        };
        let (bytes, path) = (contents.repository.read_all(node).await?, directory.join(node.name.to_string()));
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path).map_err(failed)?;
        file.write_all(&bytes).and_then(|()| file.sync_all()).map_err(failed)?;
    }
    File::open(directory).and_then(|directory| directory.sync_all()).map_err(failed)
}
