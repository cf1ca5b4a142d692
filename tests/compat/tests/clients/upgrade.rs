//! A cluster of release 3, 4, 5 or 6 is upgraded daemon by daemon, while its own commands, mounts and C libraries write.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    thread,
};

use anyhow::{Context, Result, ensure};
use tests_compat::{Tool, Tools};
use tests_daemons::{Processes, program, released_program, temporary_folder};

use crate::{
    fs::fixture::{MountPoint, Process, can_mount, wait_until},
    libraries::{self, output, source},
};

/// S3 clients retry, because the upgrade restarts the only gateway.
const PRELUDE: &str = r#"
s3() {
    . ./s3.env
    curl -fsS --retry 60 --retry-delay 1 --retry-all-errors --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 \
        -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' \
        "${@:2}" "$AWS_ENDPOINT_URL/$1"
}
range="driver=raw,offset=$((${N:-0} << 20)),size=65536,file.driver=nbd,file.path=nbd.sock,file.export=demo/disk"
"#;

/// Each service with a script that stores the file `$F` as item `$N`, and one that reads the item into `$F.read`.
const WORKLOADS: [(&str, &str, &str); 5] = [
    ("replicated", "$IKA object -p demo put o$N $F", "$IKA object -p demo get o$N - >$F.read"),
    ("erasure", "$IKA object -p ec put o$N $F", "$IKA object -p ec get o$N - >$F.read"),
    ("s3", "s3 bucket/k$N -T $F", "s3 bucket/k$N -o $F.read"),
    (
        "image",
        "qemu-img convert -n -t writeback -f raw $F --target-image-opts $range",
        "qemu-img convert --image-opts $range $F.read",
    ),
    ("file", "dd if=$F of=mount/f$N bs=64K conv=fsync", "cp mount/f$N $F.read"),
];

/// The C libraries, as `c/load.c` names them.
const LIBRARIES: [&str; 3] = ["rados", "rbd", "cephfs"];

/// The first release that backs up every kind of source.
const RELEASE_5: &str = "2c9d0cad";
const RELEASE_6: &str = "9a9e7493";

struct Client<'a> {
    program: PathBuf,
    libraries: PathBuf,
    directory: &'a Path,
}

