//! The command line: what every command takes, and the families of commands.
//!
//! Commands of the monitors are words that their own table validates, so that new commands need no new client; here only
//! their families are named. `words` tells them from the others, which are declared in `object` and `s3`.

mod object;
pub(crate) mod s3;
pub(crate) mod s3_storage;
mod values;
mod words;

use std::{path::PathBuf, time::Duration};

use clap::{Args, CommandFactory, Parser, Subcommand, ValueEnum};
use types::EntityName;

use crate::image::ImageArguments;

pub(crate) use object::{
    BenchArguments, BenchMode, LoadGenArguments, LockCommand, LockKindArgument, ObjectArguments, ObjectCommand,
};
pub(crate) use s3::{S3Arguments, S3BucketCommand, S3Command, S3KeyArguments, S3KeyCommand, S3UserCommand};
use values::{parse_entity, parse_seconds};
pub use values::{parse_rate, parse_size};
pub(crate) use words::{Meaning, MonitorCommand, understand};

const AFTER_HELP: &str = "\
Monitor commands are sent to the cluster unchanged: `ika osd pool create demo`, `ika osd out 3`, …
They accept -i FILE for input and -o FILE for output.
`ika help COMMAND` and `ika man COMMAND` describe a command, and work without a cluster.

Exit codes: 0 success, 1 failure or differences found, 2 invalid usage, 3 not found, 4 already exists or
condition not met, 5 permission denied, 6 full, 7 timed out, 8 damaged data.
Yes/no commands such as `osd safe-to-destroy` use Ceph's codes: 0 yes, 16 no, 11 not known yet, 2 not found.";

const AFTER_OBJECT_HELP: &str = "\
Scrub results: `list-inconsistent-pg POOL` lists inconsistent PGs, `list-inconsistent-obj PGID` lists their objects.";

/// The whole command line.
#[derive(Debug, Parser)]
#[command(name = "ika", version, about = "A distributed object and block storage system", after_help = AFTER_HELP)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub global: GlobalOptions,
    #[command(subcommand)]
    pub command: Command,
}

/// What every command takes, in any place.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub(crate) struct GlobalOptions {
    /// Use this configuration file [default: $IKA_CONFIG, or ika.toml in ika-data, /etc/ika or /var/lib/ika]
    #[arg(long, global = true, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Authenticate as this entity [default: `name` in the configuration file, or client.admin]
    #[arg(long = "name", short = 'n', global = true, value_name = "ENTITY", value_parser = parse_entity)]
    pub entity: Option<EntityName>,
    /// Authenticate as client.ID
    #[arg(long = "id", global = true, value_name = "ID")]
    pub entity_id: Option<String>,
    /// Use this keyring [default: NAME.keyring next to the configuration file]
    #[arg(long = "keyring", short = 'k', global = true, value_name = "FILE")]
    pub entity_keyring: Option<PathBuf>,
    /// Set the format of output and errors
    #[arg(long, short = 'f', global = true, value_enum, value_name = "FORMAT", default_value = "plain")]
    pub format: Format,
    /// Fail after this time, such as 30 or 5m, instead of waiting for the cluster
    #[arg(long, global = true, value_name = "SECONDS", value_parser = parse_seconds)]
    pub timeout: Option<Duration>,
}

/// How data and errors are shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum Format {
    /// Human-readable text
    #[default]
    Plain,
    /// Compact JSON
    Json,
    /// Indented JSON
    JsonPretty,
}

impl Format {
    /// Whether it is one of the two for programs.
    pub fn is_json(self) -> bool {
        self != Self::Plain
    }
}

/// Words of a monitor command.
#[derive(Debug, Args)]
pub(crate) struct Words {
    /// The subcommand and its arguments; `--help` lists them
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGS")]
    pub words: Vec<String>,
}

