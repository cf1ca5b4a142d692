//! A server on real file systems: the tutorial's steps on one host, and then it is filled, emptied and filled again.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use tests_daemons::{Processes, program, temporary_folder};

use crate::server::{MIB, Running, S3, eventually, ika, in_own_network, run, server, wait_for_replicas, with_server};

const OBJECT_BYTES: u64 = 8 * MIB;
/// Shell functions that mount a new file system: `disk KIND NAME MIB`. A loop device with a deleted file counts as a disk.
const FUNCTIONS: &str = r#"
    disk() { mkdir $2; truncate -s $3M image; mkfs.$1 -q image; mount -o loop,discard image $2; rm image; }
    overlay() { disk ext4 $1.disk $2; mkdir $1 $1.disk/l $1.disk/u $1.disk/w
        mount -t overlay overlay -o "lowerdir=$PWD/$1.disk/l,upperdir=$PWD/$1.disk/u,workdir=$PWD/$1.disk/w" $1; }
    merged() { disk ext4 $1.disk $2; mkdir $1; mergerfs -o minfreespace=1M,use_ino "$PWD/$1.disk" $1; }
"#;

/// A directory whose subdirectories are unmounted at the end.
struct Machine(TempDir);

impl Machine {
    fn shell(&self, script: &str) -> Result<()> {
        run(&format!("set -e; cd '{}'; {FUNCTIONS} {script}", self.0.path().display()))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if let Err(error) = self.shell("for each in *; do ! mountpoint -q $each || umount --lazy $each; done") {
            eprintln!("{error:#}");
        }
    }
}

async fn wait_for_health(data: &Path) -> Result<()> {
    eventually("the server is healthy, with current statistics", || {
        let status = ika(data, "status")?;
        ensure!(status["health"]["status"] == "HEALTH_OK", "{}", status["health"]);
        ensure!(status["protection"]["levels"]["disk"]["verdict"] != "unknown");
        Ok(())
    })
    .await
}

fn promised_bytes(data: &Path) -> Result<u64> {
    let usage = ika(data, "df")?;
    let pool = usage["pools"].as_array().into_iter().flatten().find(|pool| pool["name"] == ".s3.data");
    pool.and_then(|pool| pool["stats"]["max_avail"].as_u64()).context("`df` lacks the data pool")
}

/// Returns the first reply other than SlowDown. S3 clients repeat a request after that refusal, and after no other.
async fn past_slow_down<T>(request: impl Fn() -> Result<T>) -> Result<Result<T>> {
    let attempt = || match request() {
        Err(error) if error.to_string().contains("SlowDown") => Err(error),
        outcome => Ok(outcome),
    };
    eventually("the full server stops asking for patience", attempt).await
}

/// Uploads until the server is full, and compares that with `ika df`. Returns the objects.
async fn fill(data: &Path, s3: &S3) -> Result<Vec<String>> {
    let (promised, mut names) = (promised_bytes(data)?, Vec::new());
    let refusal = loop {
        let name = format!("fill{:04}", names.len());
        match past_slow_down(|| s3.put(&name, OBJECT_BYTES)).await? {
            Ok(()) => names.push(name),
            Err(refusal) => break refusal,
        }
    };
    ensure!(refusal.to_string().contains("507"), "{refusal:#}");
    let written = names.len() as u64 * OBJECT_BYTES;
    println!("`ika df` promised {} MiB, and {} MiB were written", promised / MIB, written / MIB);
    ensure!(promised > 0 && written >= promised / 10 * 9, "{written} of {promised} promised bytes were written");
    Ok(names)
}

