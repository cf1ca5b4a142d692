//! The command line of `ika image`, and the options that several of its commands share.

use std::process::ExitCode;

use block::{CreateOptions, Defaults, Image, ImageSpec};
use clap::{Arg, Args, Command, Subcommand, builder::PossibleValuesParser};
use client::Result;

use super::{
    bench::BenchOptions,
    devices::DeviceCommand,
    groups::GroupCommand,
    inspect::InspectCommand,
    lifecycle::LifecycleCommand,
    locks::LockCommand,
    metadata::MetadataCommand,
    migration::MigrationCommand,
    mirror::MirrorCommand,
    settings::SettingsCommand,
    snapshots::SnapshotCommand,
    transfer::{MergeOptions, TransferCommand},
    trash::TrashCommand,
};

use crate::{CommandLine, arguments::Format, connection::ceph::CephOptions, console::Console};

/// The pool of an image whose name has none.
const POOL_DEFAULT: &str = "rbd";
const AFTER_HELP: &str = "\
IMAGE is [POOL/[NAMESPACE/]]NAME, and SNAPSHOT is IMAGE@NAME.
`--image-id ID` names an image, also in the trash, for info, children, snap ls, rm, purge and unprotect, and trash.";

/// `ika image`
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct ImageArguments {
    #[command(flatten)]
    pub(super) scope: Scope,
    #[command(flatten)]
    pub ceph: CephOptions,
    #[command(subcommand)]
    pub(super) command: ImageCommand,
}

impl ImageArguments {
    /// Notes what only the words of the line say.
    pub(crate) fn note(&mut self, line: &CommandLine) {
        self.scope.is_by_id = is_by_id(line);
    }

    /// Runs the command, unless it needs a connection to the cluster.
    pub(crate) fn run_locally(&self, console: Console) -> Option<ExitCode> {
        let ImageCommand::Device(command) = &self.command else { return None };
        Some(command.run_locally(&self.scope, console)?.unwrap_or_else(|error| console.fail(&error)))
    }
}

/// The options that every image command takes.
#[derive(Debug, Args)]
pub(super) struct Scope {
    /// Use this pool for images that name none
    #[arg(long, short, global = true, default_value = POOL_DEFAULT)]
    pub pool: String,
    /// Use this namespace for images that name none
    #[arg(long, global = true, default_value = "", hide_default_value = true)]
    pub namespace: String,
    /// Use this snapshot if the image names none
    #[arg(long, global = true, value_name = "NAME")]
    pub snap: Option<String>,
    /// Show no progress bar
    #[arg(long, global = true)]
    pub no_progress: bool,
    /// Indent JSON, like `--format json-pretty`
    #[arg(long, global = true)]
    pub pretty_format: bool,
    /// The command's image is an id.
    #[arg(skip)]
    pub is_by_id: bool,
}

impl Scope {
    /// Resolves an image or a snapshot.
    pub fn spec(&self, text: &str) -> Result<ImageSpec> {
        let spec = ImageSpec::parse_with_defaults(text, &self.pool, &self.namespace)?;
        Ok(ImageSpec { snapshot: spec.snapshot.or_else(|| self.snap.clone()), ..spec })
    }

    /// Applies `--pretty-format`.
    pub fn console(&self, mut console: Console) -> Console {
        if self.pretty_format && console.format.is_json() {
            console.format = Format::JsonPretty;
        }
        console
    }
}

#[derive(Debug, Subcommand)]
pub(super) enum ImageCommand {
    #[command(flatten)]
    Lifecycle(LifecycleCommand),
    #[command(flatten)]
    Inspect(InspectCommand),
    #[command(flatten)]
    Transfer(TransferCommand),
    /// Merge two consecutive diffs into one; needs no cluster
    MergeDiff(MergeOptions),
    #[command(flatten)]
    Settings(SettingsCommand),
    /// Manage groups of images whose snapshots are taken at one instant
    #[command(subcommand)]
    Group(GroupCommand),
    #[command(flatten)]
    Device(DeviceCommand),
    /// Manage an image's snapshots
    #[command(subcommand)]
    Snap(SnapshotCommand),
    /// Manage an image's exclusive and advisory locks
    #[command(subcommand)]
    Lock(LockCommand),
    /// Manage images whose removal is deferred
    #[command(subcommand)]
    Trash(TrashCommand),
    /// Manage an image's metadata, which includes its I/O limits
    #[command(subcommand)]
    ImageMeta(MetadataCommand),
    /// Move an image to another pool, namespace or layout
    #[command(subcommand)]
    Migration(MigrationCommand),
    /// Mirror an image to a second cluster
    #[command(subcommand)]
    Mirror(MirrorCommand),
    /// Measure an image's speed; writing destroys its content
    Bench(BenchOptions),
}

impl ImageCommand {
    /// Whether the command runs until it is stopped, so that a signal is its normal end.
    pub fn is_service(&self) -> bool {
        matches!(self, Self::Mirror(MirrorCommand::Run(options)) if !options.once)
    }
}

