//! Subvolumes: isolation, quotas, snapshots and removal.

use anyhow::{Result, ensure};

use super::fixture::{Site, can_mount, start_unreplicated, wait_until};

#[tokio::test]
async fn a_client_of_one_subvolume_reaches_nothing_of_another() -> Result<()> {
    if !can_mount() {
        return Ok(());
    }
    let cluster = start_unreplicated().await?;
    let (site, _mds) = Site::new(&cluster)?;
    site.ika("fs subvolume create home alice --uid 1000 --gid 1001 --mode 750")?;
    site.ika("fs subvolume create home bob")?;
    site.ika("fs authorize home client.alice /volumes/alice rw -o alice.keyring")?;
    site.ika("fs authorize home client.reader /volumes/bob r -o reader.keyring")?;
    let (as_alice, as_reader) = ("-n client.alice -k alice.keyring", "-n client.reader -k reader.keyring");
    let (root, _point) = (site.mount("home", "root")?, site.mount_point("refused")?);
    let alice = site.mount(&format!("home:/volumes/alice {as_alice}"), "alice")?;
    site.shell(
        r#"
        test "$(stat -c '%u %g %a' alice)" = '1000 1001 750'
        echo hers >alice/file
        echo secret >root/volumes/bob/file
        test "$(cat root/volumes/alice/file)" = hers
        test "$(ls root/volumes | xargs)" = 'alice bob'
        test -z "$(ln root/volumes/bob/file root/volumes/alice/link && echo linked)"
        test -z "$(mkdir alice/.snap/first && echo taken)"
        "#,
    )?;
    for source in ["home", "home:/volumes/bob", "home:/volumes/alice/../bob"] {
        site.refused(&format!("mount {source} refused {as_alice}"), "ika: ")?;
    }
    site.refused(&format!("fs subvolume snapshot ls home bob {as_alice}"), "lacks the capability mds")?;

    let namespace = |name: &str| -> Result<String> {
        Ok(site.json(&format!("fs subvolume info home {name}"))?["pool_namespace"].as_str().unwrap_or("").to_owned())
    };
    let (hers, his) = (namespace("alice")?, namespace("bob")?);
    let object = site.ika(&format!("object -p cephfs.home.data -N {his} ls"))?;
    ensure!(object.lines().count() == 1, "{object}");
    for place in [format!("data -N {his}"), format!("meta -N {his}"), format!("meta -N {hers}")] {
        for verb in [format!("get {object} -"), format!("rm {object}"), "ls".to_owned()] {
            site.refused(&format!("object {as_alice} -p cephfs.home.{place} {verb}"), "lacks the capability")?;
        }
    }
    site.refused(&format!("object {as_reader} -p cephfs.home.data -N {his} rm {object}"), "lacks the capability")?;
    let reader = site.mount(&format!("home:/volumes/bob {as_reader}"), "reader")?;
    site.shell(
        r#"
        test -z "$(echo more >>reader/file && echo written)$(rm reader/file && echo removed)"
        test "$(cat reader/file)" = secret
        "#,
    )?;
    [reader, alice, root].into_iter().try_for_each(|mount| mount.unmount())?;
    site.finish()
}

#[tokio::test]
async fn a_subvolume_has_a_quota_and_snapshots_and_is_purged() -> Result<()> {
    if !can_mount() {
        return Ok(());
    }
    let cluster = start_unreplicated().await?;
    let (site, _mds) = Site::new(&cluster)?;
    site.ika("fs subvolume create home work 8M")?;
    let mount = site.mount("home:/volumes/work", "work")?;
    site.shell(
        r#"
        test $(df -B1M --output=size work | tail -1) = 8
        mkdir work/directory
        seq 100000 | tee work/directory/file >original
        $IKA fs subvolume snapshot create home work first
        echo changed >work/directory/file
        mkdir work/.snap/second
        rm -r work/directory
        cmp work/.snap/first/directory/file original
        test "$(cat work/.snap/second/directory/file)" = changed
        test "$(ls work/.snap | xargs)" = 'first second'
        test -z "$(touch work/.snap/first/directory/file && echo touched)"
        (dd if=/dev/zero of=work/large bs=1M count=32 conv=fsync 2>&1 || true) | grep -i 'quota exceeded'
        $IKA fs subvolume resize home work 64M
        "#,
    )?;
    let grows = || Ok(site.shell("dd if=/dev/zero of=work/large bs=1M count=32 conv=fsync").is_ok());
    wait_until("the larger quota applies", grows).await?;
    site.refused("fs subvolume snapshot create home work first", "already exists")?;
    wait_until("the snapshots are reported", || Ok(site.volume("/volumes/work")?["snapshots"] == 2)).await?;
    site.refused("fs subvolume rm home work", "has snapshots")?;
    site.ika("fs subvolume snapshot rm home work first")?;
    ensure!(site.json("fs subvolume snapshot ls home work")?[0]["name"] == "second");
    site.finish()?;
    mount.unmount()?;

    // Each command sees the effect of the one before it, although the monitors learn of it through beacons.
    for line in ["create home brief", "rm home brief", "create home brief", "snapshot create home brief only"] {
        site.ika(&format!("fs subvolume {line}"))?;
    }
    site.refused("fs subvolume rm home brief", "has snapshots")?;
    site.ika("fs subvolume snapshot rm home brief only")?;
    site.ika("fs subvolume rm home brief")?;

    site.ika("fs subvolume rm home work --yes-i-really-mean-it")?;
    wait_until("the subvolume is purged", || Ok(site.volume("/volumes/work")?.is_null())).await?;
    for pool in ["data", "meta"] {
        let left = site.ika(&format!("object -p cephfs.home.{pool} -N fs.2 ls"))?;
        ensure!(left.is_empty(), "{pool}: {left}");
    }

    // The MDS outlives the volumes that it served.
    site.ika("config set mon mon_allow_pool_delete true")?;
    site.ika("fs volume rm home --yes-i-really-mean-it")?;
    site.ika("fs volume create home")?;
    site.mount("home", "work")?.unmount()?;
    site.finish()
}
