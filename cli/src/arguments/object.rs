//! `ika object`: everything that can be done with objects, in the words of Ceph's `rados`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand, ValueEnum};

use super::values::{parse_seconds, parse_size, parse_timestamp};
use crate::{
    Declare,
    Effect::{Creates, Reads},
};

/// `ika object`
#[derive(Debug, Args)]
pub(crate) struct ObjectArguments {
    /// Use this pool (required)
    #[arg(long, short, global = true, value_name = "POOL")]
    pub pool: Option<String>,
    /// Use this namespace
    #[arg(long, short = 'N', global = true, value_name = "NAMESPACE", default_value = "")]
    pub namespace: String,
    /// Stripe the data over many objects (automatic for data larger than the maximum object size)
    #[arg(long, global = true)]
    pub striper: bool,
    /// Read objects at this snapshot, given by name or ID
    #[arg(long, short, global = true, value_name = "SNAP")]
    pub snap: Option<String>,
    /// Place objects by this key instead of by their names
    #[arg(long = "object-locator", global = true, value_name = "KEY", default_value = "")]
    pub locator: String,
    #[command(flatten)]
    pub ceph: crate::connection::ceph::CephOptions,
    #[command(subcommand)]
    pub command: ObjectCommand,
}

/// What can be done with objects. Names are Ceph's.
#[derive(Debug, Subcommand)]
pub(crate) enum ObjectCommand {
    /// List all pools
    #[command(effect = Reads)]
    Lspools,
    /// Show the space usage of each pool
    #[command(effect = Reads)]
    Df,
    /// Copy all objects of a pool to another pool
    Cppool {
        /// The source pool
        from: String,
        /// The destination pool; objects with the same name are replaced
        to: String,
    },
    /// Remove all objects of a pool, in all namespaces
    Purge {
        /// The pool
        pool_name: String,
        /// Confirm the permanent removal
        #[arg(long = crate::object::pools::REALLY)]
        really: bool,
        /// Purge the pool even if a file system, S3 or an open image uses it
        #[arg(long)]
        force: bool,
    },
    /// Export all objects of the pool, or of the snapshot in --snap, to a file; `-` is standard output
    #[command(effect = Reads)]
    Export {
        /// The file
        #[arg(default_value = "-")]
        file: PathBuf,
    },
    /// Import the objects of an export file into the pool; `-` is standard input
    Import {
        /// The file
        file: PathBuf,
        /// Verify the file without changing the pool
        #[arg(long)]
        dry_run: bool,
        /// Skip objects that already exist
        #[arg(long)]
        no_overwrite: bool,
    },
    /// Generate a load of reads and writes of random sizes
    LoadGen(LoadGenArguments),
    /// Store a file as an object; `-` is standard input
    Put {
        /// The object, or the name prefix with --recursive
        name: String,
        /// The file, or the directory with --recursive
        file: PathBuf,
        /// Store all files in a directory as NAME/PATH
        #[arg(long, short)]
        recursive: bool,
        /// Write at this offset, such as 4M, and keep the rest of the object
        #[arg(long, value_parser = parse_size, conflicts_with = "recursive")]
        offset: Option<u64>,
    },
    /// Fetch an object into a file; `-` is standard output
    #[command(effect = Reads)]
    Get {
        /// The object, or the name prefix with --recursive
        name: String,
        /// The file, or the directory with --recursive
        file: PathBuf,
        /// Fetch all objects named NAME/PATH into a directory
        #[arg(long, short)]
        recursive: bool,
    },
    /// List objects
    #[command(effect = Reads)]
    Ls {
        /// The output file [default: `-`, standard output]
        file: Option<PathBuf>,
        /// List all namespaces
        #[arg(long)]
        all: bool,
        /// List only this placement group, such as 3.1f, in all namespaces
        #[arg(long, value_name = "PG")]
        pgid: Option<String>,
        /// Also list the stripe objects that hold the data of striped objects
        #[arg(long = "stripe-objects", visible_alias = "pieces")]
        pieces: bool,
    },
    /// Remove objects
    Rm {
        /// The objects
        #[arg(required = true)]
        names: Vec<String>,
    },
    /// Show an object's size and modification time
    #[command(effect = Reads, visible_alias = "stat2")]
    Stat {
        /// The object
        name: String,
    },
    /// Set an object's modification time, creating the object if necessary
    Touch {
        /// The object
        name: String,
        /// The time in seconds since the Unix epoch [default: now]
        #[arg(value_parser = parse_timestamp)]
        timestamp: Option<u64>,
    },
    /// List the extents of an object that hold data
    #[command(effect = Reads)]
    Mapext {
        /// The object
        name: String,
    },
    /// Set an object's allocation hint
    SetAllocHint {
        /// The object
        name: String,
        /// The expected object size, such as 4M
        #[arg(value_parser = parse_size)]
        object_size: u64,
        /// The expected write size, such as 4K
        #[arg(value_parser = parse_size)]
        write_size: u64,
    },
    /// Append a file to an object; `-` is standard input
    Append {
        /// The object
        name: String,
        /// The file
        file: PathBuf,
    },
    /// Truncate or extend an object
    Truncate {
        /// The object
        name: String,
        /// The new size, such as 4K
        #[arg(value_parser = parse_size)]
        size: u64,
    },
    /// List an object's extended attributes (xattrs)
    #[command(effect = Reads)]
    Listxattr {
        /// The object
        name: String,
    },
    /// Show the value of an xattr
    #[command(effect = Reads)]
    Getxattr {
        /// The object
        name: String,
        /// The name of the xattr
        attribute: String,
    },
    /// Set an xattr
    Setxattr {
        /// The object
        name: String,
        /// The name of the xattr
        attribute: String,
        /// The value [default: read from standard input]
        value: Option<String>,
    },
    /// Remove an xattr
    Rmxattr {
        /// The object
        name: String,
        /// The name of the xattr
        attribute: String,
    },
    /// List an object's omap keys
    #[command(effect = Reads)]
    Listomapkeys {
        /// The object
        name: String,
    },
    /// List an object's omap keys and values
    #[command(effect = Reads)]
    Listomapvals {
        /// The object
        name: String,
    },
    /// Show the value of an omap key
    #[command(effect = Reads)]
    Getomapval {
        /// The object
        name: String,
        /// The key, and an output file for the value [default: standard output]
        #[arg(num_args = 0..=2, value_name = "KEY [FILE]")]
        words: Vec<String>,
        /// Read the key from this file instead of the command line
        #[arg(long, value_name = "FILE")]
        omap_key_file: Option<PathBuf>,
    },
    /// Set an omap key; without VALUE, read the value from standard input
    Setomapval {
        /// The object
        name: String,
        /// The key and its value
        #[arg(num_args = 0..=2, value_name = "KEY [VALUE]")]
        words: Vec<String>,
        /// Read the key from this file instead of the command line
        #[arg(long, value_name = "FILE")]
        omap_key_file: Option<PathBuf>,
    },
    /// Remove omap keys
    Rmomapkey {
        /// The object
        name: String,
        /// The keys
        #[arg(required_unless_present = "omap_key_file")]
        keys: Vec<String>,
        /// Read a key from this file
        #[arg(long, value_name = "FILE")]
        omap_key_file: Option<PathBuf>,
    },
    /// Remove all omap keys
    Clearomap {
        /// The objects
        #[arg(required = true)]
        names: Vec<String>,
    },
    /// Create an empty object; fail if it already exists
    #[command(effect = Creates)]
    Create {
        /// The object
        name: String,
    },
    /// Call an object class method and print its output
    Exec {
        /// The object
        name: String,
        /// The class
        class: String,
        /// The method
        method: String,
        /// The method's input
        input: Option<String>,
    },
    /// Show the omap header
    #[command(effect = Reads)]
    Getomapheader {
        /// The object
        name: String,
        /// The output file [default: standard output]
        file: Option<PathBuf>,
    },
    /// Set the omap header
    Setomapheader {
        /// The object
        name: String,
        /// The header
        value: String,
    },
    /// Copy an object's data, xattrs and omap
    Cp {
        /// The source object
        from: String,
        /// The destination object [default: the name of the source]
        to: Option<String>,
        /// Copy to this pool
        #[arg(long, value_name = "POOL")]
        target_pool: Option<String>,
        /// Copy to this namespace
        #[arg(long = "target-nspace", value_name = "NAMESPACE")]
        target_namespace: Option<String>,
        /// Place the copy by this locator key
        #[arg(long, value_name = "KEY")]
        target_locator: Option<String>,
    },
    /// List the watchers of an object
    #[command(effect = Reads)]
    Listwatchers {
        /// The object
        name: String,
    },
    /// Watch an object and print each notification until interrupted
    #[command(effect = Reads)]
    Watch {
        /// The object
        name: String,
    },
    /// Notify the watchers of an object and wait for their acknowledgments
    Notify {
        /// The object
        name: String,
        /// The message to send
        message: String,
        /// Wait at most this long for the watchers (--timeout limits the whole command)
        #[arg(long, value_name = "SECONDS", value_parser = parse_seconds, default_value = "10")]
        wait: Duration,
    },
    /// Manage advisory locks on objects
    Lock {
        /// What to do
        #[command(subcommand)]
        command: LockCommand,
    },
    /// Create a snapshot of the pool
    Mksnap {
        /// The name of the snapshot
        snapshot: String,
    },
    /// List the pool's snapshots
    #[command(effect = Reads)]
    Lssnap,
    /// Remove a snapshot of the pool; its space is reclaimed in the background
    Rmsnap {
        /// The name of the snapshot
        snapshot: String,
    },
    /// Roll an object back to a snapshot
    Rollback {
        /// The object
        name: String,
        /// The name or ID of the snapshot
        snapshot: String,
    },
    /// List an object's clones and their snapshots
    #[command(effect = Reads)]
    Listsnaps {
        /// The object
        name: String,
    },
    /// Benchmark writes or reads
    Bench(BenchArguments),
    /// Remove the objects that `bench --no-cleanup` left
    Cleanup {
        /// Remove the objects of this benchmark run
        #[arg(long, default_value = crate::object::bench::RUN_NAME_DEFAULT)]
        run_name: String,
        /// Remove every object in the namespace whose name has this prefix, even if no benchmark wrote it
        #[arg(long, conflicts_with = "run_name", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        prefix: Option<String>,
        /// Remove by prefix even if a file system, S3 or an open image uses the pool
        #[arg(long, requires = "prefix")]
        force: bool,
    },
    #[command(effect = Reads, about = crate::placement_group::LIST_PGS)]
    ListInconsistentPg {
        /// The pool
        #[arg(value_name = "POOL")]
        pool_name: String,
    },
    #[command(effect = Reads, about = crate::placement_group::LIST_OBJECTS)]
    #[command(aliases = ["list-inconsistent", "list-inconsistent-snapset"])]
    ListInconsistentObj {
        /// The PG, such as 3.1f
        pgid: types::PgId,
    },
}

