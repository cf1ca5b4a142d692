//! Turns the empty directories in a new volume into buckets, as Compose files for MinIO expect.

use std::{fs, path::Path};

use anyhow::{Context, Result};
use local::hosts::Server;
use nix::unistd::{AccessFlags, access};

use super::settings::Settings;

/// Opens the server. A start that is refused leaves the directories in place.
pub(super) async fn open_server(settings: &mut Settings) -> Result<Server> {
    let (volume, buckets) = match &settings.options.directories[..] {
        [volume] if settings.replaces_minio() => (volume.clone(), find(volume).unwrap_or_default()),
        _ => Default::default(),
    };
    let paths: Vec<_> = buckets.iter().map(|bucket| volume.join(bucket)).collect();
    let open = async {
        for path in &paths {
            fs::remove_dir(path).with_context(|| format!("turn {} into a bucket", path.display()))?;
        }
        Server::open(settings.options.clone()).await
    };
    let opened = open.await;
    for path in paths.iter().filter(|_| opened.is_err()) {
        fs::create_dir_all(path).with_context(|| format!("restore {}", path.display()))?;
    }
    settings.buckets.extend(buckets);
    opened
}

/// `None` unless the volume holds only empty directories with valid bucket names. The server then checks it as usual.
fn find(volume: &Path) -> Option<Vec<String>> {
    // The server's own error names the remedy for a volume of another user.
    access(volume, AccessFlags::W_OK).ok()?;
    let mut buckets = Vec::new();
    for entry in fs::read_dir(volume).ok()? {
        let name = entry.ok()?.file_name().into_string().ok()?;
        if name != "lost+found" {
            let is_empty = fs::read_dir(volume.join(&name)).ok()?.next().is_none();
            buckets.push((is_empty && s3::check_bucket_name(&name).is_ok()).then_some(name)?);
        }
    }
    Some(buckets)
}

#[cfg(test)]
#[test]
fn a_volume_with_any_other_content_has_no_buckets() {
    for (other, expected) in [("lost+found/1", true), ("photos/2020", false), (".minio.sys", false)] {
        let volume = tempfile::tempdir().unwrap();
        for name in ["traces", other] {
            fs::create_dir_all(volume.path().join(name)).unwrap();
        }
        assert_eq!(find(volume.path()), expected.then(|| vec!["traces".to_owned()]), "{other}");
    }
}