/// What can be asked.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show a summary of the cluster
    Status(Words),
    /// Show failing health checks: `health`, `health detail`
    Health(Words),
    /// Diagnose problems and suggest fixes: `why`, `why slow`, `why osd 3`, `why pg 3.1f`, `why object demo/name`, …
    Why(Words),
    /// List the S3 keys, images and files that damaged or lost objects and PGs affect
    Affected(crate::affected::AffectedArguments),
    /// Show the space usage of the cluster and its pools
    Df(Words),
    /// Manage OSDs and pools: `osd tree`, `osd df`, `osd out 3`, `osd pool create demo`, `osd verify`, …
    Osd(Words),
    /// Manage placement groups (PGs): `pg stat`, `pg dump`, `pg scrub 3.1f`, `pg repair 3.1f`, `pg query 3.1f`, …
    Pg(Words),
    /// Manage monitors: `mon stat`, `mon dump`
    Mon(Words),
    /// Manage managers: `mgr stat`, `mgr dump`, `mgr fail`
    Mgr(Words),
    /// Even out bytes and primaries across OSDs: `balancer status`, `balancer on`, `balancer off`, `balancer eval`
    Balancer(Words),
    /// Predict the effect of a failure or removal: `what-if fail osd.3 host7`, `what-if remove rack2`
    WhatIf(Words),
    /// Show the fewest failures that would lose data, and the yearly risk
    Durability(Words),
    /// Show the days until each pool is full
    Forecast(Words),
    /// Show the busiest clients, pools, images and buckets
    Top(Words),
    /// Run an admin socket command on any daemon: `tell osd.3 ops`, `tell 'osd.*' perf dump`
    Tell(Words),
    /// Show the cluster log: `log last`
    Log(Words),
    /// Show a summary of the cluster, then follow the cluster log; same as `ika -w`
    Watch,
    /// Manage keys and capabilities: `auth ls`, `auth get-or-create client.x mon 'allow r' osd 'allow rw pool=data'`, …
    Auth(Words),
    /// Manage settings: `config dump`, `config set osd.3 log_level debug`, `config help NAME`, `config log`, …
    Config(Words),
    /// Manage the monitors' key-value store: `config-key set`, …
    ConfigKey(Words),
    /// Query a local daemon through its admin socket: `daemon osd.0 ops`, `daemon mon.a status`, `daemon osd.0 help`, …
    Daemon(Words),
    /// Read, write and manage the objects of a pool
    #[command(after_help = AFTER_OBJECT_HELP)]
    Object(ObjectArguments),
    /// Manage block images: `image create demo/disk --size 10G`, `image snap create demo/disk@monday`, …
    #[command(visible_alias = "rbd")]
    Image(Box<ImageArguments>),
    /// Manage file systems: `fs volume create home`, `fs subvolume create home alice`, `fs status`, `fs check home`, …
    #[command(subcommand)]
    Fs(crate::fs::FsCommand),
    /// Manage metadata servers: `mds stat`, `mds fail a`
    Mds(Words),
    /// Manage NFS exports: `nfs export create cephfs main /home home`, `nfs export ls main`, …
    Nfs(Words),
    /// Manage the S3 gateway: `s3 env`, `s3 user create ada`, `s3 bucket ls`, …
    S3(S3Arguments),
    /// Manage the dashboard: `dashboard url`, `dashboard password`, `dashboard user create ada --role admin`, …
    #[command(subcommand)]
    Dashboard(DashboardCommand),
}

/// `ika dashboard`
#[derive(Debug, Subcommand)]
pub(crate) enum DashboardCommand {
    /// Show the URL of the active manager's dashboard
    Url,
    /// Manage named users and their roles
    #[command(subcommand)]
    User(DashboardUserCommand),
    /// Generate, set and print a new password; this ends the user's open sessions
    Password {
        /// The user whose password to set
        #[arg(default_value = client::DashboardUser::DEFAULT_NAME)]
        user: String,
        /// Read the password from the first line of standard input instead of generating one
        #[arg(long)]
        stdin: bool,
    },
}

/// `ika dashboard user`
#[derive(Debug, Subcommand)]
pub(crate) enum DashboardUserCommand {
    /// List the users and their roles
    Ls,
    /// Create a user, and print a generated password
    Create {
        /// The name to sign in with
        user: String,
        /// read-only or admin
        #[arg(long, default_value = "read-only")]
        role: client::DashboardRole,
        /// Read the password from the first line of standard input instead of generating one
        #[arg(long)]
        stdin: bool,
    },
    /// Change the role of a user
    SetRole {
        /// The user
        user: String,
        /// read-only or admin
        role: client::DashboardRole,
    },
    /// Remove a user, which ends the user's sessions
    Rm {
        /// The user
        user: String,
    },
}

/// `ika osd verify`
#[derive(Debug, Parser)]
#[command(name = "ika osd verify", about = "Compare the replicas of every placement group, by digest")]
pub(crate) struct VerifyArguments {
    #[command(flatten)]
    pub global: GlobalOptions,
    /// Verify only this pool
    pub pool: Option<String>,
}

/// The operators' command line, for help pages and completions.
pub fn command() -> clap::Command {
    let verify = VerifyArguments::command().name("verify");
    Arguments::command().mut_subcommand("osd", |osd| osd.subcommand(verify))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn the_command_line_is_consistent() {
        Arguments::command().debug_assert();
        VerifyArguments::command().debug_assert();
    }

    #[test]
    fn object_commands_parse() {
        let parse = |text: &str| Arguments::try_parse_from(std::iter::once("ika".to_owned()).chain(words(text)));
        let bench = parse("object -p demo bench 10 write -b 4K -t 32 --no-cleanup --format json").unwrap();
        let Command::Object(ObjectArguments { command: ObjectCommand::Bench(bench), .. }) = bench.command else {
            panic!("not a benchmark");
        };
        assert_eq!((bench.seconds, bench.block_size, bench.threads, bench.no_cleanup), (10, 4096, 32, true));
        for good in [
            "object -p demo put name -",
            "object --pool=demo get name file --striper",
            "object -p demo rm a b c",
            "object -p demo -N space ls --all",
            "object -p demo ls --stripe-objects",
            "object -p demo ls --pieces",
            "object -p demo setxattr name key value",
            "object -p demo listomapvals name",
            "object -p demo truncate name 4K",
            "object -p demo mksnap monday",
            "object -p demo lssnap --format json",
            "object -p demo -s monday get name -",
            "object -p demo stat name --snap 3",
            "object -p demo rollback name monday",
            "object -p demo listsnaps name",
            "object -p demo stat name -f json-pretty",
            "object stat name -p demo",
            "object -p demo notify name message --wait 5 --timeout 20",
        ] {
            assert!(parse(good).is_ok(), "{good}: {:?}", parse(good).err());
        }
        for wrong in [
            "object",
            "object -p demo put name",
            "object -p demo rm",
            "object -p demo mksnap",
            "object -p demo rollback name",
            "object -p demo bench 0 write",
            "object -p demo bench 5 sideways",
            "object -p demo bench 5 write -t 0",
            "object -p demo truncate name large",
            "object -p demo frobnicate",
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