/// How a new image is stored.
#[derive(Debug, Args)]
pub(super) struct Layout {
    /// Use objects of this size, a power of two from 4K to 32M [default: 4M, or the source's]
    #[arg(long, value_name = "SIZE", value_parser = types::parse_size)]
    object_size: Option<u64>,
    /// Use objects of 2^N bytes
    #[arg(long, value_name = "N", conflicts_with = "object_size", value_parser = clap::value_parser!(u8).range(12..=25))]
    order: Option<u8>,
    /// Store the data in this pool and only the metadata in the image's pool
    #[arg(long, value_name = "POOL")]
    data_pool: Option<String>,
    /// Enable only these features [default: all]
    #[arg(long, value_name = "FEATURE", value_delimiter = ',', value_parser = PossibleValuesParser::new(block::FEATURES))]
    image_feature: Vec<String>,
    /// Let several clients write at once, by leaving out the feature exclusive-lock
    #[arg(long)]
    image_shared: bool,
    /// Accepted for Ceph's scripts, like --image-format 2
    #[arg(long, hide = true)]
    new_format: bool,
    /// Accepted for Ceph's scripts
    #[arg(long, value_name = "N", value_parser = ["2"])]
    image_format: Option<String>,
}

impl Layout {
    /// Makes the features of `source` the default, so that the copy of a shared disk is shared.
    pub fn inheriting(self, source: &Image) -> Self {
        self.with_default_features(source.features())
    }

    /// Uses these features unless the user has named others.
    pub fn with_default_features(mut self, features: Vec<&str>) -> Self {
        if self.image_feature.is_empty() {
            self.image_feature = features.into_iter().map(str::to_owned).collect();
        }
        self
    }

    /// Applies the options that select features.
    pub fn features(&self, defaults: &Defaults) -> Defaults {
        let mut features =
            if self.image_feature.is_empty() { defaults.features() } else { &self.image_feature }.to_vec();
        features.retain(|name| !self.image_shared || name != client::classes::rbd::EXCLUSIVE_LOCK);
        defaults.clone().with_features(features)
    }

    /// The options for the library; `inherited` is the object size of a source.
    pub fn options(&self, inherited: Option<u64>) -> CreateOptions {
        let object_size = self.object_size.or(self.order.map(|order| 1 << order)).or(inherited);
        CreateOptions { object_size, data_pool: self.data_pool.clone() }
    }
}

/// Where a command puts the image that it creates.
#[derive(Debug, Args)]
pub(super) struct Destination {
    /// Use this pool if the new image names none [default: that of --pool]
    #[arg(long, value_name = "POOL")]
    pub dest_pool: Option<String>,
    /// Use this namespace if the new image names none [default: that of --namespace]
    #[arg(long, value_name = "NAMESPACE")]
    pub dest_namespace: Option<String>,
}

/// Parses an image size. As in `rbd`, a number without a unit counts MiB.
pub(super) fn parse_image_size(text: &str) -> Result<u64> {
    let has_unit = !text.trim_end().ends_with(|last: char| last.is_ascii_digit());
    if has_unit { types::parse_size(text) } else { types::parse_size(&format!("{text}M")) }
}

fn has_flag(line: &CommandLine, flag: &str) -> bool {
    let mut words = line.leading.iter().chain(&line.rest).filter_map(|word| word.to_str()?.strip_prefix("--"));
    words.any(|word| word.split('=').next() == Some(flag))
}

/// Ceph: these commands take `--image-id`, with which they also reach an image in the trash.
fn is_by_id(line: &CommandLine) -> bool {
    let name: Vec<&str> = line.name.iter().filter_map(|word| word.to_str()).collect();
    has_flag(line, "image-id")
        && matches!(
            name[..],
            [_, "info" | "children"]
                | [_, "snap", "ls" | "list" | "rm" | "remove" | "purge" | "unprotect"]
                | [_, "trash", "rm" | "remove" | "restore"]
        )
}

/// The flags that can replace positional arguments. The tree of commands does not declare them.
pub(crate) const NAMED_ARGUMENTS: [&str; 5] = ["image", "image-id", "dest", "path", "group"];

/// Turns the positional arguments into those [`NAMED_ARGUMENTS`] that `line` uses.
pub(crate) fn with_named_arguments(command: Command, line: &CommandLine) -> Command {
    let is_used = |flag: &str| has_flag(line, flag);
    let is_image = |argument: &Arg| ["image", "snapshot", "source", "new_image"].contains(&argument.get_id().as_str());
    let has_only_a_destination = command.get_name() == "import" && is_used("dest");
    let first_flag = if is_by_id(line) { "image-id" } else { "image" };
    let mut image_flags = [first_flag, "dest"].into_iter().skip(has_only_a_destination.into());
    let command = command.mut_args(|argument| {
        let flag = match argument.get_id().as_str() {
            _ if !argument.is_positional() => None,
            "path" => Some("path"),
            "group" => Some("group"),
            "image_id" => Some("image-id"),
            _ if is_image(&argument) => image_flags.next(),
            _ => None,
        };
        match flag.filter(|flag| is_used(flag)) {
            Some(flag) => argument.long(flag),
            None => argument,
        }
    });
    command.mut_subcommands(|subcommand| with_named_arguments(subcommand, line))
}
