//! A QEMU guest whose disk is attached as the Proxmox plugin attaches it.

use std::{
    fs,
    io::Write,
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use tests_compat::{Tools, Unpacked, run};
use tests_daemons::wait_until;

use super::fixture::Site;
use crate::libraries::source;

/// QEMU on one node, running `c/boot_sector.s`. Dropping it is a kill -9.
struct Machine {
    child: Child,
    output: PathBuf,
}

impl Machine {
    fn start(site: &Site, qemu: &Unpacked, node: &str, more: &str) -> Result<Self> {
        let arguments = format!(
            "-nodefaults -display none -m 16 -monitor stdio -debugcon file:{node}.out -device virtio-blk,drive=disk \
             -blockdev nbd,node-name=disk,server.type=unix,server.path={node}.sock,export=test/disk,reconnect-delay=86400 \
             {more}"
        );
        let output = site.path(&format!("{node}.out"));
        fs::write(&output, "")?;
        let mut command = Command::new(qemu.path("usr/bin/qemu-system-x86_64"));
        command.args(arguments.split_whitespace()).envs(qemu.environment(None)).current_dir(site.cluster.scratch());
        command.arg("-L").arg(qemu.path("usr/share/seabios")).arg("-L").arg(qemu.path("usr/share/qemu"));
        Ok(Self { child: command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn()?, output })
    }

    /// Waits until the guest has verified every write that it has made so far.
    async fn verifies(&self, when: &str) -> Result<()> {
        let goal = fs::read(&self.output)?.len() + 3;
        let is_decided = |output: Vec<u8>| output.len() >= goal || output.contains(&b'!');
        wait_until(&format!("the guest makes progress {when}"), || Ok(is_decided(fs::read(&self.output)?))).await?;
        ensure!(!fs::read(&self.output)?.contains(&b'!'), "the guest saw an I/O error or wrong data {when}");
        Ok(())
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if let Err(error) = self.child.kill().and_then(|()| self.child.wait()) {
            eprintln!("failed to end QEMU: {error}");
        }
    }
}

#[tokio::test]
#[ignore = "emulates a machine, and waits for a killed server's lock"]
async fn a_writing_guest_survives_live_migration_and_restarts_of_its_server() -> Result<()> {
    let Some(qemu) = Unpacked::qemu(&Tools::new()?) else { return Ok(()) };
    let site = Site::start().await?;
    let assemble = "as -o guest.o \"$0\" && ld -Ttext=0x7c00 -e 0x7c00 --oformat=binary -o guest guest.o";
    run(Command::new("sh").args(["-c", assemble]).arg(source("c/boot_sector.s")).current_dir(site.cluster.scratch()))?;
    site.image("import guest disk")?;
    site.image("resize disk --size 4M")?;

    let (server_a, server_b) = (site.nbd("--socket a.sock")?, site.nbd("--socket b.sock")?);
    let mut on_a = Machine::start(&site, &qemu, "a", "")?;
    let on_b = Machine::start(&site, &qemu, "b", "-incoming unix:migration.sock")?;
    wait_until("QEMU listens", || Ok(site.path("migration.sock").exists())).await?;
    on_a.verifies("after the boot").await?;
    site.image("snap create disk@running")?;
    writeln!(on_a.child.stdin.as_mut().context("stdin is a pipe")?, "migrate unix:migration.sock")?;
    on_b.verifies("after the migration").await?;
    drop(on_a);
    server_a.stop()?;

    server_b.stop()?;
    let server_b = site.nbd("--socket b.sock")?;
    on_b.verifies("after a restart of the server").await?;
    drop(server_b);
    let _server_b = site.nbd("--socket b.sock")?;
    on_b.verifies("after a crash of the server").await?;
    ensure!(!fs::read(&on_b.output)?.contains(&b'S'), "the guest has rebooted");
    Ok(())
}
