//! The listing of a bucket's backup, and the restore of one key or prefix.

use client::{ErrorKind, Result};
use jobs::Meter;

use super::s3_site::S3Site;
use crate::{Backup, RestoreOptions, list_files, restore};

async fn list(site: &S3Site, backup: &Backup, path: &str) -> Result<Vec<String>> {
    let mut keys = Vec::new();
    let mut add = |key: &str, node: &backup_repository::Node| {
        keys.push(format!("{key}={}", node.size));
        Ok(())
    };
    list_files(&site.repository, backup, path, &mut add).await?;
    keys.sort();
    Ok(keys)
}

async fn restore_part(site: &S3Site, backup: &Backup, path: &str, force: bool) -> Result<Vec<String>> {
    let options = RestoreOptions { path: Some(path.to_owned()), force, ..RestoreOptions::default() };
    Box::pin(restore(&site.cluster, &site.repository, backup, &options, &Meter::new(None))).await
}

#[tokio::test]
async fn a_key_or_a_prefix_is_restored_and_nothing_else_changes() {
    let site = S3Site::start().await;
    let ada = &site.ada;
    ada.0.create_bucket("photos").await.unwrap();
    ada.set_versioning("photos", "Enabled").await;
    for key in ["a", "a/", "a/b", "a/c/d", "ab"] {
        ada.put(&format!("photos/{key}"), &[], "old").await;
    }
    let backup = site.back_up("bucket:photos").await;
    assert_eq!(list(&site, &backup, "").await.unwrap(), ["a/=3", "a/b=3", "a/c/d=3", "a=3", "ab=3"]);
    assert_eq!(list(&site, &backup, "a").await.unwrap(), ["a=3"]);
    assert_eq!(list(&site, &backup, "a/c/").await.unwrap(), ["a/c/d=3"]);
    for path in ["a/c", "b/", "abc"] {
        assert_eq!(list(&site, &backup, path).await.unwrap_err().kind, ErrorKind::NotFound, "{path}");
        assert_eq!(restore_part(&site, &backup, path, true).await.unwrap_err().kind, ErrorKind::NotFound, "{path}");
    }

    for key in ["a", "a/", "a/b", "ab"] {
        ada.0.delete("photos", key).await.unwrap();
    }
    ada.put("photos/a/c/d", &[], "new").await;
    ada.set_versioning("photos", "Suspended").await;
    restore_part(&site, &backup, "a", false).await.unwrap();
    assert_eq!(restore_part(&site, &backup, "a/", false).await.unwrap_err().kind, ErrorKind::Exists);
    assert_eq!(ada.keys("photos").await, ["a", "a/c/d"]);
    assert_eq!(ada.get("photos/a/c/d").await.unwrap(), "new");
    restore_part(&site, &backup, "a/", true).await.unwrap();
    assert_eq!(ada.keys("photos").await, ["a", "a/", "a/b", "a/c/d"]);
    assert_eq!(ada.get("photos/a/c/d").await.unwrap(), "old");
    assert!(ada.setting("photos", "versioning").await.contains("Suspended"));
}
