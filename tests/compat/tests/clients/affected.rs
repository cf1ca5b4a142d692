//! `ika affected` names the keys, images and files of an object or PG.

use anyhow::{Context, Result};
use serde_json::{Value, json};
use tests_compat::{Tool, Tools};
use tests_daemons::TestCluster;

use crate::fs::fixture::{Site, can_mount};

/// The values of some keys in each row.
fn pick(rows: &Value, keys: &[&str]) -> Value {
    rows.as_array()
        .into_iter()
        .flatten()
        .map(|row| keys.iter().map(|key| row[key].clone()).collect::<Value>())
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_object_or_pg_is_traced_to_keys_images_and_files() -> Result<()> {
    if !can_mount() || Tools::new()?.find(Tool::Curl).is_none() {
        return Ok(());
    }
    let cluster = TestCluster::start_with_s3(1, 1, 1 << 30).await?;
    let (site, _mds) = Site::new(&cluster)?;
    site.ika("fs subvolume create home ada")?;
    let mount = site.mount("home", "mount")?;
    site.shell(
        r#"head -c 5M /dev/urandom >large; head -c 1M large >small
        eval "$($IKA s3 env)"
        s3() {
            curl -fsS --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" \
                -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "${@:2}" "$AWS_ENDPOINT_URL/$1"
        }
        s3 bucket -X PUT; mkdir mount/d
        for name in large small; do s3 bucket/$name -T $name; $IKA image import $name test/$name; cp $name mount/d; done
        cp large mount/volumes/ada; sync mount/d/*; mkdir mount/.snap/s
        $IKA image snap create test/large@s; $IKA image snap protect test/large@s
        for name in clone flat; do $IKA image clone test/large@s test/$name; done
        $IKA image flatten test/flat"#,
    )?;
    mount.unmount()?;
    let affected = |arguments: &str| site.json(&format!("affected --timeout 120 {arguments}"));
    let second = json!([{ "start": 4 << 20, "end": 5 << 20 }]);

    let objects = site.ika("object -p .s3.data ls")?;
    let stripe = objects
        .lines()
        .filter(|name| name.ends_with(".1"))
        .max_by_key(|name| name.len())
        .context("no second stripe")?;
    let found = affected(&format!("--object .s3.data/{stripe}"))?;
    assert_eq!(pick(&found["keys"], &["bucket", "key"]), json!([["bucket", "large"]]));
    assert_eq!((&found["images"], &found["files"]), (&json!([]), &json!([])));
    for object in site.ika("object -p .s3.index ls")?.lines() {
        let found = affected(&format!("--object .s3.index/{object}"))?;
        assert_eq!(pick(&found["keys"], &["bucket", "metadata"]), json!([["bucket", true]]));
    }

    let info = site.json("image info test/large")?;
    let found =
        affected(&format!("--object test/{}.{:016x}", info["block_name_prefix"].as_str().context("no prefix")?, 1))?;
    assert_eq!(
        pick(&found["images"], &["image", "snapshot", "ranges"]),
        json!([["test/clone", null, second], ["test/large", null, second], ["test/large", "s", second]])
    );

    let pool = cluster.connect().await?.pool("cephfs.home.data").await?.id();
    let found = affected(&format!("--pg {pool}.0 --pg {pool}.1 --pg {pool}.2 --pg {pool}.3"))?;
    assert_eq!(
        pick(&found["files"], &["path"]),
        json!([["/.snap/s/d/large"], ["/.snap/s/d/small"], ["/d/large"], ["/d/small"], ["/volumes/ada/large"]])
    );
    let objects = site.ika("object -p cephfs.home.data -N fs.2 ls")?;
    let found =
        affected(&format!("-N fs.2 --object cephfs.home.data/{}", objects.lines().max().context("no object")?))?;
    assert_eq!(pick(&found["files"], &["path", "ranges"]), json!([["/volumes/ada/large", second]]));

    site.refused("affected --pg 99.0", "does not exist")?;
    site.refused("affected --object test", "expected POOL/NAME")
}
