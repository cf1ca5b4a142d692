//! The commands that clap parses, and the families of the monitors' commands.
//!
//! The monitors' own table validates their commands, so that new commands need no new client.

mod object;
pub(crate) mod s3;
pub(crate) mod s3_storage;
pub(crate) mod values;
mod words;

use clap::{Arg, CommandFactory, Parser, Subcommand, ValueEnum};

use crate::{
    Connection, Declare,
    Effect::{Creates, Reads},
    Runner::Client,
    image::ImageArguments,
    rows,
};

pub(crate) use object::{
    BenchArguments, BenchMode, LoadGenArguments, LockCommand, LockKindArgument, ObjectArguments, ObjectCommand,
};
pub(crate) use s3::{S3Arguments, S3BucketCommand, S3Command, S3KeyArguments, S3KeyCommand, S3UserCommand};
pub use values::{parse_rate, parse_size};
pub(crate) use words::{WordOptions, Words};

const AFTER_HELP: &str = "\
Monitor commands are sent to the cluster unchanged: `ika osd pool create demo`, `ika osd out 3`, …
They accept -i FILE for input and -o FILE for output.
`ika help COMMAND` and `ika man COMMAND` describe a command, and work without a cluster.

Exit codes: 0 success, 1 failure or differences found, 2 invalid usage, 3 not found, 4 already exists or
condition not met, 5 permission denied, 6 full, 7 timed out, 8 damaged data.
Yes/no commands such as `osd safe-to-destroy` use Ceph's codes: 0 yes, 16 no, 11 not known yet, 2 not found.";

/// The first words of the monitors' commands.
const FAMILIES: &[(&str, &str)] = &[
    ("status", "Show a summary of the cluster"),
    ("health", "Show failing health checks: `health`, `health detail`"),
    ("why", "Diagnose problems and suggest fixes: `why`, `why slow`, `why osd 3`, `why pg 3.1f`, …"),
    ("df", "Show the space usage of the cluster and its pools"),
    ("osd", "Manage OSDs and pools: `osd tree`, `osd df`, `osd out 3`, `osd pool create demo`, `osd verify`, …"),
    ("pg", "Manage placement groups (PGs): `pg stat`, `pg dump`, `pg scrub 3.1f`, `pg query 3.1f`, …"),
    ("mon", "Manage monitors: `mon stat`, `mon dump`"),
    ("mgr", "Manage managers: `mgr stat`, `mgr dump`, `mgr fail`"),
    ("balancer", "Even out bytes and primaries across OSDs: `balancer status`, `balancer on`, …"),
    ("what-if", "Predict the effect of a failure or removal: `what-if fail osd.3 host7`, `what-if remove rack2`"),
    ("durability", "Show the fewest failures that would lose data, and the yearly risk"),
    ("forecast", "Show the days until each pool is full"),
    ("top", "Show the busiest clients, pools, images and buckets"),
    ("tell", "Run an admin socket command on any daemon: `tell osd.3 ops`, `tell 'osd.*' perf dump`"),
    ("log", "Show the cluster log: `log last`"),
    ("auth", "Manage keys and capabilities: `auth ls`, `auth get-or-create client.x mon 'allow r'`, …"),
    ("config", "Manage settings: `config dump`, `config set osd.3 log_level debug`, `config help NAME`, …"),
    ("config-key", "Manage the monitors' key-value store: `config-key set`, …"),
    ("mds", "Manage metadata servers: `mds stat`, `mds fail a`"),
    ("nfs", "Manage NFS exports: `nfs export create cephfs main /home home`, `nfs export ls main`, …"),
];

/// These require `x` only for certain keys or entries, and their other replies name users and hosts.
pub(crate) const PRIVATE_FAMILIES: [&str; 6] = ["config-key", "log", "report", "crash", "tell", "why"];

/// The whole command line.
#[derive(Debug, Parser)]
#[command(name = "ika", version, about = "A distributed object and block storage system", after_help = AFTER_HELP)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub connection: Connection,
    #[command(subcommand)]
    pub command: Command,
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

/// What can be asked.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the S3 keys, images and files that damaged or lost objects and PGs affect
    #[command(runner = Client, effect = Reads, changes_with = ["forget_lost"])]
    Affected(crate::affected::AffectedArguments),
    #[command(subcommand)]
    Osd(OsdCommand),
    /// Read, write and manage the objects of a pool
    #[command(runner = Client, visible_alias = "rados")]
    Object(ObjectArguments),
    /// Manage block images: `image create demo/disk --size 10G`, `image snap create demo/disk@monday`, …
    #[command(runner = Client, visible_alias = "rbd")]
    Image(Box<ImageArguments>),
    /// Manage file systems: `fs volume create home`, `fs subvolume create home alice`, `fs status`, `fs check home`, …
    #[command(subcommand)]
    Fs(crate::fs::FsCommand),
    /// Manage the S3 gateway: `s3 env`, `s3 user create ada`, `s3 bucket ls`, …
    #[command(runner = Client)]
    S3(S3Arguments),
    /// Manage the dashboard: `dashboard url`, `dashboard password`, `dashboard user create ada --role admin`, …
    #[command(subcommand, runner = Client)]
    Dashboard(DashboardCommand),
}

/// `ika dashboard`
#[derive(Debug, Subcommand)]
pub(crate) enum DashboardCommand {
    /// Show the URL of the active manager's dashboard
    #[command(effect = Reads)]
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
    #[command(effect = Reads)]
    Ls,
    /// Create a user, and print a generated password
    #[command(effect = Creates)]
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

#[derive(Debug, Subcommand)]
pub(crate) enum OsdCommand {
    /// Compare the replicas of every placement group, by digest
    #[command(runner = Client, effect = Reads)]
    Verify {
        /// Verify only this pool
        pool: Option<String>,
    },
}

/// The commands of this crate, and the families of the monitors' commands.
pub fn tree() -> clap::Command {
    let all = FAMILIES.iter().fold(Arguments::command(), |all, (name, about)| all.at(name, |it| it.about(about)));
    rows::declared().fold(all, |all, row| all.at(row.words, |command| row.declare(command)))
}

/// The operators' command line, for help pages and completions. A family of monitor commands takes any words.
pub fn command() -> clap::Command {
    let words = || Arg::new("words").value_name("ARGS").num_args(1..).trailing_var_arg(true).allow_hyphen_values(true);
    let open = |family: clap::Command| family.subcommand_required(false).arg(words());
    FAMILIES.iter().fold(tree(), |all, (name, _)| all.at(name, open))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn the_command_line_is_consistent() {
        command().debug_assert();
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
