//! `ika s3`: storage classes, encryption keys, lifecycle and shared options.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use crate::{
    Declare,
    Effect::{Creates, Reads},
};

/// Commands that configure how the gateways store objects.
#[derive(Debug, Subcommand)]
pub(crate) enum S3StorageCommand {
    /// Manage storage classes and their pools
    #[command(subcommand)]
    StorageClass(S3ClassCommand),
    /// Manage the named keys of server-side encryption
    #[command(subcommand)]
    Kms(S3KmsCommand),
    /// Manage the master key, which wraps the named keys
    #[command(subcommand)]
    MasterKey(S3MasterKeyCommand),
    /// Control the lifecycle rules of buckets
    #[command(subcommand)]
    Lifecycle(S3LifecycleCommand),
    /// Manage the options that all gateways share
    #[command(subcommand)]
    Option(S3OptionCommand),
    /// Replace lost parts of the catalog, the users and the bucket indexes, and list what they held
    Repair {
        /// Give the buckets whose names are lost to this user
        #[arg(long, value_name = "USER", default_value = "root")]
        owner: String,
        #[command(flatten)]
        data: UnreferencedArguments,
    },
}

#[derive(Debug, Args)]
pub(crate) struct UnreferencedArguments {
    /// Repair nothing, and list the stored data that no bucket index references, such as that of lost keys
    #[arg(long, conflicts_with = "owner")]
    pub unreferenced: bool,
    /// Copy the unreferenced data to files in this directory
    #[arg(long, value_name = "DIR", requires = "unreferenced")]
    pub save: Option<PathBuf>,
    /// Remove the unreferenced data
    #[arg(long, requires = "unreferenced")]
    pub remove: bool,
    /// Confirm --remove
    #[arg(long, requires = "remove")]
    pub yes_i_really_mean_it: bool,
}

/// `ika s3 storage-class`
#[derive(Debug, Subcommand)]
pub(crate) enum S3ClassCommand {
    /// List the storage classes with their pools
    #[command(effect = Reads)]
    Ls,
    /// Store new objects of a class in a pool, creating the class if needed
    Set {
        /// The class, such as STANDARD_IA or COLD
        class: String,
        /// A replicated or erasure-coded pool
        pool: String,
    },
    /// Set the pool of a class, and move the existing objects of the class there; repeat the command to resume
    Move {
        /// The class, such as STANDARD
        class: String,
        /// A replicated or erasure-coded pool
        pool: String,
    },
    /// Remove the pool of a class; existing objects stay where they are
    Rm {
        /// The class
        class: String,
    },
}

/// `ika s3 kms`
#[derive(Debug, Subcommand)]
pub(crate) enum S3KmsCommand {
    /// List the keys, without their secrets
    #[command(effect = Reads)]
    Ls,
    /// Generate a key that clients can name as their KMS key id
    #[command(effect = Creates)]
    Create {
        /// The key's name
        name: String,
    },
    /// Generate a new version of a key for new objects
    Rotate {
        /// The key's name
        name: String,
    },
    /// Refuse to read or write objects with a key
    Disable {
        /// The key's name
        name: String,
    },
    /// Allow the use of a disabled key
    Enable {
        /// The key's name
        name: String,
    },
}

/// `ika s3 master-key`
#[derive(Debug, Subcommand)]
pub(crate) enum S3MasterKeyCommand {
    /// Show the name under which `ika config-key` stores the master key
    #[command(effect = Reads)]
    Show,
    /// Wrap all named keys with a new master key, and remove the old one
    Rotate {
        /// Have this key of Vault's transit engine encrypt the master key: `https://HOST/v1/transit/keys/NAME`
        #[arg(long, value_name = "URL", requires = "token_file")]
        vault: Option<String>,
        /// Read Vault's token from this absolute path, here and on every gateway's host
        #[arg(long, value_name = "FILE", requires = "vault")]
        token_file: Option<PathBuf>,
        /// Trust only the certificate authorities in this PEM file for Vault [default: those of each host]
        #[arg(long, value_name = "FILE", requires = "vault")]
        ca_file: Option<PathBuf>,
        /// Stop using Vault
        #[arg(long, conflicts_with = "vault")]
        no_vault: bool,
    },
}

/// `ika s3 lifecycle`
#[derive(Debug, Subcommand)]
pub(crate) enum S3LifecycleCommand {
    /// Make the gateways apply the rules of all buckets now
    Start,
    /// Show or set the days after which an idle multipart upload is aborted
    UploadExpiry {
        /// Days without a new part, or 0 for never
        days: Option<u32>,
    },
}

/// `ika s3 option`
#[derive(Debug, Subcommand)]
pub(crate) enum S3OptionCommand {
    /// List the options with their values
    #[command(effect = Reads)]
    Ls,
    /// Set an option
    Set {
        /// The option
        name: S3Option,
        /// Its new value
        value: String,
        /// Confirm a lifecycle day below 24h, which makes all buckets' rules delete objects early
        #[arg(long)]
        yes_i_really_mean_it: bool,
    },
}

#[derive(Debug, Clone, Copy, ValueEnum)]
#[value(rename_all = "snake_case")]
pub(crate) enum S3Option {
    /// Entries at which a leaf of a new bucket's index splits
    IndexLeafKeys,
    /// The size up to which a new object is stored in its bucket's index: 0 to 16K
    InlineObjectBytes,
    /// The size of the index pool from which it takes no new object above 256 bytes, or `auto`; with 0, it takes none
    InlinePoolBytes,
    /// The length of a day in lifecycle rules, for tests
    LifecycleDay,
}
