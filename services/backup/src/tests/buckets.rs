//! What the backup of a bucket keeps, and who can read the restored objects.

use std::{future::poll_fn, task::Poll};

use base64::{Engine, engine::general_purpose::STANDARD};
use client::ErrorKind;
use futures::TryStreamExt;
use jobs::Meter;
use md5::{Digest, Md5};
use s3::{Holder, RateLimit, Repairs, archive::Record};
use serde_json::json;

use super::s3_site::{Pairs, S3Site, User};
use crate::{Backup, Catalog, RestoreOptions, lines::short_hash, restore};

const PUBLIC: Pairs<'_> = &[("x-amz-acl", "public-read")];

fn policy(effect: &str, principal: &str, action: &str, resource: &str, condition: serde_json::Value) -> String {
    let mut statement = json!({
        "Effect": effect, "Principal": { "AWS": principal }, "Action": action,
        "Resource": [format!("arn:aws:s3:::{resource}"), format!("arn:aws:s3:::{resource}/*")],
    });
    if !condition.is_null() {
        statement["Condition"] = condition;
    }
    json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string()
}

/// Halts a backup once it has read some bytes, and lets it continue after `change`.
async fn back_up_during(site: &S3Site, source: &str, change: impl Future<Output = ()>) -> Backup {
    let meter = Meter::new(None);
    let mut backup = Box::pin(site.back_up_with(source, &meter));
    poll_fn(|context| {
        assert!(backup.as_mut().poll(context).is_pending());
        if meter.transferred() > 0 { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    change.await;
    backup.await
}

#[tokio::test]
async fn a_replaced_object_is_saved_with_its_own_acl_and_tags() {
    let site = S3Site::start().await;
    let guest = User::provide(&site.s3, "guest").await;
    site.ada.0.create_bucket("data").await.unwrap();
    // More than a backup reads at once. The data of a small object goes as soon as the object is replaced.
    let paths: Vec<String> = (0..40).map(|number| format!("data/{number:02}")).collect();
    for (number, path) in paths.iter().enumerate() {
        site.ada.put(path, &[("x-amz-tagging", "age=old")], vec![0; if number % 2 == 0 { 10 } else { 5000 }]).await;
    }
    let replace = async {
        for path in &paths {
            site.ada.put(path, &[PUBLIC[0], ("x-amz-tagging", "age=new")], "new").await;
        }
    };
    let backup = back_up_during(&site, "bucket:data", replace).await;
    backup.check_complete().unwrap();
    site.restore(&backup, "bucket:copy", false).await.unwrap();
    let mut old = 0;
    for path in paths.iter().map(|path| path.replace("data/", "copy/")) {
        let is_new = site.ada.get(&path).await.unwrap() == "new";
        assert_eq!(guest.get(&path).await.is_ok(), is_new, "{path}");
        assert_eq!(site.ada.setting(&path, "tagging").await.contains("new"), is_new, "{path}");
        old += usize::from(!is_new);
    }
    assert!(old > 0);
}

#[tokio::test]
async fn a_deleted_object_is_not_saved_with_a_policy_that_came_later() {
    let site = S3Site::start().await;
    site.ada.0.create_bucket("data").await.unwrap();
    site.ada.put("data/kept", &[], "kept").await;
    site.ada.put("data/secret", &[], vec![0; 5000]).await;
    let publish = async {
        site.ada.0.delete("data", "secret").await.unwrap();
        site.ada.set("data", "policy", &policy("Allow", "*", "s3:GetObject", "data", json!(null))).await;
    };
    let backup = back_up_during(&site, "bucket:data", publish).await;
    site.restore(&backup, "bucket:copy", false).await.unwrap();
    assert_eq!(site.ada.keys("copy").await, ["kept"]);
    assert_eq!(backup.summary.size, 4);
}

#[tokio::test]
async fn no_policy_owner_rate_limit_or_suspension_stops_a_backup_or_its_restore() {
    let old = S3Site::start().await;
    let guest = User::provide(&old.s3, "guest").await;
    old.ada.0.create_bucket("data").await.unwrap();
    old.ada.put("data/own", &[], "own").await;
    old.ada.set("data", "policy", &policy("Allow", "guest", "s3:PutObject", "data", json!(null))).await;
    guest.put("data/upload", &[], "upload").await;
    let by_address = policy("Deny", "*", "s3:*", "data", json!({ "NotIpAddress": { "aws:SourceIp": "192.0.2.0/24" } }));
    old.ada.set("data", "policy", &by_address).await;
    let limit = RateLimit { read_ops: Some(1), write_ops: Some(1), ..RateLimit::default() };
    old.s3.set_rate_limit(Holder::User("ada"), limit).await.unwrap();
    old.s3.set_suspended("ada", true).await.unwrap();
    let backup = old.back_up("bucket:data").await;
    backup.check_complete().unwrap();
    assert_eq!(old.restore(&backup, "bucket:data", true).await, Ok(Vec::new()));

    let new = S3Site::start().await;
    let guest = User::provide(&new.s3, "guest").await;
    assert_eq!(new.restore_from(&old, &backup, "bucket:data", false).await, Ok(Vec::new()));
    assert_eq!(new.ada.setting("data", "policy").await, by_address);
    new.s3.remove_bucket_policy("data").await.unwrap();
    assert_eq!(new.ada.get("data/own").await.unwrap(), "own");
    assert_eq!(guest.get("data/upload").await.unwrap(), "upload");
    assert_eq!(new.ada.get("data/upload").await.unwrap_err().kind, ErrorKind::Denied);
}

#[tokio::test]
async fn a_restore_grants_nothing_that_the_original_did_not() {
    let old = S3Site::start().await;
    for name in ["guest", "removed"] {
        old.s3.provide_user(name).await.unwrap();
    }
    old.ada.0.create_bucket("data").await.unwrap();
    old.ada.put("data/public", PUBLIC, "x").await;
    old.ada.put("data/for-guest", &[("x-amz-grant-read", "id=guest")], "x").await;
    old.ada.put("data/for-removed", &[("x-amz-grant-read", "id=removed")], "x").await;
    old.s3.remove_user("removed").await.unwrap();
    old.ada.set("data", "policy", &policy("Deny", "guest", "s3:GetObject", "data", json!(null))).await;
    let backup = old.back_up("bucket:data").await;

    // The policy names the old bucket, so the cluster refuses it.
    let remarks = old.restore(&backup, "bucket:copy", false).await.unwrap();
    assert!(remarks.iter().any(|remark| remark.contains("only the Deny statements")), "{remarks:?}");
    assert!(User::provide(&old.s3, "guest").await.get("copy/public").await.is_err());
    assert!(User::provide(&old.s3, "other").await.get("copy/public").await.is_ok());

    // The policy names a user that this cluster does not have.
    let new = S3Site::start().await;
    let namesake = User::provide(&new.s3, "removed").await;
    let remarks = new.restore_from(&old, &backup, "bucket:data", false).await.unwrap().join("\n");
    assert!(
        remarks.contains("public access to the bucket is blocked") && remarks.contains("user `guest`"),
        "{remarks}"
    );
    let guest = User::provide(&new.s3, "guest").await;
    for (user, key) in [(&namesake, "for-removed"), (&guest, "public"), (&guest, "for-guest")] {
        assert_eq!(user.get(&format!("data/{key}")).await.unwrap_err().kind, ErrorKind::Denied, "{key}");
    }
    assert_eq!(new.restore_from(&old, &backup, "bucket:data", true).await, Ok(Vec::new()));
    new.s3.remove_bucket_policy("data").await.unwrap();
    assert!(guest.get("data/for-guest").await.is_ok());
}

#[tokio::test]
async fn a_user_created_after_the_backup_does_not_get_the_grants_of_its_namesake() {
    let site = S3Site::start().await;
    for name in ["bob", "eve"] {
        site.s3.provide_user(name).await.unwrap();
    }
    site.s3.remove_user("eve").await.unwrap();
    let eve = User::provide(&site.s3, "eve").await;
    site.ada.0.create_bucket("data").await.unwrap();
    site.ada.put("data/a", &[("x-amz-grant-read", "id=bob, id=eve")], "x").await;
    let backup = site.back_up("bucket:data").await;
    site.s3.remove_user("bob").await.unwrap();
    let bob = User::provide(&site.s3, "bob").await;

    let remarks = site.restore(&backup, "bucket:copy", false).await.unwrap();
    assert!(matches!(&remarks[..], [remark] if remark.contains("`bob` was removed")), "{remarks:?}");
    assert_eq!(bob.get("copy/a").await.unwrap_err().kind, ErrorKind::Denied);
    assert_eq!(eve.get("copy/a").await.unwrap(), "x");
}

#[tokio::test]
async fn a_forced_restore_does_not_change_a_later_version_with_the_same_bytes() {
    let site = S3Site::start().await;
    let ada = &site.ada;
    ada.0.create_bucket("data").await.unwrap();
    ada.set_versioning("data", "Enabled").await;
    ada.put("data/a", &[("x-amz-meta-age", "saved")], "same").await;
    let backup = site.back_up("bucket:data").await;
    ada.put("data/a", &[("x-amz-meta-age", "later")], "same").await;
    for _ in 0..2 {
        site.restore(&backup, "bucket:data", true).await.unwrap();
        let mut ages = Vec::new();
        for version in ada.0.raw_versions("data", None).await.unwrap() {
            let (headers, _) = ada.get_with("data/a", &[("versionId", &version.id)], &[]).await.unwrap();
            ages.push(headers["x-amz-meta-age"].clone());
        }
        assert_eq!(ages, ["saved", "later", "saved"]);
    }
}

#[tokio::test]
async fn versions_keep_their_ids_times_etags_checksums_and_keys_and_are_restored_once() {
    let old = S3Site::start().await;
    let key = STANDARD.encode([7; 32]);
    let digest = STANDARD.encode(Md5::digest([7; 32]));
    let customer: Pairs<'_> = &[
        ("x-amz-server-side-encryption-customer-algorithm", "AES256"),
        ("x-amz-server-side-encryption-customer-key", &key),
        ("x-amz-server-side-encryption-customer-key-md5", &digest),
    ];
    let ada = &old.ada;
    ada.0.create_bucket("data").await.unwrap();
    ada.put("data/a", &[], "the null version").await;
    ada.set_versioning("data", "Enabled").await;
    ada.put("data/a", &[("x-amz-checksum-crc32", "NSRBwg=="), ("x-amz-meta-by", "ada")], "abc").await;
    ada.put("data/a/b", &[("x-amz-server-side-encryption", "aws:kms")], vec![1; 70_000]).await;
    ada.put("data/deleted", &[], "x").await;
    ada.0.delete("data", "deleted").await.unwrap();
    ada.put("data/empty", &[], "").await;
    ada.put_parts("data/parts", &[("x-amz-checksum-algorithm", "CRC32")], &[]).await;
    ada.put("data/sealed-small", customer, "x").await;
    ada.put("data/sealed-large", customer, vec![3; 70_000]).await;
    ada.put_parts("data/sealed-parts", &[], customer).await;
    let backup = old.back_up("bucket:data").await;
    assert_eq!(old.back_up("bucket:data").await.summary.bytes_read, 0);

    let new = S3Site::start().await;
    for force in [false, true] {
        assert_eq!(new.restore_from(&old, &backup, "bucket:data", force).await, Ok(Vec::new()));
        assert_eq!(new.ada.versions("data").await, ada.versions("data").await);
    }
    for version in ada.0.raw_versions("data", None).await.unwrap().iter().filter(|version| !version.is_marker) {
        let path = format!("data/{}", version.object.key);
        let query = [("versionId", version.id.as_str())];
        let headers =
            [&[("x-amz-checksum-mode", "ENABLED")][..], if path.contains("sealed") { customer } else { &[] }].concat();
        let expected = ada.get_with(&path, &query, &headers).await.unwrap();
        let found = new.ada.get_with(&path, &query, &headers).await.unwrap();
        assert_eq!(found.0, expected.0, "{path}");
        assert!(found.1 == expected.1, "{path}");
    }
    let names = &[("x-amz-object-attributes", "ObjectParts,Checksum")];
    let parts = async |user: &User| user.document("GET", "data/parts", &[("attributes", "")], names, "").await;
    assert_eq!(parts(&new.ada).await, parts(ada).await);
}

#[tokio::test]
async fn a_forced_restore_makes_the_saved_objects_current_and_removes_no_version() {
    let site = S3Site::start().await;
    let ada = &site.ada;
    for (bucket, versions_after) in [("plain", 2), ("versioned", 6)] {
        ada.0.create_bucket(bucket).await.unwrap();
        if bucket == "versioned" {
            ada.set_versioning(bucket, "Enabled").await;
        }
        let [deleted, replaced] = ["deleted", "replaced"].map(|key| format!("{bucket}/{key}"));
        ada.put(&deleted, &[], "saved").await;
        ada.put(&replaced, &[], "saved").await;
        let backup = site.back_up(&format!("bucket:{bucket}")).await;
        ada.0.delete(bucket, "deleted").await.unwrap();
        ada.put(&replaced, PUBLIC, "later").await;
        for _ in 0..2 {
            site.restore(&backup, &format!("bucket:{bucket}"), true).await.unwrap();
            for path in [&deleted, &replaced] {
                assert_eq!(ada.get(path).await.unwrap(), "saved");
                assert!(!ada.setting(path, "acl").await.contains("AllUsers"));
            }
            assert_eq!(ada.0.raw_versions(bucket, None).await.unwrap().len(), versions_after);
        }
    }
}

#[tokio::test]
async fn a_forced_restore_repairs_the_versions_whose_data_is_missing() {
    let site = S3Site::start().await;
    let (ada, pool) = (&site.ada, site.cluster.pool(".s3.data").await.unwrap());
    let lose_data = async || {
        for name in pool.objects().try_collect::<Vec<_>>().await.unwrap() {
            pool.object_named(name).remove().await.unwrap();
        }
    };
    for (bucket, stored) in [("plain", 3), ("locked", 4)] {
        let has_lock = (bucket == "locked").to_string();
        ada.document("PUT", bucket, &[], &[("x-amz-bucket-object-lock-enabled", &has_lock)], "").await;
        let [blob, parts, sealed] = ["blob", "parts", "sealed"].map(|key| format!("{bucket}/{key}"));
        ada.put(&blob, &[], vec![0; 70_000]).await;
        ada.put(&blob, &[], vec![1; 70_000]).await;
        ada.put_parts(&parts, &[], &[]).await;
        ada.put(&sealed, &[("x-amz-server-side-encryption", "AES256")], vec![3; 70_000]).await;
        let source = format!("bucket:{bucket}");
        let (backup, listing) = (site.back_up(&source).await, ada.versions(bucket).await);
        if bucket == "locked" {
            ada.set(&blob, "legal-hold", "<LegalHold><Status>ON</Status></LegalHold>").await;
        }
        let damaged = async || site.s3.check_bucket(bucket, Repairs::default()).await.unwrap().damaged_left;
        let restore_blob = async || {
            let options = RestoreOptions { path: Some("blob".to_owned()), force: true, ..RestoreOptions::default() };
            Box::pin(restore(&site.cluster, &site.repository, &backup, &options, &Meter::new(None))).await.unwrap();
            assert!(ada.get(&blob).await.unwrap() == vec![1; 70_000], "{bucket}");
        };

        lose_data().await;
        assert_eq!(damaged().await, stored);
        restore_blob().await;
        assert_eq!(damaged().await, stored - 1);
        assert_eq!(site.restore(&backup, &source, true).await, Ok(Vec::new()));
        assert_eq!((damaged().await, ada.versions(bucket).await), (0, listing));
        assert_eq!(ada.get(&parts).await.unwrap().len(), (5 << 20) + 107);
        assert!(ada.get(&sealed).await.unwrap() == vec![3; 70_000]);
        if bucket == "locked" {
            assert!(ada.setting(&blob, "legal-hold").await.contains(">ON<"));
        }

        // A later version with the saved bytes is no substitute if it has lost them too.
        ada.put(&blob, &[], vec![1; 70_000]).await;
        lose_data().await;
        restore_blob().await;
    }
}

#[tokio::test]
async fn an_unreadable_object_makes_the_backup_incomplete_and_costs_no_other_its_backup() {
    let site = S3Site::start().await;
    site.s3.create_encryption_key("old").await.unwrap();
    site.ada.0.create_bucket("data").await.unwrap();
    site.ada.put("data/ordinary", &[], "ordinary").await;
    let whole = site.back_up("bucket:data").await;
    let sealed = [("x-amz-server-side-encryption", "aws:kms"), ("x-amz-server-side-encryption-aws-kms-key-id", "old")];
    site.ada.put("data/sealed", &sealed, "x").await;
    site.s3.enable_encryption_key("old", false).await.unwrap();
    let first = site.back_up("bucket:data").await;
    let message = first.check_complete().unwrap_err().message;
    assert!(message.contains("`sealed`") && message.contains("disabled"), "{message}");
    site.back_up("bucket:data").await;

    let catalog = Catalog::read(&site.repository).await.unwrap();
    let error = site.restore(catalog.select("bucket:data").unwrap(), "bucket:copy", false).await.unwrap_err();
    assert!(error.kind == ErrorKind::Damaged && error.message.contains("not in the backup: `sealed`"), "{error}");
    assert_eq!(site.ada.keys("copy").await, ["ordinary"]);
    let expired: Vec<_> = catalog.expired(&"1n".parse().unwrap(), |_| true).iter().map(|backup| backup.id).collect();
    assert_eq!(expired, [first.id], "{} is the last complete backup", whole.id);
}

#[test]
fn a_record_has_fixed_bytes() {
    let stored = concat!(
        r#"{"key":"a","is_latest":true,"id":{"Unique":{"position":1,"nonce":2}},"foreign_id":"x","position":1,"#,
        r#""is_marker":false,"size":3,"etag":"e-1","modified_ms":4,"acl":{"owner":"","grants":[{"grantee":"#,
        r#"{"Account":"bob"},"permission":"FullControl"},{"grantee":"AllUsers","permission":"Read"}]},"#,
        r#""lock":{"retention":{"mode":"Compliance","until_ms":5},"legal_hold":true},"#,
        r#""encryption":{"source":"Customer","wrapped":[6]},"salt":null,"attributes":{"content_type":"t","#,
        r#""content_encoding":"e","content_language":"l","content_disposition":"d","cache_control":"c","#,
        r#""expires_ms":7,"website_redirect":"/r","storage_class":"COLD","metadata":{"m":"v"},"#,
        r#""checksum":{"algorithm":"Crc32","scope":"Composite","value":"s-1"},"part_sizes":[3]},"#,
        r#""extension":{"expires":"0","tags":{"t":"v"}},"parts":[{"number":1,"size":3,"etag":"p","checksum":null,"#,
        r#""salt":[65,65,65,65,65,65,65,65,65,65,65,65,65,65,65,65]}]}"#,
    );
    let record: Record = serde_json::from_str(stored).unwrap();
    assert_eq!(serde_json::to_string(&record).unwrap(), stored);
    assert_eq!(record.data_identity(), b"00000000000000010000000000000002 4 3 e-1 AAAAAAAAAAAAAAAA");
    assert_eq!(record.saved_size(), 19);
    assert_eq!(short_hash(b""), 0xd41d_8cd9_8f00_b204);
}
