//! The floor of one replicated write of 4 KiB on this machine: three files written and flushed at once, and two round trips over
//! the loopback, from the client to the primary and from there to the others.

use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    path::Path,
    process::Command,
    thread,
    time::Duration,
};

use anyhow::{Context, Result};
use telemetry::clock::boot_clock_now;

use crate::{
    figures::{Figure, Figures, number_at},
    program::output_of,
};

const COPIES: u32 = 3;
const BLOCK_BYTES: usize = 4096;
/// Some tenths of a second.
const ROUND_TRIPS: u32 = 10_000;

/// With files in this folder, which stay for the next round.
pub(super) fn measure(folder: &Path) -> Result<Figures> {
    let seconds = (flushed_write(folder)? + 2 * round_trip().context("measure the loopback")?).as_secs_f64();
    Ok(Figures::default().with(Figure::Mean, seconds * 1e3).with(Figure::Rate, 1.0 / seconds))
}

fn flushed_write(folder: &Path) -> Result<Duration> {
    let line = format!(
        "--name=floor --rw=write --bs={BLOCK_BYTES} --size=64M --overwrite=1 --direct=1 --fdatasync=1 --runtime=2 \
         --time_based --numjobs={COPIES} --group_reporting --output-format=json"
    );
    let text = output_of(Command::new("fio").args(line.split(' ')).current_dir(folder))?;
    let rate = number_at(&serde_json::from_str(&text).context("parse fio's output")?, "/jobs/0/write/iops")?;
    Duration::try_from_secs_f64(f64::from(COPIES) / rate).context("fio wrote nothing")
}

/// A block there, a byte back.
fn round_trip() -> io::Result<Duration> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut here = TcpStream::connect(listener.local_addr()?)?;
    let (mut there, _) = listener.accept()?;
    here.set_nodelay(true)?;
    there.set_nodelay(true)?;
    let mut block = [0; BLOCK_BYTES];
    let answering = thread::spawn(move || {
        (0..ROUND_TRIPS).try_for_each(|_| there.read_exact(&mut block).and_then(|()| there.write_all(&[0])))
    });
    let begun = boot_clock_now();
    (0..ROUND_TRIPS).try_for_each(|_| here.write_all(&block).and_then(|()| here.read_exact(&mut [0])))?;
    let time = boot_clock_now().since(begun);
    answering.join().expect("nothing in that thread panics")?;
    Ok(time / ROUND_TRIPS)
}
