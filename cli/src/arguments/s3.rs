//! `ika s3`: users, keys and buckets of the gateways.

pub(crate) mod access;
pub(crate) mod migration;

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::{
    Declare,
    Effect::{Creates, Reads},
};

/// `ika s3`
#[derive(Debug, Args)]
pub(crate) struct S3Arguments {
    #[command(subcommand)]
    pub command: S3Command,
}

/// Commands for S3 users, keys and buckets. `ika s3 run` belongs to the daemons' command line.
#[derive(Debug, Subcommand)]
pub(crate) enum S3Command {
    /// Print shell exports for a user, creating the user if needed: `eval "$(ika s3 env)"`
    #[command(effect = Creates)]
    Env {
        /// The user's name
        #[arg(long, default_value = "demo")]
        user: String,
    },
    /// Manage S3 users
    #[command(subcommand)]
    User(S3UserCommand),
    /// Manage access keys
    #[command(subcommand)]
    Key(S3KeyCommand),
    /// Manage buckets
    #[command(subcommand)]
    Bucket(S3BucketCommand),
    /// Limit the size of a user's data or of a bucket
    #[command(subcommand)]
    Quota(access::S3QuotaCommand),
    /// Limit the requests and bytes per minute of a user or bucket
    #[command(subcommand)]
    Ratelimit(access::S3RateLimitCommand),
    /// Manage the webhooks and identity providers that gateways may contact
    #[command(subcommand)]
    Destination(access::S3DestinationCommand),
    /// Copy a bucket from another S3 server and verify it; repeat the command to resume
    Import(access::S3Import),
    /// Move a whole MinIO, radosgw or other S3 installation here; repeat the command until the cut-over
    Migrate(Box<migration::S3Migrate>),
    /// Show the lag of bucket replication, and decide who may replicate to a remote
    #[command(subcommand)]
    Replication(S3ReplicationCommand),
    /// Follow the requests of all gateways, with the reason for each denial, until Ctrl-C
    #[command(effect = Reads)]
    Trace {
        /// Show only requests to this bucket
        #[arg(long, value_name = "BUCKET")]
        bucket: Option<String>,
        /// Show only requests that failed or were denied
        #[arg(long)]
        errors: bool,
    },
    /// Remove the data of replaced and deleted objects now; running downloads of such data fail
    Gc {
        /// Also remove orphaned data of dead gateways; takes a minute
        #[arg(long)]
        half_written: bool,
    },
    #[command(flatten)]
    Storage(super::s3_storage::S3StorageCommand),
}

/// `ika s3 replication`
#[derive(Debug, Subcommand)]
pub(crate) enum S3ReplicationCommand {
    /// Show the pending changes and the last error of each replication rule
    #[command(effect = Reads)]
    Status,
    /// Let a user's buckets replicate to a remote, with the remote's key
    Allow {
        /// A remote from `ika remote add --for-replication`
        remote: String,
        /// The owner of the buckets
        #[arg(long, value_name = "NAME")]
        user: String,
    },
    /// Stop a user's buckets from replicating to a remote; their changes stay pending
    Revoke {
        /// The remote's name
        remote: String,
        /// The owner of the buckets
        #[arg(long, value_name = "NAME")]
        user: String,
    },
    /// List the remotes that users may replicate to
    #[command(effect = Reads)]
    Remotes,
    /// Send all versions that a bucket's rules select again, including replicas; only ika skips those that it has
    Resync {
        /// The source bucket
        bucket: String,
    },
}

/// `ika s3 user`
#[derive(Debug, Subcommand)]
pub(crate) enum S3UserCommand {
    /// Create a user with an access key, and show the key
    #[command(effect = Creates)]
    Create {
        /// The user's name
        name: String,
        /// Name shown as the owner in listings [default: the user's name]
        #[arg(long, value_name = "TEXT")]
        display_name: Option<String>,
        /// The user's e-mail address
        #[arg(long, value_name = "ADDRESS")]
        email: Option<String>,
        /// Let the user set cluster-wide IAM policies, and so grant any access to any bucket
        #[arg(long)]
        admin: bool,
        #[command(flatten)]
        key: S3KeyArguments,
    },
    /// Change whether a user is an administrator
    Set {
        /// The user's name
        name: String,
        /// Whether the user may set cluster-wide IAM policies, and so grant any access to any bucket
        #[arg(long, value_name = "BOOL", action = clap::ArgAction::Set, required = true)]
        admin: bool,
    },
    /// Refuse all requests of a user, its IAM users and its sessions; its data stays
    Suspend {
        /// The user's name
        name: String,
    },
    /// End the suspension of a user
    Enable {
        /// The user's name
        name: String,
    },
    /// Give a user from an earlier version a 12-digit account id for its ARNs, and show the id
    AssignId {
        /// The user's name
        name: String,
    },
    /// List the users
    #[command(effect = Reads)]
    Ls,
    /// Remove a user that owns no bucket, with its keys and IAM entities
    Rm {
        /// The user's name
        name: String,
    },
}