/// `ika object lock`
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum LockCommand {
    /// List an object's locks
    #[command(effect = Reads)]
    List {
        /// The object
        name: String,
    },
    /// Show the holders of a lock
    #[command(effect = Reads)]
    Info {
        /// The object
        name: String,
        /// The lock
        lock: String,
    },
    /// Acquire a lock; it stays held after the command exits
    #[command(effect = Creates)]
    Get {
        /// The object
        name: String,
        /// The lock
        lock: String,
        /// Set the cookie that distinguishes holders within one client
        #[arg(long = "lock-cookie", default_value = "")]
        cookie: String,
        /// Set the tag, which must be the same for all holders of a shared lock
        #[arg(long = "lock-tag", default_value = "")]
        tag: String,
        /// Set a description for `lock info` to show
        #[arg(long = "lock-description", default_value = "")]
        description: String,
        /// Let the lock expire after this many seconds; 0 means never
        #[arg(long = "lock-duration", default_value_t = 0)]
        duration: u64,
        /// Set the type of the lock
        #[arg(long = "lock-type", value_enum, default_value_t = LockKindArgument::Exclusive)]
        kind: LockKindArgument,
    },
    /// Break another client's lock
    Break {
        /// The object
        name: String,
        /// The lock
        lock: String,
        /// The holder, such as client.17
        locker: String,
        /// Match the holder with this cookie
        #[arg(long = "lock-cookie", default_value = "")]
        cookie: String,
    },
}

