//! A second network namespace behind a link with a round trip of 1 ms. This process must have a network of its own.

use std::{io, process::Command};

use anyhow::{Context, Result};
use tests_daemons::Hosts;

use crate::{
    ceph_cluster::Daemon,
    program::{Packaged, check_installed, output_of},
};

const WIREFILTER: Packaged = Packaged { program: "wirefilter", package: "vde-wirefilter" };
const PLUG: Packaged = Packaged { program: "vde_plug", package: "vdeplug" };

pub(crate) struct Link {
    _relays: Vec<Daemon>,
    /// Host 0 is the far end.
    pub hosts: Hosts,
}

fn run(mut command: Command, arguments: &str) -> Result<()> {
    output_of(command.args(arguments.split(' '))).map(drop)
}

impl Link {
    pub fn start() -> Result<Self> {
        let hosts = Hosts::start(1)?;
        let netem = |interface| format!("qdisc add dev {interface} root netem delay 500us limit 100000");
        let relays = match run(Command::new("tc"), &netem("host0")) {
            Ok(()) => run(hosts.command(0, "tc".as_ref()), &netem("eth0")).map(|()| Vec::new()),
            Err(error) => {
                eprintln!("bench: using wirefilter instead of netem: {error:#}");
                relay()
            }
        }?;
        Ok(Self { _relays: relays, hosts })
    }
}

/// Leads the host's frames through two TAP devices. wirefilter counts whole milliseconds, so it delays only one direction.
fn relay() -> Result<Vec<Daemon>> {
    [WIREFILTER, PLUG].into_iter().try_for_each(check_installed)?;
    for line in [
        "link add far0 up type bridge",
        "tuntap add mode tap name near",
        "tuntap add mode tap name far",
        "link set near master ika0 up",
        "link set far master far0 up",
        "link set host0 master far0",
    ] {
        run(Command::new("ip"), line)?;
    }
    let ring = [(PLUG, "tap://near"), (WIREFILTER, "--delay=1"), (PLUG, "tap://far")];
    let pipes = ring.iter().map(|_| io::pipe()).collect::<io::Result<Vec<_>>>().context("create a pipe")?;
    let (inputs, mut outputs): (Vec<_>, Vec<_>) = pipes.into_iter().unzip();
    outputs.rotate_left(1);
    let start = |(((Packaged { program, .. }, argument), input), output)| {
        Daemon::spawn(program, Daemon::command(program).arg(argument).stdin(input).stdout(output))
    };
    ring.into_iter().zip(inputs).zip(outputs).map(start).collect()
}
