//! The command line. Each command accepts the options that its row in `commands` lists.

use std::{ffi::OsString, path::PathBuf, time::Duration};

use anyhow::{Result, ensure};
use clap::{CommandFactory, FromArgMatches, Parser, parser::ValueSource, value_parser};

use crate::{
    commands::{self, Command},
    workloads::LAYERS,
};

/// Run ika's benchmarks
#[derive(Parser)]
#[command(name = "ika-bench", args_override_self = true, after_help = commands::help())]
pub(crate) struct Options {
    /// What to measure [default: `all --compare`, or `ladder` with an option that only `ladder` has]
    #[arg(value_name = "COMMAND", value_parser = commands::find)]
    named: Option<&'static Command>,
    /// The command's arguments
    pub arguments: Vec<String>,
    /// Run each measurement for this many seconds [default: 5; 1 for `saturation`]
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    seconds: Option<u32>,
    /// Repeat all measurements this many times [default: 5 or 3]
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    rounds: Option<u32>,
    /// Write this many MiB in each sustained row [default: what turns every journal three times]
    #[arg(long, value_parser = value_parser!(u32).range(1..=100_000))]
    sustained_mib: Option<u32>,
    /// Default to one round of two seconds, and to sustained rows of 4 MiB
    #[arg(long)]
    quick: bool,
    /// Also measure Ceph and MinIO, or for `s3` the service that the PEER_* variables describe
    #[arg(long)]
    pub compare: bool,
    /// Run only the workloads whose name contains this text, such as `4 KiB` or `LIST`
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub only: String,
    /// Write the results of every round to this file, or print them instead of the tables
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = STANDARD_OUTPUT)]
    pub json: Option<PathBuf>,
    /// Write an SVG plot to this file
    #[arg(long, value_name = "FILE")]
    pub plot: Option<PathBuf>,
    /// Send cluster traffic in the clear, instead of encrypted as in a new cluster
    #[arg(long)]
    pub unencrypted: bool,
    /// Compare with Ceph, and fail if a performance target in tests/bench/contract.toml is missed
    #[arg(long, visible_alias = "contract")]
    pub targets: bool,
    /// Measure only these layers
    #[arg(long, visible_alias = "rungs", value_delimiter = ',', value_parser = LAYERS)]
    #[arg(default_values = LAYERS, hide_default_value = true)]
    pub layers: Vec<String>,
    /// Use Unix domain sockets, as within one host, instead of TCP
    #[arg(long)]
    pub local_sockets: bool,
    /// Put this many keys into the smaller bucket
    #[arg(long, default_value_t = 100_000, value_parser = value_parser!(u32).range(10..=1_000_000))]
    pub keys: u32,
    /// Put this many files into the smaller directory [default: 30000], or into the tree [default: 1000; 100000 for `tree`]
    #[arg(long, value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub files: Option<u32>,
    /// Give the smaller image this many MiB
    #[arg(long, default_value_t = 200, value_parser = value_parser!(u32).range(4..=1_000_000))]
    pub image_mib: u32,
    /// Give each file of the tree this many bytes
    #[arg(long, default_value_t = 4096)]
    pub file_bytes: u16,
    /// Measure a mount with these options; may be repeated
    #[arg(long, value_name = "OPTIONS", default_values = ["wsync", "nowsync"])]
    pub mount: Vec<String>,
    /// Use pools with these object counts, in ascending order [default: 10000,100000,1000000; 10000000 for `device-reads`]
    #[arg(long, value_name = "COUNTS", value_delimiter = ',', value_parser = value_parser!(u32).range(1..))]
    pub objects: Vec<u32>,
    /// Keep the cluster in this directory, so that the next run reuses its objects
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Keep these numbers of operations in flight
    #[arg(long, value_name = "COUNTS", value_delimiter = ',', default_value = "1,4,16,64,256")]
    #[arg(value_parser = value_parser!(u32).range(1..=1024))]
    pub depths: Vec<u32>,
    /// Create the cluster below this directory of a memory-backed file system
    #[arg(long, value_name = "DIR", default_value = "/dev/shm")]
    pub directory: PathBuf,
    /// Use maps with these numbers of OSDs
    #[arg(long, value_name = "COUNTS", value_delimiter = ',', default_value = "100,1000,10000")]
    #[arg(value_parser = value_parser!(u32).range(100..=20_000))]
    pub osds: Vec<u32>,
    /// Print what `./dev bench` must provide for this command line, and measure nothing
    #[arg(long, hide = true)]
    pub needs: bool,
}