/// How a lock is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum LockKindArgument {
    /// One holder
    Exclusive,
    /// Any number of holders with the same tag
    Shared,
}

/// `ika object bench`
#[derive(Debug, Clone, Args)]
pub(crate) struct BenchArguments {
    /// The duration in seconds
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    pub seconds: u64,
    /// The workload; reads use the objects that `write --no-cleanup` left
    #[arg(value_enum)]
    pub mode: BenchMode,
    /// Set the size of each write, such as 4K or 4M; reads use the size that was written
    #[arg(long, short, value_parser = parse_size, default_value = "4M")]
    pub block_size: u64,
    /// Set the object size, a multiple of the block size [default: the block size]
    #[arg(long, short = 'O', value_parser = parse_size)]
    pub object_size: Option<u64>,
    /// Write at most this many objects
    #[arg(long)]
    pub max_objects: Option<u64>,
    /// Keep up to this many operations in flight
    #[arg(long = "concurrent-ios", short = 't', alias = "threads", default_value_t = 16,
          value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub threads: u32,
    /// Keep the objects for a later read benchmark
    #[arg(long)]
    pub no_cleanup: bool,
    /// Write object data (the default without a --write option)
    #[arg(long)]
    pub write_object: bool,
    /// Write each block as an omap value
    #[arg(long)]
    pub write_omap: bool,
    /// Write each block as an xattr
    #[arg(long)]
    pub write_xattr: bool,
    /// Name the run, so that concurrent runs do not interfere
    #[arg(long, default_value = crate::object::bench::RUN_NAME_DEFAULT)]
    pub run_name: String,
}

