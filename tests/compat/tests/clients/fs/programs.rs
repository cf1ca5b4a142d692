//! POSIX semantics, and real programs, on one and on two mounts.

use std::{net::SocketAddr, os::unix::fs::symlink};

use anyhow::{Result, ensure};
use tests_compat::{Guest, Tools, run};

use super::fixture::{Process, Site, can_mount, python, start_cluster, start_unreplicated, wait_until};
use crate::libraries::source;

/// Runs classes of `fs_posix.py` on two mounts.
async fn check_posix(classes: &[&str], option: &str) -> Result<()> {
    if !can_mount() {
        return Ok(());
    }
    let cluster = start_unreplicated().await?;
    let (site, _mds) = Site::new(&cluster)?;
    let first = site.mount(&format!("home -o suid,dev,{option}"), "first")?;
    let second = site.mount(&format!("home -o {option}"), "second")?;
    run(python("fs_posix.py").args(classes).env("FIRST", first.path()).env("SECOND", second.path()))?;
    first.unmount()?;
    second.unmount()?;
    site.finish()
}

#[tokio::test]
async fn one_mount_follows_posix() -> Result<()> {
    check_posix(&["OneMount"], "wsync").await
}

#[tokio::test]
async fn file_handles_outlast_their_mount_and_stay_inside_it() -> Result<()> {
    if !can_mount() {
        return Ok(());
    }
    let cluster = start_unreplicated().await?;
    let (site, _mds) = Site::new(&cluster)?;
    let mut command = python("fs_handles.py");
    command.env("IKA", cluster.program()).env("IKA_CONFIG", cluster.path().join("ika.toml"));
    run(command.current_dir(cluster.scratch()))?;
    site.finish()
}

#[tokio::test]
async fn two_mounts_behave_like_two_processes() -> Result<()> {
    check_posix(&["TwoMounts"], "wsync").await
}

#[tokio::test]
async fn mounts_that_defer_metadata_follow_posix() -> Result<()> {
    let second = if crate::is_long() { "TwoMounts" } else { "TwoMounts.test_warm_caches_show_each_change_at_once" };
    check_posix(&["OneMount", second], "nowsync").await
}

#[tokio::test]
async fn mounts_with_nocache_never_use_the_page_cache_for_a_read() -> Result<()> {
    let classes = ["NoCache", "OneMount.test_permissions", "TwoMounts.test_open_files_see_each_write"];
    check_posix(&classes, "nocache").await
}

#[tokio::test]
#[ignore = "boots an emulated machine"]
async fn shared_mappings_work_or_are_refused_on_the_kernel_of_debian_12() -> Result<()> {
    let Some(guest) = Guest::find_with_old_kernel(&Tools::new()?) else { return Ok(()) };
    let cluster = start_unreplicated().await?;
    let (site, _mds) = Site::new(&cluster)?;
    wait_until("the MDS is active", || Ok(site.volume("/")?["state"] == "active")).await?;
    let mds: SocketAddr = serde_json::from_value(site.json("fs status home")?["mdsmap"][0]["addr"].take())?;
    let map = cluster.connect().await?.map();
    let addresses = map.monitor_addresses().chain(map.osds.values().filter_map(|osd| osd.address));
    let ports: Vec<_> = addresses.chain([mds]).map(|address| address.port()).collect();
    let script = format!(
        r#"
        [[ $(uname -r) == 6.1.* ]]
        modprobe fuse
        export IKA_CONFIG={config:?} FIRST=/run/first SECOND=/run/second
        for point in $FIRST $SECOND; do mkdir $point; {program:?} mount home $point -o log=$point.log; done
        python3 -B {tests:?} -k bypass_the_page_cache -k mapped -k dirty_pages
        umount $FIRST $SECOND
        "#,
        config = cluster.path().join("ika.toml"),
        program = cluster.program(),
        tests = source("python/fs_posix.py"),
    );
    guest.run(cluster.scratch(), &ports, &script).map(drop)
}

#[tokio::test]
async fn mv_into_a_full_pool_keeps_its_source_although_metadata_is_deferred() -> Result<()> {
    if !can_mount() {
        return Ok(());
    }
    let cluster = start_cluster().await?;
    let (site, _mds) = Site::new(&cluster)?;
    let _mounts = (site.mount("home", "other")?, site.mount("home -o nowsync", "mnt")?);
    // Only this type receives `syncfs`. `mount -a` repeats the command, which must not add a second mount.
    site.shell(
        r#"
        test -e /dev/loop-control || exit 0
        $IKA mount home mnt -o nowsync
        test "$(findmnt -no FSTYPE mnt)" = fuseblk.ika
        "#,
    )?;
    site.shell("head -c 2M /dev/zero >other/filler; $IKA osd pool set-quota cephfs.home.data max_bytes 1M")?;
    wait_until("the pool is full", || Ok(site.shell("echo x >other/probe; sync other/probe").is_err())).await?;
    site.shell("echo thesis >source; if mv source mnt/; then exit 1; fi; test $(cat source) = thesis").map(drop)
}