/// The value of `--json` without a file.
pub(crate) const STANDARD_OUTPUT: &str = "-";

impl Options {
    /// Parses a command line that begins with the program's name, and applies the options that imply others.
    pub fn read(words: impl IntoIterator<Item: Into<OsString> + Clone>) -> Result<Self> {
        let parser = <Self as CommandFactory>::command();
        let matches = parser.clone().try_get_matches_from(words)?;
        let mut options = Self::from_arg_matches(&matches)?;
        let is_given = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
        if options.named.is_none() {
            let is_ladder = ["targets", "layers", "local_sockets"].into_iter().any(is_given);
            options.named = Some(commands::find(if is_ladder { "ladder" } else { "all" })?);
            options.compare |= !is_ladder;
        }
        options.compare |= options.targets;
        let Command { name, arguments, .. } = options.command();
        for long in
            parser.get_arguments().filter(|arg| is_given(arg.get_id().as_str())).filter_map(|arg| arg.get_long())
        {
            let accepted = options.command().options();
            ensure!(
                accepted.contains(&long) || long == "needs",
                "invalid option --{long} for `{name}`: expected one of {accepted:?}"
            );
        }
        if *name == "scaling" && options.arguments.is_empty() {
            // In `scaling --json depth`, the last word is not a file.
            let word = options.json.as_mut().map(|file| std::mem::replace(file, STANDARD_OUTPUT.into()));
            options.arguments.extend(word.map(|word| word.display().to_string()));
        }
        ensure!(!arguments.is_empty() || options.arguments.is_empty(), "`{name}` takes no arguments");
        Ok(options)
    }

    pub fn command(&self) -> &'static Command {
        self.named.expect("reading the options chooses a command")
    }

    pub fn seconds(&self) -> u32 {
        self.seconds.unwrap_or(if self.quick { 2 } else { self.command().seconds })
    }

    pub fn time(&self) -> Duration {
        Duration::from_secs(self.seconds().into())
    }

    pub fn rounds(&self) -> u32 {
        self.rounds.unwrap_or(if self.quick { 1 } else { self.command().rounds })
    }

    /// `turn_mib` is the data that fills each journal once.
    pub fn sustained_mib(&self, turn_mib: u32) -> u32 {
        self.sustained_mib.unwrap_or(if self.quick { 4 } else { 3 * turn_mib })
    }

    pub fn prints_json(&self) -> bool {
        self.json.as_ref().is_some_and(|file| file.as_os_str() == STANDARD_OUTPUT)
    }

    pub fn has_layer(&self, layer: &str) -> bool {
        self.layers.iter().any(|named| named == layer)
    }

    pub fn parse_arguments<T: Parser>(&self) -> Result<T> {
        let program = format!("ika-bench {}", self.command().name);
        Ok(T::try_parse_from([&program].into_iter().chain(&self.arguments))?)
    }
}

#[cfg(test)]
pub(crate) fn parse(line: &str) -> Result<Options> {
    Options::read(["ika-bench"].into_iter().chain(line.split_whitespace()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_and_its_defaults_follow_from_the_options() {
        for (line, expected) in [
            ("", ("all", true, 5, 5)),
            ("--contract", ("ladder", true, 5, 5)),
            ("--rungs store,s3 --quick --json out.json", ("ladder", false, 2, 1)),
            ("s3 --rounds 2 --rounds 3 --quick --seconds 7", ("s3", false, 7, 3)),
            ("saturation --depths 1,2", ("saturation", false, 1, 3)),
            ("scaling growth --objects 10,2000 --data kept --json", ("scaling", false, 5, 3)),
        ] {
            let options = parse(line).unwrap();
            assert_eq!((options.command().name, options.compare, options.seconds(), options.rounds()), expected);
        }
        let options = parse("scaling --json depth").unwrap();
        assert_eq!((options.arguments, options.json), (vec!["depth".to_owned()], Some(STANDARD_OUTPUT.into())));
    }

    #[test]
    fn a_command_line_says_what_it_needs() {
        for (line, expected) in [
            ("--needs", "libraries peers"),
            ("--needs --quick images", "libraries"),
            ("--needs --rungs store", "optimized"),
            ("--needs --targets", "optimized peers"),
            ("--needs pauses 5", ""),
        ] {
            assert_eq!(commands::needs(&parse(line).unwrap()).join(" "), expected, "{line}");
        }
    }

    #[test]
    fn nothing_is_accepted_and_ignored() {
        for line in ["roof", "s3 --seconds 0", "s3 --keys 10", "s3 more", "pauses --compare", "--rungs roof", "--what"]
        {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
