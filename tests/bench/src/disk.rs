//! ext4 on a model of a disk: a loop device over a FUSE file that has the disk's timing.
//!
//! A process of its own serves each disk until its standard input ends. So a killed benchmark leaves no mount, and never
//! waits for its own replies.

mod image;
mod model;

use std::{
    cell::RefCell,
    env, fs,
    io::{self, BufRead, BufReader, Write},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use clap::Parser;

use crate::{own_cluster::program_directory, program::output_of};
use image::Image;
use model::DISK_BYTES;
pub(crate) use model::{Counters, Medium};

/// The seed decides how far a directory lies from the file system's journal, so it is the same in every run.
const FORMAT: &str =
    "-q -b 4096 -m 0 -J size=128 -E assume_storage_prezeroed=1,hash_seed=11111111-2222-3333-4444-555555555555";

#[derive(Parser)]
pub(crate) struct Arguments {
    medium: Medium,
}

/// Prints the mount point, and then the counters for each line of input.
pub(crate) fn serve(Arguments { medium }: Arguments) -> Result<()> {
    ensure!(nix::unistd::geteuid().is_root(), "a disk model needs root");
    let scratch = tempfile::Builder::new().prefix("disk-").tempdir_in(program_directory()?)?;
    let [stored, device, directory] = ["image", "device", "mnt"].map(|name| scratch.path().join(name));
    let file = fs::File::create_new(&stored)?;
    file.set_len(DISK_BYTES).context("create a sparse file of 2 TiB")?;
    output_of(Command::new("mkfs.ext4").args(FORMAT.split(' ')).arg(&stored))?;
    fs::write(&device, "")?;
    fs::create_dir(&directory)?;
    let image = Image::start(medium, file);
    let session =
        fuser::spawn_mount(image.clone(), &device, &fuser::Config::default()).context("mount through FUSE")?;
    output_of(
        Command::new("mount").args(["-o", "loop,noatime,no_prefetch_block_bitmaps"]).args([&device, &directory]),
    )?;
    let served = reply_with_counters(&image, &directory);
    output_of(Command::new("umount").arg("--lazy").args([&directory, &device]))?;
    // Removing the mount points also ends their copies in other mount namespaces.
    scratch.close()?;
    session.join()?;
    served
}

fn reply_with_counters(image: &Image, directory: &Path) -> Result<()> {
    let device = output_of(Command::new("findmnt").args(["-no", "SOURCE"]).arg(directory))?;
    output_of(Command::new("losetup").args(["--direct-io=on", device.trim()]))?;
    writeln!(io::stdout(), "{}", directory.display())?;
    for line in io::stdin().lines() {
        line?;
        writeln!(io::stdout(), "{}", serde_json::to_string(&image.counters())?)?;
    }
    Ok(())
}

/// A mounted model. Dropping it removes its data.
pub(crate) struct Disk {
    pub directory: PathBuf,
    server: RefCell<Child>,
}

impl Disk {
    pub fn start(medium: Medium) -> Result<Self> {
        let mut command = Command::new(env::current_exe()?);
        command.args(["disk-model", &format!("{medium:?}").to_lowercase()]).process_group(0);
        let server = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?.into();
        let mut disk = Self { directory: PathBuf::new(), server };
        disk.directory = disk.read_line()?.into();
        Ok(disk)
    }

    pub fn counters(&self) -> Result<Counters> {
        writeln!(self.server.borrow_mut().stdin.as_mut().context("standard input is a pipe")?)?;
        Ok(serde_json::from_str(&self.read_line()?)?)
    }

    fn read_line(&self) -> Result<String> {
        let mut server = self.server.borrow_mut();
        let output = BufReader::new(server.stdout.as_mut().context("standard output is a pipe")?);
        Ok(output.lines().next().context("the disk model has ended")??)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // This closes the server's standard input first.
        if let Err(error) = self.server.get_mut().wait() {
            eprintln!("bench: cannot wait for the disk model: {error}");
        }
    }
}