#[tokio::test]
async fn copies_into_a_volume_with_nowsync_need_few_requests() -> Result<()> {
    if !can_mount() {
        return Ok(());
    }
    let cluster = start_unreplicated().await?;
    let (site, _mds) = Site::new(&cluster)?;
    site.ika("fs set home nowsync true")?;
    let mount = site.mount("home -o log=mount.log", "mnt")?;
    if site.shell("cat mount.log")?.contains("does not use its volume's setting") {
        tests_kit::skip("this test needs a loop device, and a kernel that passes `syncfs` on");
        return Ok(());
    }
    // The files are empty, because a slow pool makes each `close` of data wait. A slow copy adds ten batches a second.
    let copy = "mkdir tree; touch tree/{1..399}; SECONDS=0; cp -a tree mnt; sync -f mnt; echo $SECONDS";
    let most = 80 + 10 * site.shell(copy)?.trim().parse::<u64>()?;
    wait_until("the MDS reports the files", || Ok(site.volume("/")?["inodes"] == 401)).await?;
    let requests = site.volume("/")?["requests"].as_u64();
    ensure!(requests.is_some_and(|requests| requests < most), "`cp -a` of 400 entries took {requests:?} requests");
    // The thread `fuse` reads each request with one call. No write needs a request for the file's capabilities.
    site.shell(&format!(
        r#"
        thread=$(dirname "$(grep -lx fuse /proc/{}/task/*/comm)")
        requests() {{ sed -n 's/syscr: //p' "$thread/io"; }}
        before=$(requests)
        dd if=/dev/zero of=mnt/blocks bs=4k count=400
        test $(($(requests) - before)) -lt 600
        "#,
        mount.process.0.id()
    ))?;
    mount.unmount()
}

/// With `HANDLE_KILLPRIV_V2`, the kernel leaves the set-id bits to the mount.
#[tokio::test]
async fn a_change_by_an_ordinary_user_removes_privileges() -> Result<()> {
    if !can_mount() {
        return Ok(());
    }
    let cluster = start_unreplicated().await?;
    let (site, _mds) = Site::new(&cluster)?;
    let _mount = site.mount("home", "mnt")?;
    site.shell(
        r#"
        test "$(id -u)" = 0 || exit 0
        cd mnt
        check() {
            echo text >f; echo more >>f; chmod "$1" f
            setpriv --reuid "$2" --regid "$2" --clear-groups sh -ec "$3"
            test "$(stat -c %a f)" = "$4"
        }
        for change in 'echo x 1<>f' 'echo x >>f' ': >f' 'truncate -s 1 f' 'fallocate -l 9000 f'; do
            check 6777 65534 "$change" 777
            check 6777 0 "$change" 6777
            check 2666 65534 "$change" 666
            chmod 2666 f; setpriv --reuid 65534 --regid 65534 --groups 0 sh -ec "$change"
            test "$(stat -c %a f)" = 2666
        done
        check 6777 0 'chown 7 f' 777
        check 6766 0 'chgrp 7 f' 2766
        "#,
    )
    .map(drop)
}

