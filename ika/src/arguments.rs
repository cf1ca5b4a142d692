//! The command lines of daemons and host commands, one module per family. The `cli` crate has the cluster commands.

pub mod compat;
pub mod csi;
pub mod daemon;
pub mod disk;
pub mod fleet;
pub mod host;
pub mod mds;
pub mod mgr;
pub mod mon;
pub mod mount;
pub mod nbd;
pub mod nfs;
pub mod osd;
pub mod s3;
pub mod server;
pub mod store;
pub mod tools;

use std::{env, ffi::OsString};

use clap::{CommandFactory, Parser};

/// Commands that act on this host.
#[derive(Debug, Parser)]
#[command(name = "ika", version, about = "A distributed object and block storage system")]
pub enum Own {
    /// Serve S3 and the dashboard from directories, in the foreground; other hosts can join later
    Server(server::Server),
    /// Create or start a cluster on this host
    Up(host::Up),
    /// Create a production cluster with this host as its first
    Init(host::Init),
    /// Add this host and its devices to a running cluster, with a token from `ika auth join-token`
    Join(host::Join),
    /// Stop the daemons of a cluster directory
    Down(host::Down),
    /// List, replace, retire or adopt the disks of this host
    Disk(disk::Disk),
    /// List, drain, remove or maintain the hosts of a cluster
    Host(fleet::Host),
    /// List the disks of all hosts
    Device(fleet::Device),
    /// Restart the daemons with a newly installed program, one host at a time
    Upgrade(fleet::Upgrade),
    /// Create or run a monitor
    Mon(mon::Mon),
    /// Create or run an OSD
    Osd(osd::Osd),
    /// Run a manager
    Mgr(mgr::Mgr),
    /// Run a metadata server for file systems
    Mds(mds::Mds),
    /// Mount a file system with FUSE; `umount DIR` ends the mount
    Mount(mount::Mount),
    /// Run an NFS server
    Nfs(nfs::Nfs),
    /// Run an S3 gateway
    S3(s3::S3),
    /// Run an NBD server for block images
    Nbd(nbd::Nbd),
    /// Run a Container Storage Interface (CSI) driver for Kubernetes
    Csi(csi::Csi),
    /// `ika backup`, `ika remote`, `ika job` and `ika schedule`
    #[command(flatten)]
    Backup(cli_backup::Command),
    /// Mirror pools of images and file volumes to a second cluster, fail over, and show the lag
    Mirror(cli_backup::MirrorCommand),
    /// Report health checks by webhook or mail, and ping an outside monitor
    Alert(cli_backup::AlertCommand),
    /// Inspect or repair the store of a stopped OSD, or benchmark a store
    Store(store::Store),
    /// Set up programs that were built for Ceph
    #[command(subcommand)]
    Compat(compat::Compat),
    /// Run simulated clusters with injected faults and check their data
    Sim(tools::Sim),
    /// Print the manual page of a command: `ika man osd pool create | man -l -`
    Man(tools::Man),
    /// Print a shell completion script: `source <(ika completions bash)`
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
}

/// Families that also have cluster commands, such as `ika osd tree` beside `ika osd run`.
const SHARED_FAMILIES: [&str; 6] = ["mon", "osd", "mgr", "mds", "nfs", "s3"];

/// Whether the command line is one of [`Own`] rather than a cluster command.
pub fn is_own(arguments: &[OsString]) -> bool {
    let word = |at: usize| arguments.get(at).and_then(|word| word.to_str()).unwrap_or_default();
    if !<Own as clap::Subcommand>::has_subcommand(word(1)) {
        return false;
    }
    if (word(1), word(2)) == ("osd", "create") {
        // Without a data directory, this is Ceph's monitor command of the same name.
        return (3..arguments.len()).any(|at| word(at) == "--data" || word(at).starts_with("--data="));
    }
    let has_verb = || Own::command().find_subcommand(word(1)).is_some_and(|own| own.find_subcommand(word(2)).is_some());
    !SHARED_FAMILIES.contains(&word(1)) || has_verb()
}

/// Moves the connection options that precede the command behind it. Returns `None` if there are none.
pub fn with_options_last(arguments: &[OsString]) -> Option<Vec<OsString>> {
    const OPTIONS: [&str; 8] = ["--config", "--name", "-n", "--keyring", "-k", "--format", "-f", "--timeout"];
    let mut command = 1;
    while let Some(word) = arguments.get(command)?.to_str()
        && OPTIONS.contains(&word.split('=').next()?)
    {
        command += if word.contains('=') { 1 } else { 2 };
    }
    let end = (command..arguments.len()).find(|at| arguments[*at] == "--").unwrap_or(arguments.len());
    (command > 1).then(|| [0..1, command..end, 1..command, end..arguments.len()].map(|part| &arguments[part]).concat())
}

/// Makes an empty environment variable count as unset. clap would parse the empty value.
fn unless_empty(variable: &'static str) -> Option<&'static str> {
    env::var_os(variable).is_none_or(|value| !value.is_empty()).then_some(variable)
}

/// Value parser for sizes. clap prints the message without the error kind.
fn parse_size(text: &str) -> Result<u64, String> {
    types::parse_size(text).map_err(|error| error.message)
}

/// Value parser for lists of subnets.
fn parse_subnets(text: &str) -> Result<map::Subnets, String> {
    text.parse().map_err(|error: types::Error| error.message)
}

/// Value parser for durations.
fn parse_duration(text: &str) -> Result<std::time::Duration, String> {
    types::parse_duration(text).map_err(|error| error.message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_commands_are_distinguished_from_cluster_commands() {
        let words = |text: &str| -> Vec<OsString> { text.split(' ').map(OsString::from).collect() };
        assert!(is_own(&words("ika up --detach")));
        assert!(is_own(&words("ika join --mon 192.0.2.1:3300 --token -")));
        assert!(is_own(&words("ika osd run --config x --id 0 --data y")));
        assert!(is_own(&words("ika mon create --id d --join")));
        assert!(is_own(&words("ika store fsck osd.0 --deep")));
        assert!(is_own(&words("ika s3 run --config x --id a")));
        assert!(is_own(&words("ika osd create --id 0 --data=y")));
        assert!(is_own(&words("ika osd watch-exit --id 0")) && is_own(&words("ika osd witness --id 0")));
        assert!(!is_own(&words("ika osd create")));
        assert!(!is_own(&words("ika s3 env")));
        assert!(!is_own(&words("ika osd tree")));
        assert!(!is_own(&words("ika status")));
        assert!(!is_own(&words("ika mon stat")));
    }

    #[test]
    fn connection_options_may_precede_a_host_command() {
        let words = |text: &str| -> Vec<OsString> { text.split(' ').map(OsString::from).collect() };
        let moved = |text| with_options_last(&words(text));
        assert_eq!(
            moved("ika --config host --format=json host ls"),
            Some(words("ika host ls --config host --format=json"))
        );
        assert_eq!(
            moved("ika -f json host options set osd -- -x"),
            Some(words("ika host options set osd -f json -- -x"))
        );
        assert_eq!([moved("ika host ls"), moved("ika --config"), moved("ika")], [None, None, None]);
    }

    #[test]
    fn the_command_line_is_consistent() {
        Own::command().debug_assert();
    }
}