/// The parts of a new key that are given rather than generated.
#[derive(Debug, Args)]
pub(crate) struct S3KeyArguments {
    /// Use this access key [default: generated]
    #[arg(long, value_name = "KEY")]
    pub access_key: Option<String>,
    /// Use this secret key; other users of the host can see it in the process list [default: generated]
    #[arg(long, value_name = "SECRET", alias = "secret", allow_hyphen_values = true)]
    pub secret_key: Option<String>,
    /// Read the secret key from this file, or from standard input if it is -
    #[arg(long, value_name = "FILE", conflicts_with = "secret_key")]
    pub secret_key_file: Option<PathBuf>,
}

/// What a new key is limited to.
#[derive(Debug, Args)]
pub(crate) struct S3KeyScope {
    /// Limit the key to the objects of this bucket
    #[arg(long, value_name = "BUCKET")]
    pub bucket: Option<String>,
    /// Limit the key to the objects whose keys begin with this text, such as app/
    #[arg(long, value_name = "TEXT", requires = "bucket")]
    pub prefix: Option<String>,
    /// Refuse uploads and deletions
    #[arg(long, requires = "bucket")]
    pub read_only: bool,
    /// Name of the key's IAM user [default: the bucket's name and random digits]
    #[arg(long, value_name = "NAME", requires = "bucket")]
    pub label: Option<String>,
}

/// `ika s3 key`
#[derive(Debug, Subcommand)]
pub(crate) enum S3KeyCommand {
    /// Create an access key for a user, or with --bucket for one bucket, and show it
    #[command(effect = Creates)]
    Create {
        /// The user's name
        #[arg(required_unless_present = "bucket", conflicts_with_all = ["bucket", "prefix", "read_only", "label"])]
        user: Option<String>,
        #[command(flatten)]
        scope: S3KeyScope,
        #[command(flatten)]
        key: S3KeyArguments,
    },
    /// List all access keys with their scopes and last use, or those of one user; secrets are not shown
    #[command(effect = Reads)]
    Ls {
        /// List only the ids of this user's own keys
        user: Option<String>,
    },
    /// Remove an access key of a user or an IAM user; gateways refuse it within 5 seconds
    Rm {
        /// The access key
        access_key: String,
    },
}

/// `ika s3 bucket`
#[derive(Debug, Subcommand)]
pub(crate) enum S3BucketCommand {
    /// List the buckets with their owners, object counts and sizes
    #[command(effect = Reads)]
    Ls,
    /// Create a bucket, unless the user already owns it
    #[command(effect = Creates)]
    Create {
        /// The bucket's name
        bucket: String,
        /// The owner
        #[arg(default_value = "root")]
        user: String,
    },
    /// Remove an empty bucket, with the permissions of a user
    Rm {
        /// The bucket's name
        bucket: String,
        /// The owner, or another user that may delete the bucket
        #[arg(default_value = "root")]
        user: String,
        /// Succeed if the bucket does not exist
        #[arg(long)]
        if_exists: bool,
    },
    /// Let anyone download a bucket's objects without a key; listing and uploading still need one
    Public {
        /// The bucket's name
        bucket: String,
        /// Publish only the objects whose keys begin with this text, such as site/
        #[arg(long, value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        prefix: Option<String>,
        /// Make the bucket private again
        #[arg(long, conflicts_with = "prefix")]
        off: bool,
    },
    /// Give a bucket and its owner's objects to another user
    Chown {
        /// The bucket's name
        bucket: String,
        /// The new owner
        user: String,
    },
    /// Check that the data of every listed version exists, and that the bucket's counters are right
    #[command(effect = Reads, changes_with = ["fix", "remove_damaged"])]
    Check {
        /// The bucket's name
        #[arg(required_unless_present = "all")]
        bucket: Option<String>,
        /// Check every bucket
        #[arg(long, conflicts_with = "bucket")]
        all: bool,
        /// Correct the object count and size
        #[arg(long)]
        fix: bool,
        /// Remove the versions with missing data for good, unless they are locked
        #[arg(long)]
        remove_damaged: bool,
    },
    /// Remove the policy of a bucket, for example one that locks its owner out
    RmPolicy {
        /// The bucket's name
        bucket: String,
    },
}
