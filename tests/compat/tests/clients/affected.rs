//! `ika affected` names the keys, images and files of an object or PG.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tests_compat::{Tool, Tools};
use tests_daemons::{TestCluster, eventually};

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
        cp large mount/volumes/ada; sync mount/d/*; touch mount/empty{1..100}; mkdir mount/.snap/s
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
    let requests = || site.json("daemon mds.a perf dump")?["home:/"]["requests"].as_u64().context("no counter");
    let before = requests()?;
    let found = affected(&format!("--pg {pool}.0 --pg {pool}.1 --pg {pool}.2 --pg {pool}.3"))?;
    let cost = requests()? - before;
    ensure!(cost < 100, "the search of 100 files and their snapshot took {cost} MDS requests");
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

/// Gives up the PGs of objects, each as `POOL NAME [NAMESPACE]`, while the only OSD is down.
async fn lose_pgs(cluster: &TestCluster, site: Site<'_>, objects: &[String]) -> Result<()> {
    cluster.stop("osd.0").await?;
    eventually("the OSD is lost", || site.ika("osd lost 0 --yes-i-really-mean-it")).await?;
    for object in objects {
        let pg = site.json(&format!("osd map {object}"))?["pgid"].as_str().context("no PG")?.to_owned();
        eventually("the PG is recreated", || site.ika(&format!("osd force-create-pg {pg} --yes-i-really-mean-it")))
            .await?;
    }
    cluster.start_daemon("osd.0")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_data_of_a_recreated_pg_is_named_until_it_is_replaced_or_its_loss_is_accepted() -> Result<()> {
    if !can_mount() || Tools::new()?.find(Tool::Curl).is_none() {
        return Ok(());
    }
    let cluster = TestCluster::start_with_s3(1, 1, 1 << 30).await?;
    let (site, _mds) = Site::new(&cluster)?;
    site.ika("osd pool create blocks 1")?;
    let mount = site.mount("home", "mount")?;
    site.shell(
        r#"head -c 1M /dev/urandom >data
        eval "$($IKA s3 env)"
        s3() {
            curl -fsS --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" \
                -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "${@:2}" "$AWS_ENDPOINT_URL/$1"
        }
        s3 bucket -X PUT; s3 bucket/key -T data
        $IKA image import data test/disk --data-pool blocks
        cp data mount/film; mkdir mount/.snap/s"#,
    )?;
    let (blob, piece) = (site.ika("object -p .s3.data ls")?, site.ika("object -p cephfs.home.data -N fs.1 ls")?);
    let objects = [
        "blocks any".to_owned(),
        format!(".s3.data {}", blob.trim()),
        format!("cephfs.home.data {} fs.1", piece.trim()),
    ];
    mount.unmount()?;
    lose_pgs(&cluster, site, &objects).await?;

    // The data pool may have had images of its own.
    let output = site.command("affected --timeout 120").output()?;
    let is_named = String::from_utf8_lossy(&output.stdout).contains("run `ika image pool repair blocks`");
    ensure!(is_named && output.status.code() == Some(1), "{output:?}");
    ensure!(!String::from_utf8_lossy(&output.stderr).contains("cannot access file data"), "{output:?}");
    site.ika("image pool repair blocks")?;
    let found = eventually("only the recreated PGs are causes", || {
        let found = site.json("affected --timeout 120")?;
        ensure!(pick(&found["causes"], &["state"]) == json!([["recreated"], ["recreated"], ["recreated"]]), "{found}");
        Ok(found)
    });
    let found = found.await?;
    assert_eq!(pick(&found["keys"], &["bucket", "key"]), json!([["bucket", "key"]]));
    assert_eq!(pick(&found["images"], &["image"]), json!([["test/disk"]]));
    assert_eq!(pick(&found["files"], &["path"]), json!([["/.snap/s/film"], ["/film"]]));
    site.refused("image export test/disk -", "was lost with pg")?;
    for repair in ["s3 repair", "image pool repair test"] {
        assert_eq!(site.ika(repair)?.trim(), "nothing to repair");
    }
    let mount = site.mount("home", "again")?;
    let check = site.shell("cat again/film >copy && exit 1; cp data again/film; ! $IKA fs check home --repair")?;
    assert!(check.contains("1 problems\n  file home:/.snap/s/film: bytes 0 to 1048576 lost"), "{check}");
    mount.unmount()?;

    assert!(site.json("health detail")?["checks"].get("PG_DATA_LOST").is_some());
    site.refused("affected --forget-lost", "would read as zeros")?;
    site.ika("affected --forget-lost --yes-i-really-mean-it")?;
    assert!(site.json("health detail")?["checks"].get("PG_DATA_LOST").is_none());
    site.ika("fs check home").map(drop)
}