/// Step 5 of the tutorial needs three disks. `snapshot` runs before each filling, and `release` after the deletions.
fn check(test: &str, mounts: &str, names: &[&str], [snapshot, release]: [&str; 2]) -> Result<()> {
    if run("test -w /dev/loop-control && which mkfs.ext4 && which mkfs.xfs && which mkfs.btrfs && which mergerfs")
        .is_err()
    {
        tests_kit::skip("needs root, loop devices, e2fsprogs, xfsprogs, btrfs-progs and mergerfs");
        return Ok(());
    }
    in_own_network(&format!("directories::file_systems::{test}"), async {
        let (machine, s3) = (Machine(temporary_folder()?), S3::local());
        machine.shell(&format!("{mounts}; echo 'a passphrase of a test' >passphrase"))?;
        let paths: Vec<PathBuf> = names.iter().map(|name| machine.path(name).join("ika")).collect();
        let paths: Vec<&Path> = paths.iter().map(PathBuf::as_path).collect();
        let (data, replicas) = (paths[0], paths.len().min(3) as u64);
        let _processes = Processes { folder: data.to_owned() };
        let [backups, passphrase] = ["backups", "passphrase"].map(|name| machine.path(name).display().to_string());

        let running = Running::start(server(&[data])?.args(["--bucket", "bucket"])).await?;
        s3.put("squid", 5 * MIB)?;
        ika(data, &format!("remote add safe {backups} --passphrase-file {passphrase}"))?;
        ika(data, "backup create safe all")?;
        running.stop()?;
        let mut running = Running::start(&mut server(&paths)?).await?;
        wait_for_replicas(data, replicas).await?;
        if replicas == 3 {
            running.stop()?;
            fs::remove_dir_all(data)?;
            running = Running::start(server(&paths)?.arg("--accept-loss")).await?;
            wait_for_replicas(data, replicas).await?;
        }
        s3.check("squid", 5 * MIB)?;
        running.stop()?;
        paths.iter().try_for_each(fs::remove_dir_all)?;
        machine.shell("for each in */; do sync -f $each; done")?;
        let running =
            Running::start(server(&paths)?.args(["--restore", &backups, "--passphrase-file", &passphrase])).await?;
        ensure!(paths[1..].iter().all(|path| path.join("backups/restore-finished").exists()));
        ika(data, "backup resume")?;

        wait_for_health(data).await?;
        let at_first = promised_bytes(data)?;
        for _ in 0..2 {
            machine.shell(snapshot)?;
            let names = fill(data, &s3).await?;
            names.iter().rev().step_by(8).try_for_each(|name| s3.check(name, OBJECT_BYTES))?;
            for name in &names {
                past_slow_down(|| s3.request(&["-X", "DELETE"], &format!("bucket/{name}"))).await??;
            }
            machine.shell(release)?;
            eventually("the space has returned", || {
                ika(data, "s3 gc")?;
                let promised = promised_bytes(data)?;
                ensure!(promised >= at_first / 4 * 3, "{promised} of {at_first} bytes");
                s3.put("probe", MIB)
            })
            .await?;
            wait_for_health(data).await?;
        }
        s3.check("squid", 5 * MIB)?;
        running.stop()
    })
}

const THREE: [&str; 3] = ["a", "b", "c"];
const NO_SNAPSHOTS: [&str; 2] = ["true"; 2];

#[test]
#[ignore = "takes minutes: ./dev test --long"]
fn unequal_disks_with_ext4() -> Result<()> {
    let mounts = "disk ext4 a 1550; disk ext4 b 1650; disk ext4 c 1900; disk ext4 d 2600";
    check("unequal_disks_with_ext4", mounts, &["a", "b", "c", "d"], NO_SNAPSHOTS)
}

#[test]
#[ignore = "takes minutes: ./dev test --long"]
fn mergerfs_overlayfs_and_xfs() -> Result<()> {
    // The three have about the same free space, and each gets all data.
    check("mergerfs_overlayfs_and_xfs", "merged a 1550; overlay b 1550; disk xfs c 1520", &THREE, NO_SNAPSHOTS)
}

#[test]
#[ignore = "takes minutes: ./dev test --long"]
fn btrfs_subvolumes_with_snapshots() -> Result<()> {
    let mounts = "disk btrfs a 3400; btrfs -q subvolume create a/1; btrfs -q subvolume create a/2";
    let snapshots = ["btrfs -q subvolume snapshot -r a/1 a/old", "btrfs -q subvolume delete -c a/old"];
    check("btrfs_subvolumes_with_snapshots", mounts, &["a/1", "a/2"], snapshots)
}

#[test]
fn a_store_grows_beyond_the_largest_file() -> Result<()> {
    in_own_network("directories::file_systems::a_store_grows_beyond_the_largest_file", async {
        let (directory, s3) = (temporary_folder()?, S3::local());
        let data = directory.path().join("data");
        let _processes = Processes { folder: data.clone() };
        // With the signal ignored, the limit of 200 MiB has the effect of a file system's. The journal takes 128 MiB.
        let mut limited = Command::new("bash");
        limited.args(["-c", r#"trap '' XFSZ; ulimit -f 204800; exec "$0" "$@""#]).arg(program()?);
        let running = Running::start(with_server(limited, &[&data]).args(["--bucket", "bucket"])).await?;
        let names: Vec<String> = (0..12).map(|number| format!("fill{number:04}")).collect();
        for name in &names {
            eventually("the object is stored", || s3.put(name, OBJECT_BYTES)).await?;
        }
        run(&format!("ls '{}'/osd.0/block.[0-9]*", data.display()))?;
        drop(running);
        local::kill(&data).await?;
        let running = Running::start(&mut server(&[&data])?).await?;
        names.iter().try_for_each(|name| s3.check(name, OBJECT_BYTES))?;
        running.stop()
    })
}
