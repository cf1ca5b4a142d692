//! The restore of S3 users into a cluster that has users with the same names.

use s3::{GivenKey, Profile};

use super::s3_site::S3Site;

async fn has_key(site: &S3Site, access: &str) -> bool {
    site.s3.users().key(access).await.unwrap().is_some()
}

async fn create_root(site: &S3Site, secret: &str) {
    let given = GivenKey { access: Some("configured".into()), secret: Some(secret.into()) };
    site.s3.users().create_with_key("root", &Profile::default(), given).await.unwrap();
    site.s3.set_admin("root", true).await.unwrap();
}

#[tokio::test]
async fn an_unused_namesake_gets_the_saved_keys_and_an_account_in_use_only_by_force() {
    let old = S3Site::start().await;
    create_root(&old, "the old secret").await;
    let root_key = old.s3.users().create_key("root").await.unwrap().access;
    let ada_key = old.s3.provide_user("ada").await.unwrap().1.access;
    let backup = old.back_up("cluster").await;

    let new = S3Site::start().await;
    create_root(&new, "the new secret").await;
    new.ada.0.create_bucket("used").await.unwrap();
    let remarks = new.restore_from(&old, &backup, "cluster", false).await.unwrap().join("\n");
    assert!(remarks.contains("`ada` already exists, and was left as it is; --force"), "{remarks}");
    assert!(has_key(&new, &root_key).await && !has_key(&new, &ada_key).await);
    assert_eq!(new.s3.users().key("configured").await.unwrap().unwrap().secret, "the new secret");
    assert_eq!(new.s3.account_id("root").await, old.s3.account_id("root").await);
    assert!(new.s3.is_admin("root").await.unwrap());

    for site in [&old, &new] {
        site.s3.users().remove_key(&root_key).await.unwrap();
        site.restore_from(&old, &backup, "cluster", false).await.unwrap();
        assert!(!has_key(site, &root_key).await, "a revoked key has returned");
    }
    new.restore_from(&old, &backup, "cluster", true).await.unwrap();
    assert!(has_key(&new, &root_key).await && has_key(&new, &ada_key).await);
    assert_eq!(new.s3.users().keys("ada").await.unwrap().len(), 2);
}

#[tokio::test]
async fn a_forced_restore_does_not_lift_a_suspension() {
    let site = S3Site::start().await;
    // Only a user whose state has been set has a record of it in the backup.
    site.s3.set_suspended("ada", false).await.unwrap();
    let backup = site.back_up("cluster").await;
    for is_suspended in [false, true] {
        site.s3.set_suspended("ada", is_suspended).await.unwrap();
        site.restore(&backup, "cluster", true).await.unwrap();
        assert_eq!(site.s3.is_suspended("ada").await.unwrap(), is_suspended);
    }
}
