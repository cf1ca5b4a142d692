//! Partitioned OSDs on loop devices. `deploy/test-install` covers what needs systemd, udev or dm-crypt.

use std::{
    fs::{self, File},
    os::unix::fs::{FileExt, symlink},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use client::{Cluster, Config};
use tempfile::TempDir;
use tests_daemons::{Processes, eventually, program, temporary_folder, test_in_own_network};

/// Returns the standard output.
fn run(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("run {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

fn refused(outcome: Result<String>, cause: &str) -> Result<()> {
    let error = outcome.err().with_context(|| format!("expected the refusal `{cause}`"))?;
    ensure!(format!("{error:#}").contains(cause), "expected `{cause}`: {error:#}");
    Ok(())
}

/// Three hosts on loopback addresses. Only h3 has OSDs, and the pool has one replica, so a lost OSD loses objects.
struct Rack {
    processes: Vec<Processes>,
    loop_devices: Vec<String>,
    directory: TempDir,
}

impl Rack {
    fn start() -> Result<Self> {
        let directory = temporary_folder()?;
        let processes = ["h1", "h2", "h3"].map(|host| Processes { folder: directory.path().join(host) }).into();
        let rack = Self { processes, loop_devices: Vec::new(), directory };
        rack.ika("init --data h1 --host h1 --listen 127.0.0.1 --role mon,mgr")?;
        rack.ika("config set global osd_pool_default_size 1")?;
        Ok(rack)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Attaches the sparse file `NAME.img` as a loop device, with the link `NAME`.
    fn add_disk(&mut self, name: &str, gibibytes: u64) -> Result<()> {
        File::create(self.path(&format!("{name}.img")))?.set_len(gibibytes << 30)?;
        self.attach(name)
    }

    fn attach(&mut self, name: &str) -> Result<()> {
        let image = self.path(&format!("{name}.img"));
        let device = run(Command::new("losetup").args(["--find", "--show", "--partscan"]).arg(image))?;
        self.loop_devices.push(device.clone());
        Ok(symlink(device, self.path(name))?)
    }

    fn first_mebibyte(&self, disk: &str) -> Result<Vec<u8>> {
        let mut bytes = vec![0; 1 << 20];
        File::open(self.path(disk))?.read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    }

    /// Runs a command. Programs in the directory `tools` replace the system's.
    fn ika(&self, line: &str) -> Result<String> {
        let mut command = Command::new(program()?);
        command.env("PATH", format!("{}:{}", self.path("tools").display(), std::env::var("PATH")?));
        run(command.args(line.split_whitespace()).current_dir(&self.directory).env("IKA_CONFIG", "h1/ika.toml"))
    }

    fn join(&self, host: u8, token_options: &str, options: &str) -> Result<String> {
        let token = self.ika(&format!("auth join-token {token_options}"))?;
        let identity = format!("--data h{host} --host h{host} --listen 127.0.0.{host}");
        self.ika(&format!("join --mon 127.0.0.1 --token {token} {identity} {options}"))
    }

    fn unmount(&self) -> Result<()> {
        let mounts = fs::read_to_string("/proc/mounts")?;
        let points = mounts.lines().rev().filter_map(|line| line.split(' ').nth(1));
        let mut own = points.filter(|point| Path::new(point).starts_with(&self.directory));
        own.try_for_each(|point| run(Command::new("umount").args(["--lazy", point])).map(drop))
    }

    async fn pool(&self) -> Result<client::Pool> {
        Ok(Cluster::connect(&Config::load(&self.path("h1/ika.toml"))?).await?.pool("test").await?)
    }

    async fn write_objects(&self) -> Result<()> {
        self.ika("osd pool create test 8")?;
        let pool = self.pool().await?;
        for (name, content) in objects() {
            pool.object(name).write_full(content).await?;
        }
        Ok(())
    }

    async fn check_objects(&self) -> Result<()> {
        let pool = self.pool().await?;
        for (name, content) in objects() {
            ensure!(pool.object(name).read_all().await? == content);
        }
        Ok(())
    }
}

/// Small objects go through the journal, and large ones directly to the data volume.
fn objects() -> impl Iterator<Item = (String, Vec<u8>)> {
    (1..=32u8).map(|number| (number.to_string(), vec![number; 2000 * usize::from(number)]))
}

impl Drop for Rack {
    fn drop(&mut self) {
        self.processes.clear();
        let detach = |device| run(Command::new("losetup").arg("--detach").arg(device)).map(drop);
        if let Err(error) = self.unmount().and(self.loop_devices.iter().try_for_each(detach)) {
            eprintln!("cannot release the loop devices: {error:#}");
        }
    }
}

fn test_with_loop_devices(name: &str, body: impl Future<Output = Result<()>>) -> Result<()> {
    if run(Command::new("losetup").arg("--find")).and(run(Command::new("sfdisk").arg("--version"))).is_err() {
        tests_kit::skip("partitioned OSDs need root, loop devices and sfdisk");
        return Ok(());
    }
    test_in_own_network(&format!("partitioned_osds::{name}"), 2, body)
}

#[test]
fn a_reinstalled_host_gets_its_osds_and_its_monitor_back() -> Result<()> {
    test_with_loop_devices("a_reinstalled_host_gets_its_osds_and_its_monitor_back", async {
        let mut rack = Rack::start()?;
        ["a", "b", "ssd"].iter().try_for_each(|name| rack.add_disk(name, 2))?;
        rack.join(2, "--monitor", "--role mon")?;
        rack.join(3, "--monitor", "--role mon --device a")?;
        rack.ika("join --data h3 --device b --db-device ssd")?;
        ensure!(rack.path("h3/osd.1/db/journal").exists() && !rack.path("h3/osd.0/db/journal").exists());
        rack.write_objects().await?;

        // A reboot, after which the disks have each other's names and a mount point holds a file.
        local::kill(&rack.path("h3")).await?;
        rack.unmount()?;
        for (from, to) in [("a", "swap"), ("ssd", "a"), ("swap", "ssd")] {
            fs::rename(rack.path(from), rack.path(to))?;
        }
        fs::write(rack.path("h3/osd.0/notes"), "")?;
        refused(rack.ika("join --data h3"), "invalid mount point")?;
        ensure!(fs::read_dir(rack.path("h3/osd.0"))?.count() == 1);
        fs::remove_file(rack.path("h3/osd.0/notes"))?;
        // The agent mounts and starts osd.0.
        rack.check_objects().await?;

        local::kill(&rack.path("h3")).await?;
        rack.unmount()?;
        fs::remove_dir_all(rack.path("h3"))?;
        let disks = "--device ssd --device b --db-device a";
        refused(rack.join(4, "", disks), "holds osd.0 of host h3")?;
        refused(rack.join(3, "--monitor", disks), "--rejoin h3")?;
        refused(rack.join(3, "--rejoin h3", disks), "needs --monitor")?;
        rack.join(3, "--monitor --rejoin h3", &format!("--role mon {disks}"))?;
        rack.check_objects().await?;
        ensure!(rack.ika("osd ls")?.split_whitespace().eq(["0", "1"]));
        eventually("mon.h3 is in the quorum", || rack.ika("mon ok-to-stop h2").map(drop)).await
    })
}

#[test]
fn disks_are_checked_set_up_after_an_interruption_and_replaced() -> Result<()> {
    test_with_loop_devices("disks_are_checked_set_up_after_an_interruption_and_replaced", async {
        let mut rack = Rack::start()?;
        for (name, gibibytes) in [("a", 2), ("b", 2), ("ssd", 3), ("ext4", 2), ("gpt", 3)] {
            rack.add_disk(name, gibibytes)?;
        }
        run(Command::new("mkfs.ext4").arg(rack.path("ext4")))?;
        fs::write(rack.path("table"), "label: gpt\nsize=1MiB\n")?;
        run(Command::new("sfdisk").arg(rack.path("gpt")).stdin(File::open(rack.path("table"))?))?;
        let contents = || ["a", "ssd", "ext4", "gpt"].iter().map(|disk| rack.first_mebibyte(disk)).collect();
        let before: Result<Vec<_>> = contents();
        for (options, cause) in [
            ("--device ext4", "is not empty"),
            ("--device gpt", "is not empty"),
            ("--device a --db-device ext4", "is not empty"),
            ("--device a --db-device gpt", "not the metadata of an OSD"),
            ("--device a --db-device a", "also given as --device"),
            ("--device a --db-size 1023M", "at least 1G"),
            ("--device a --db-size 1900M", "no room for data"),
            ("--device a --device b --db-device ssd --db-size 2G", "no room for a metadata partition"),
        ] {
            refused(rack.join(3, "", &format!("--role osd {options}")), cause)?;
        }
        ensure!(before? == contents()?);

        let options = "--role osd --device a --db-device ssd";
        for tool in ["mkfs.ext4", "mount"] {
            fs::create_dir(rack.path("tools"))?;
            symlink("/bin/false", rack.path("tools").join(tool))?;
            refused(rack.join(3, "", options), &format!("tools/{tool}"))?;
            fs::remove_dir_all(rack.path("tools"))?;
        }
        rack.join(3, "", options)?;
        rack.write_objects().await?;
        refused(rack.ika("join --data h3 --device a --encrypt"), "is not encrypted")?;

        let replace = |options: &str| rack.ika(&format!("disk replace --data h3 -k h1/client.admin.keyring {options}"));
        refused(replace("0"), "still holds osd.0")?;
        replace("0 --device b")?;
        ensure!(rack.path("h3/osd.1/db/journal").exists(), "the replacement has the same DB device");
        replace("1 --device a --db-device a")?;
        for disk in ["b", "ssd"] {
            ensure!(rack.first_mebibyte(disk)?.iter().all(|byte| *byte == 0), "{disk} can be reused");
        }
        rack.check_objects().await
    })
}

#[test]
fn a_disk_moves_to_another_host_with_its_data() -> Result<()> {
    test_with_loop_devices("a_disk_moves_to_another_host_with_its_data", async {
        let mut rack = Rack::start()?;
        rack.add_disk("a", 2)?;
        rack.join(2, "", "--role osd")?;
        rack.join(3, "", "--role osd --device a")?;
        rack.write_objects().await?;
        let adopt = "disk adopt 0 --data h2 --device a -k h1/client.admin.keyring";
        refused(rack.ika(adopt), "is up on host h3")?;
        let old_key = rack.ika("auth get-key osd.0")?;
        rack.ika("down --data h3 --only osd.0")?;
        rack.unmount()?;

        rack.ika(adopt)?;
        rack.ika(adopt)?;
        rack.check_objects().await?;
        let location: serde_json::Value = serde_json::from_str(&rack.ika("osd find 0 --format json")?)?;
        ensure!(location["crush_location"]["host"] == "h2", "{location}");
        ensure!(rack.ika("auth get-key osd.0")? != old_key);

        // The former host only forgets the OSD.
        rack.ika("disk retire 0 --data h3 -k h1/client.admin.keyring")?;
        ensure!(!rack.ika("disk ls --data h3")?.contains("osd.0"));
        rack.check_objects().await
    })
}

#[test]
fn an_outdated_clone_at_the_recorded_path_is_refused_while_the_disk_is_attached() -> Result<()> {
    test_with_loop_devices("an_outdated_clone_at_the_recorded_path_is_refused_while_the_disk_is_attached", async {
        let mut rack = Rack::start()?;
        rack.add_disk("a", 2)?;
        rack.join(3, "", "--role osd --device a")?;
        rack.ika("down --data h3")?;
        rack.unmount()?;
        run(Command::new("cp").args(["--sparse=always", "a.img", "clone.img"]).current_dir(&rack.directory))?;
        rack.ika("join --data h3")?;
        rack.write_objects().await?;
        rack.ika("down --data h3")?;
        rack.unmount()?;

        // The links of udev, in this test's mount namespace. A kernel without GPT support reports no partition names.
        fs::create_dir_all("/dev/disk")?;
        run(Command::new("mount").args(["-t", "tmpfs", "udev", "/dev/disk"]))?;
        fs::create_dir("/dev/disk/by-partuuid")?;
        let disk = rack.loop_devices[0].clone();
        for number in ["1", "2"] {
            let uuid = run(Command::new("sfdisk").args(["--part-uuid", &disk, number]))?.to_lowercase();
            symlink(format!("{disk}p{number}"), format!("/dev/disk/by-partuuid/{uuid}"))?;
        }
        rack.attach("clone")?;
        fs::rename(rack.path("clone"), rack.path("a"))?;
        refused(rack.ika("join --data h3"), &format!("and {disk} have its data partition"))?;

        fs::remove_file(rack.path("a"))?;
        run(Command::new("losetup").arg("--detach").arg(rack.loop_devices.remove(1)))?;
        rack.check_objects().await
    })
}

#[test]
fn osds_restart_while_the_system_disk_is_full() -> Result<()> {
    test_with_loop_devices("osds_restart_while_the_system_disk_is_full", async {
        let mut rack = Rack::start()?;
        rack.add_disk("a", 2)?;
        fs::create_dir(rack.path("h3"))?;
        run(Command::new("mount").args(["-t", "tmpfs", "-o", "size=4M", "system"]).arg(rack.path("h3")))?;
        rack.join(3, "", "--role osd --device a")?;
        rack.write_objects().await?;
        let stopped = rack.ika("down --data h3")?;
        ensure!(stopped.starts_with("stopped 2 daemons"), "the agent and the OSD: {stopped}");
        ensure!(fs::write(rack.path("h3/filler"), vec![0; 4 << 20]).is_err());
        rack.ika("join --data h3")?;
        rack.check_objects().await
    })
}

#[test]
fn osds_that_share_a_disk_never_hold_two_copies() -> Result<()> {
    test_with_loop_devices("osds_that_share_a_disk_never_hold_two_copies", async {
        let mut rack = Rack::start()?;
        [("a", 4), ("b", 2)].iter().try_for_each(|(name, gibibytes)| rack.add_disk(name, *gibibytes))?;
        let options = "--role osd --device a --osds-per-device";
        refused(rack.join(3, "", &format!("{options} 3")), "too small for 3 OSDs")?;
        refused(rack.join(3, "", &format!("{options} 0")), "expected 1 to 16")?;

        // The first attempt is interrupted after it has partitioned the disk.
        fs::create_dir(rack.path("tools"))?;
        symlink("/bin/false", rack.path("tools/mkfs.ext4"))?;
        refused(rack.join(3, "", &format!("{options} 2")), "tools/mkfs.ext4")?;
        fs::remove_dir_all(rack.path("tools"))?;
        rack.join(3, "", &format!("{options} 2"))?;
        let shared = rack.ika("osd shared-devices --format json")?;
        ensure!(shared.replace(char::is_whitespace, "") == r#"[{"host":"h3","osds":[0,1]}]"#, "{shared}");
        rack.write_objects().await?;
        refused(rack.ika("osd pool create wide 8 --size 2"), "two copies of an object on one device")?;

        rack.ika("join --data h3 --device a --osds-per-device 2")?;
        refused(rack.ika("join --data h3 --device a --osds-per-device 4"), "already has 2 OSDs")?;
        rack.ika("join --data h3 --device b")?;
        refused(rack.ika("join --data h3 --device b --osds-per-device 2"), "already has one OSD")?;
        let retire = |osd: u32| rack.ika(&format!("disk retire {osd} --data h3 -k h1/client.admin.keyring"));
        retire(0)?;
        refused(rack.ika("join --data h3 --device a --osds-per-device 2"), "already has one OSD")?;
        local::kill(&rack.path("h3")).await?;
        rack.unmount()?;
        rack.ika("join --data h3")?;
        rack.check_objects().await?;
        retire(1)?;
        ensure!(rack.first_mebibyte("a")?.iter().all(|byte| *byte == 0), "the disk can be reused");
        rack.check_objects().await
    })
}