impl Client<'_> {
    fn shell(&self, script: &str) -> Command {
        let mut command = Command::new("bash");
        command.arg("-euc").arg(format!("{PRELUDE}{script}")).current_dir(self.directory);
        command.env("IKA", &self.program).env("IKA_CONFIG", self.directory.join("cluster/ika.toml"));
        command.env("LIB", &self.libraries);
        command
    }

    fn run(&self, script: &str) -> Result<String> {
        output(&mut self.shell(script))
    }

    /// Runs a function of `upgrade_history.sh`.
    fn run_history(&self, function: &str, released: &Path) -> Result<String> {
        let mut command = self.shell(&format!(r#". "$HISTORY"; set -xo pipefail; {function}"#));
        output(command.env("HISTORY", source("tests/clients/upgrade_history.sh")).env("RELEASED", released))
    }

    fn verify(&self, service: &str, number: u32, script: &str) -> Result<String> {
        let mut command = self.shell(&format!("{script}; cmp $F $F.read; rm $F.read"));
        output(command.env("N", number.to_string()).env("F", format!("{service}-{number}")))
    }

    /// Starts an NBD server and a mount, which the upgrade does not restart.
    fn attach(&self) -> Result<[Process; 2]> {
        let start = |line: &str| Process::serving(&mut self.shell(&format!("exec $IKA {line}")));
        Ok([start("nbd run --socket nbd.sock")?, start("mount --foreground home mount")?])
    }

    /// Starts `c/load.c` on each C library. It verifies all acknowledged blocks when it starts and when it is stopped.
    fn start_library_clients(&self) -> Result<Vec<Process>> {
        let own = self.libraries.join("librados.so.2").canonicalize()?.display().to_string();
        let start = |library| {
            let script = format!(r#"$IKA compat env --lib-dir "$LIB" >c.env; . ./c.env; exec ./load {library}"#);
            let process = Process::serving(&mut self.shell(&script))?;
            let mappings = fs::read_to_string(format!("/proc/{}/maps", process.0.id()))?;
            ensure!(mappings.contains(&own), "the client of lib{library} has not loaded {own}");
            Ok(process)
        };
        LIBRARIES.into_iter().map(start).collect()
    }

    /// The number of acknowledged writes of each workload and each C library.
    fn progress(&self, counts: &[AtomicU32]) -> Result<Vec<u64>> {
        let blocks = |library| Ok(fs::metadata(self.directory.join(format!("{library}.acknowledged")))?.len());
        counts.iter().map(|count| Ok(count.load(Relaxed).into())).chain(LIBRARIES.map(blocks)).collect()
    }

    fn write_until(
        &self,
        is_done: &AtomicBool,
        (service, write, read): (&str, &str, &str),
        count: &AtomicU32,
    ) -> Result<()> {
        while !is_done.load(Relaxed) {
            let script = format!("head -c 64K /dev/urandom >$F; {write}; sleep 0.5; {read}");
            self.verify(service, count.load(Relaxed), &script).inspect_err(|_| is_done.store(true, Relaxed))?;
            count.fetch_add(1, Relaxed);
        }
        Ok(())
    }
}

/// Every workload must progress before the upgrade and after each of its steps.
async fn upgrade(
    new: &Client<'_>,
    counts: &[AtomicU32],
    library_clients: &mut [Process],
    has_failed: &AtomicBool,
) -> Result<()> {
    // Marking an OSD out moves the old data with the new formats.
    for step in ["status", "upgrade start --timeout 900 --data cluster", "osd require-osd-release 7", "osd out 0"] {
        new.run(&format!("$IKA {step}"))?;
        let before = new.progress(counts)?;
        wait_until(&format!("all workloads have progressed after `{step}`"), || {
            ensure!(!has_failed.load(Relaxed), "a workload failed after `{step}`");
            for (library, process) in LIBRARIES.iter().zip(library_clients.iter_mut()) {
                ensure!(process.0.try_wait()?.is_none(), "the client of lib{library} failed after `{step}`");
            }
            Ok(new.progress(counts)?.into_iter().zip(&before).all(|(count, before)| count > before + 2))
        })
        .await?;
    }
    Ok(())
}

#[test]
#[ignore = "builds release 3, unless IKA_THIRD_RELEASE names its program: ./dev test --long"]
fn release_3_is_upgraded_under_the_load_of_its_clients() -> Result<()> {
    upgrade_under_load("f6ee2f9c", "IKA_THIRD_RELEASE")
}

#[test]
#[ignore = "builds release 4, unless IKA_FOURTH_RELEASE names its program: ./dev test --long"]
fn release_4_is_upgraded_under_the_load_of_its_clients() -> Result<()> {
    upgrade_under_load("60413d40", "IKA_FOURTH_RELEASE")
}

#[test]
#[ignore = "builds release 5, unless IKA_FIFTH_RELEASE names its program: ./dev test --long"]
fn release_5_is_upgraded_under_the_load_of_its_clients() -> Result<()> {
    upgrade_under_load(RELEASE_5, "IKA_FIFTH_RELEASE")
}

#[test]
#[ignore = "builds release 6, unless IKA_SIXTH_RELEASE names its program: ./dev test --long"]
fn release_6_is_upgraded_under_the_load_of_its_clients() -> Result<()> {
    upgrade_under_load(RELEASE_6, "IKA_SIXTH_RELEASE")
}

fn upgrade_under_load(commit: &str, variable: &str) -> Result<()> {
    let tools = Tools::new()?;
    if !can_mount() || tools.find(Tool::Curl).is_none() || tools.find(Tool::QemuImg).is_none() {
        return Ok(());
    }
    let temporary = temporary_folder()?;
    let directory = temporary.path();
    let processes = Processes { folder: directory.join("cluster") };
    let released = released_program(commit, variable)?;
    let old = Client { libraries: released.with_file_name("lib"), program: released, directory };
    let new = Client { libraries: libraries::directory()?, program: program()?, directory };
    let compile = r#"cc -Wall -Wextra -Werror "$SOURCE" -o load -I "$LIB/../include" -L "$LIB" -lcephfs -lrbd -lrados"#;
    output(old.shell(compile).env("SOURCE", source("c/load.c")))?;
    old.run(
        "$IKA up --detach --osds 5 --osd-size 1G --data cluster
         $IKA config set global osd_pool_default_pg_num 4
         $IKA osd erasure-code-profile set ec k=2 m=2
         $IKA osd pool create ec 4 4 erasure ec
         $IKA osd pool application enable ec rbd
         $IKA image create demo/disk --size 100G --data-pool ec
         $IKA image create demo/held --size 100G
         $IKA fs volume create home
         $IKA s3 env >s3.env
         s3 bucket -X PUT",
    )?;
    let mount = MountPoint(directory.join("mount"));
    fs::create_dir(&mount.0)?;
    let (attached, before) = (old.attach()?, local::running_daemons(&processes.folder));
    let mut library_clients = old.start_library_clients()?;
    let history = |client: &Client<'_>, function| {
        if [RELEASE_5, RELEASE_6].contains(&commit) {
            client.run_history(function, &old.program).map(drop)
        } else {
            Ok(())
        }
    };
    history(&old, "make_history")?;

    let (is_done, counts) = (AtomicBool::new(false), WORKLOADS.map(|_| AtomicU32::new(0)));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    thread::scope(|scope| {
        let (old, is_done) = (&old, &is_done);
        let start = |(workload, count)| scope.spawn(move || old.write_until(is_done, workload, count));
        let writers: Vec<_> = WORKLOADS.into_iter().zip(&counts).map(start).collect();
        let upgraded = runtime.block_on(upgrade(&new, &counts, &mut library_clients, is_done));
        is_done.store(true, Relaxed);
        writers.into_iter().try_for_each(|writer| writer.join().expect("a writer does not panic")).and(upgraded)
    })?;
    let after = local::running_daemons(&processes.folder);
    for (name, process) in &before {
        ensure!(after.get(name).is_some_and(|now| now != process), "{name} was not restarted");
    }
    println!("{} daemons were upgraded; items written: {:?}", before.len(), new.progress(&counts)?);

    library_clients.into_iter().chain(attached).try_for_each(|mut process| process.stop())?;
    // Fresh processes have nothing in their caches.
    for (client, checks) in [(&old, "check_snapshots"), (&new, "check_snapshots; continue_history")] {
        client.start_library_clients()?.iter_mut().try_for_each(Process::stop)?;
        let attached = client.attach()?;
        for ((service, _, read), count) in WORKLOADS.iter().zip(&counts) {
            for number in 0..count.load(Relaxed) {
                client.verify(service, number, read).with_context(|| format!("{service} item {number}"))?;
            }
        }
        history(client, checks)?;
        attached.into_iter().try_for_each(|mut process| process.stop())?;
    }
    old.run("$IKA status; $IKA df; $IKA pg ls").map(drop)
}