#[tokio::test]
async fn chattr_protects_a_file_also_in_a_restored_backup() -> Result<()> {
    if !can_mount() {
        return Ok(());
    }
    let cluster = start_unreplicated().await?;
    let (site, _mds) = Site::new(&cluster)?;
    let _mounts = [site.mount("home", "mnt")?, site.mount("home -o nowsync", "fast")?];
    site.shell(
        r#"
        test "$(id -u)" = 0 || exit 0
        refused() { if "$@" 2>error; then exit 1; fi; grep -q "not permitted" error; }
        for m in mnt fast; do
            d=$m/of-$m; mkdir $d; echo kept >$d/fixed; ln $d/fixed $d/link; echo one >$d/log
            chattr +i $d/fixed; chattr +a $d/log $d
            lsattr $d/fixed | grep -q -- '^----i-'; lsattr -d $d | grep -q -- '^-----a-'
            echo two >>$d/log; touch $d/new
            refused rm -f $d/new; refused chmod 600 $d/fixed; refused truncate -s 0 $d/log
            refused sh -c "echo lost >$d/fixed"; refused sh -c "echo lost >>$d/fixed"; refused sh -c "echo lost 1<>$d/log"
            if chattr +C $d/new; then exit 1; fi
            cp -a $d/fixed $m/copy; rm $m/copy
        done
        echo a long passphrase >passphrase; $IKA remote add copies "$PWD/copies" --passphrase-file passphrase
        sync fast; $IKA backup create copies volume:home
        $IKA backup restore copies volume:home --to volume:home/restored+copy
        $IKA fs subvolume snapshot create home copy first --group_name restored
        d=mnt$($IKA fs subvolume getpath home copy restored)/of-fast
        test -e $d/.snap/first/log
        test "$(cat $d/link $d/log | xargs)" = "kept one two"
        refused rm -f $d/new; refused chmod 600 $d/link
        chattr -ia $d $d/*; rm -r $d
        "#,
    )
    .map(drop)
}

#[tokio::test]
async fn a_mount_inherits_nowsync_from_its_volume_only_if_syncfs_reaches_it() -> Result<()> {
    if !can_mount() {
        return Ok(());
    }
    let cluster = start_unreplicated().await?;
    let (site, _mds) = Site::new(&cluster)?;
    site.refused("fs set home nowsync often", "expected true or false")?;
    site.ika("fs subvolume create home fast --nowsync")?;
    site.ika("fs subvolume create home slow --nowsync")?;
    site.ika("fs subvolume set home slow nowsync false")?;
    let _mounts = [
        site.mount("home:/volumes/slow", "slow")?,
        site.mount("home:/volumes/fast -o wsync", "refusing")?,
        site.mount("home:/volumes/fast", "fast")?,
    ];
    site.shell(
        r#"
        $IKA fs subvolume info home fast -f json | grep '"nowsync": *true'
        $IKA fs get home -f json | grep '"nowsync": *false'
        test "$(findmnt -no FSTYPE slow) $(findmnt -no FSTYPE refusing)" = 'fuse.ika fuse.ika'
        test ! -e /dev/loop-control || test "$(findmnt -no FSTYPE fast)" = fuseblk.ika
        # With this `sync`, no request arrives, as on an older kernel.
        mkdir bin old; ln -s /bin/true bin/sync
        PATH=$PWD/bin:$PATH $IKA mount home:/volumes/fast old 2>warning
        umount old
        grep 'warning: the mount does not use its volume.s setting `nowsync`' warning
        "#,
    )
    .map(drop)
}

/// Random reads, writes, mapped accesses, truncations and holes through both mounts, compared with a model.
async fn check_model(commands: &[&str], source: &str) -> Result<()> {
    if !can_mount() {
        return Ok(());
    }
    let cluster = start_cluster().await?;
    let (site, _mds) = Site::new(&cluster)?;
    commands.iter().try_for_each(|line| site.ika(line).map(drop))?;
    let (first, second) = (site.mount(source, "first")?, site.mount(source, "second")?);
    let operations = if crate::is_long() { "20000" } else { "400" };
    run(python("fs_model.py").arg(operations).arg(first.path()).arg(second.path()))?;
    first.unmount()?;
    second.unmount()?;
    site.finish()
}

#[tokio::test]
async fn file_contents_agree_with_a_model() -> Result<()> {
    check_model(&[], "home").await
}

#[tokio::test]
async fn file_contents_on_an_erasure_coded_pool_agree_with_a_model() -> Result<()> {
    let commands = [
        "osd erasure-code-profile set small k=2 m=1",
        "osd pool create coded 4 4 erasure small",
        "fs add_data_pool home coded",
        "fs subvolume create home coded --pool_layout coded",
    ];
    check_model(&commands, "home:/volumes/coded").await
}

#[tokio::test]
async fn git_tar_a_compiler_and_sqlite_work() -> Result<()> {
    if !can_mount() {
        return Ok(());
    }
    let cluster = start_unreplicated().await?;
    let (site, _mds) = Site::new(&cluster)?;
    let mount = site.mount("home", "mnt")?;
    site.shell(
        r#"
        readahead=/sys/class/bdi/$(mountpoint -d mnt)/read_ahead_kb
        test ! -w "$readahead" || test "$(cat "$readahead")" = 2048
        export GIT_CONFIG_GLOBAL=/dev/null GIT_CONFIG_SYSTEM=/dev/null
        git init -q origin
        echo 'int main(void) { return 7; }' >origin/main.c
        ln -s main.c origin/link
        for round in 1 2 3; do
            mkdir origin/d$round
            for file in $(seq 10); do seq $((round * file * 50)) >origin/d$round/f$file; done
            git -C origin add .
            git -C origin -c user.name=test -c user.email=test@example.com commit -qm "round $round"
        done
        git clone -q --no-local origin mnt/clone
        git -C mnt/clone checkout -q HEAD~2
        git -C mnt/clone checkout -q -
        git -C mnt/clone gc -q --prune=now
        mkdir mnt/tree
        tar -C origin --exclude=.git -cf tree.tar .
        tar -C mnt/tree -xf tree.tar
        cc mnt/tree/main.c -o mnt/tree/program
        "#,
    )?;
    run(python("fs_sqlite.py").arg(mount.path().join("database")))?;
    mount.unmount()?;
    let mount = site.mount("home", "mnt")?;
    site.shell(
        r#"
        git -C mnt/clone fsck --strict --full
        test -z "$(git -C mnt/clone status --porcelain)"
        tar -C mnt/tree -df tree.tar
        status=0; mnt/tree/program || status=$?
        test $status = 7
        rm -r mnt/*
        test -z "$(ls -A mnt)"
        "#,
    )?;
    mount.unmount()?;
    site.finish()
}

#[tokio::test]
async fn the_command_returns_once_mounted_and_serves_as_a_mount_helper() -> Result<()> {
    if !can_mount() {
        return Ok(());
    }
    let cluster = start_unreplicated().await?;
    let (site, mut mds) = Site::new(&cluster)?;
    let point = site.mount_point("mnt")?;
    site.refused("mount other mnt", "file system `other` does not exist")?;
    site.refused("mount home:/volumes/none mnt", "`none` does not exist")?;
    site.refused("mount home missing", "cannot mount on missing")?;
    site.refused("mount home mnt -o rubbish", "unknown mount option `rubbish`")?;
    site.refused("mount home mnt -o sync,nowsync", "conflict")?;
    site.ika("mount home mnt")?;
    site.shell("test $(findmnt -no FSTYPE mnt) = fuse.ika; echo kept >mnt/file")?;
    site.shell(r#"python3 -c 'import os; assert os.getxattr("mnt", "ceph.dir.rbytes") == b"5"'"#)?;
    site.refused("mount home . -o remount,ro", "no file system of ika is mounted there")?;
    let mut above = Process::serving(&mut site.command("mount --foreground home mnt"))?;
    site.shell("umount mnt")?;
    ensure!(above.0.wait()?.success());
    ensure!(point.is_mounted(), "the end of one mount leaves the one beneath it");
    site.shell("umount mnt")?;

    // The two ways in which mount(8) calls the program for a line of fstab.
    symlink(cluster.program(), cluster.scratch().join("mount.fuse.ika"))?;
    for program in ["./mount.fuse.ika", "$IKA"] {
        site.shell(&format!(
            r#"env -u IKA_CONFIG {program} home "$PWD/mnt" -o "ro,noexec,_netdev,config=$IKA_CONFIG"
            test "$(cat mnt/file)" = kept
            test -z "$(touch mnt/file && echo written)"
            umount mnt"#
        ))?;
    }
    // mount(8) looks for its helper only in /sbin.
    site.shell(
        r#"
        mkdir sbin; ln -s "$IKA" sbin/mount.fuse.ika
        echo "home $PWD/mnt fuse.ika config=$IKA_CONFIG,_netdev,nofail,x-systemd.automount 0 0" >fstab
        env -u IKA_CONFIG unshare -m sh -exc '
            mount -t overlay -o "lowerdir=sbin:$(realpath /sbin)" helpers /sbin
            mount --fstab fstab --all
            trap "umount mnt" EXIT
            test "$(cat mnt/file)" = kept
            mount -o remount,ro mnt
            test -z "$(touch mnt/file && echo written)"
            mount -o remount,rw mnt
            touch mnt/file
            umount mnt
            mount --fstab fstab -o ro mnt
            mount -o remount,rw mnt 2>&1 | grep "it was mounted read-only"
            findmnt -no OPTIONS mnt | grep ^ro,'
        "#,
    )?;
    wait_until("the background processes have left", || Ok(site.json("fs client ls home")? == serde_json::json!([])))
        .await?;

    // A signal ends the wait for a lock although the mount cannot see the caller.
    let mut unshare = std::process::Command::new("unshare");
    unshare.args(["--pid", "--fork", "--kill-child"]).arg(cluster.program()).args(["mount", "--foreground", "home"]);
    let mut contained = Process::serving(unshare.arg(&point.0).env("IKA_CONFIG", cluster.path().join("ika.toml")))?;
    site.shell("flock mnt/file sh -c 'flock -w 0.2 -E 7 mnt/file true; test $? = 7'; umount mnt")?;
    ensure!(contained.0.wait()?.success());

    let mut mount = site.mount("home", "mnt")?;
    mount.process.stop()?;
    ensure!(!point.is_mounted(), "SIGTERM unmounts");
    site.finish()?;

    let mount = site.mount("home", "mnt")?;
    site.shell("cat mnt/file; ls -l mnt")?;
    mds.stop()?;
    // Without an MDS, a warm listing is served, and a program that waits can be killed.
    site.shell("timeout 60 ls -l mnt; timeout --foreground -s KILL 0.5 mkdir mnt/directory || test $? = 137")?;
    drop(mount);
    site.refused("mount home mnt --timeout 2s", "no metadata server has replied")
}