/// `ika object load-gen`
#[derive(Debug, Clone, Args)]
pub(crate) struct LoadGenArguments {
    /// Read and write this many objects
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub num_objects: u32,
    /// Set the minimum object size, such as 64K
    #[arg(long, value_parser = parse_size, default_value = "1K")]
    pub min_object_size: u64,
    /// Set the maximum object size
    #[arg(long, value_parser = parse_size, default_value = "4M")]
    pub max_object_size: u64,
    /// Set the minimum size of a read or write
    #[arg(long, value_parser = parse_size, default_value = "1K")]
    pub min_op_len: u64,
    /// Set the maximum size of a read or write
    #[arg(long, value_parser = parse_size, default_value = "2M")]
    pub max_op_len: u64,
    /// Keep up to this many operations in flight
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub max_ops: u32,
    /// Keep up to this many bytes in flight
    #[arg(long, value_parser = parse_size, default_value = "10M")]
    pub max_backlog: u64,
    /// Set the percentage of operations that are reads
    #[arg(long, default_value_t = 80, value_parser = clap::value_parser!(u32).range(0..=100))]
    pub read_percent: u32,
    /// Set the target throughput in bytes per second
    #[arg(long, value_parser = parse_size, default_value = "5M")]
    pub target_throughput: u64,
    /// Run for this many seconds
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    pub run_length: u64,
    /// Align offsets to a multiple of this size
    #[arg(long, value_parser = parse_size, default_value = "1")]
    pub offset_align: u64,
}

/// What is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum BenchMode {
    /// Write new objects
    Write,
    /// Read objects in the order they were written
    Seq,
    /// Read objects in random order
    Rand,
}

impl BenchMode {
    pub fn name(self) -> &'static str {
        match self {
            Self::Write => "write",
            Self::Seq => "seq",
            Self::Rand => "rand",
        }
    }
}
