//! The command lines.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use backup::Source;
use clap::{Args, Subcommand};
use cli::{
    Connection, Declare,
    Effect::{Creates, Reads},
    parse_rate,
};
use jobs::Retention;
use mirror::Resource;

const SOURCES_HELP: &str = "image:POOL/[NAMESPACE/]IMAGE, volume:FS[/SUBVOLUME], bucket:NAME, objects:POOL for \
                            the objects written with librados, cluster for the monitors' store and the S3 users, or \
                            all for everything that exists at each run";

const RESOURCE_HELP: &str = "pool:POOL, image:POOL/[NAMESPACE/]IMAGE, fs:FS or volume:FS[/SUBVOLUME]";

/// The families of commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create, verify, restore and schedule backups of images, volumes, buckets and the cluster's state
    Backup(Family<BackupVerb>),
    /// Manage the directories, S3 services and clusters that receive backups, replicas and mirrors
    Remote(Family<RemoteVerb>),
    /// List and control scheduled and background jobs, or run a worker for them
    Job(Family<JobVerb>),
    /// Schedule snapshots with a retention
    Schedule(Family<ScheduleVerb>),
}

impl Command {
    /// The options of `ika job worker`, which the program runs as a daemon. `None` for every other command.
    pub fn worker(&self) -> Option<(&Connection, &WorkerOptions)> {
        match self {
            Self::Job(Family { connection, verb: JobVerb::Worker(options) }) => Some((connection, options)),
            _ => None,
        }
    }
}

/// `ika mirror`
pub type MirrorCommand = Family<MirrorVerb>;

/// A family of commands with the options that all have.
#[derive(Debug, Args)]
pub struct Family<Verb: Subcommand> {
    #[command(flatten)]
    pub(crate) connection: Connection,
    #[command(subcommand)]
    pub(crate) verb: Verb,
}

/// What opens a repository. An S3 key comes from the environment.
#[derive(Debug, Args)]
pub struct Secrets {
    /// Read the repository's passphrase from this file, or from standard input for `-`
    #[arg(long, value_name = "FILE")]
    pub passphrase_file: Option<PathBuf>,
    /// Sign S3 requests for this region [default: $AWS_DEFAULT_REGION, or us-east-1]
    #[arg(long, value_name = "REGION")]
    pub region: Option<String>,
    /// Trust only the certificate authorities and server certificates in this PEM file [default: $SSL_CERT_FILE, or
    /// those of the host]
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct Place {
    /// The name of a remote; or, without a cluster, a path that contains `/` or s3:URL, with --passphrase-file
    #[arg(value_name = "REMOTE")]
    pub remote: String,
    #[command(flatten)]
    pub secrets: Secrets,
}

#[derive(Debug, Args)]
pub struct Rate {
    /// Transfer at most this many bytes per second from or to the cluster, such as 50M
    #[arg(long, value_name = "SIZE", value_parser = parse_rate)]
    pub limit: Option<u64>,
}

#[derive(Debug, Args)]
pub struct Timing {
    /// Run at this interval, such as 1h or 1d
    #[arg(long, value_name = "DURATION", value_parser = types::parse_duration)]
    pub every: Duration,
    /// Run first at this time of day in UTC [default: now]
    #[arg(long, value_name = "HH:MM", value_parser = parse_time_of_day)]
    pub at: Option<u64>,
    /// Change the job if it exists
    #[arg(long)]
    pub replace: bool,
}

#[derive(Debug, Subcommand)]
pub enum RemoteVerb {
    /// Add a remote, and create its repository if it has none; an S3 key comes from $AWS_ACCESS_KEY_ID and
    /// $AWS_SECRET_ACCESS_KEY, an AWS profile or a role
    #[command(mut_arg("passphrase_file", |it| it.required_unless_present_any(["peer_config", "for_replication"])))]
    Add {
        /// The remote's name
        #[arg(value_name = "NAME")]
        remote: String,
        /// A directory, or s3:https://HOST/BUCKET[/PREFIX]
        #[arg(verbatim_doc_comment, required_unless_present = "peer_config")]
        #[allow(rustdoc::bare_urls, rustdoc::broken_intra_doc_links, reason = "this is help text")]
        location: Option<String>,
        #[command(flatten)]
        secrets: Secrets,
        /// Add the ika cluster of this configuration file for mirrors, with the key of the entity that it names
        #[arg(long, value_name = "FILE")]
        #[arg(conflicts_with_all = ["location", "passphrase_file", "region", "ca_file", "for_replication"])]
        peer_config: Option<PathBuf>,
        /// Add an S3 service for bucket replication, without a repository
        #[arg(long, conflicts_with = "passphrase_file")]
        for_replication: bool,
        /// Change the remote if it exists, for example to give it a new key
        #[arg(long)]
        replace: bool,
    },
    /// List the remotes, without their secrets
    #[command(effect = Reads)]
    Ls,
    /// Forget a remote and its secrets; its backups stay
    Rm {
        /// The remote's name
        #[arg(value_name = "NAME")]
        remote: String,
    },
}

#[derive(Debug, Subcommand)]
pub enum BackupVerb {
    /// Back up each source now
    #[command(effect = Creates)]
    Create {
        #[command(flatten)]
        place: Place,
        #[arg(required = true, value_name = "SOURCE", help = SOURCES_HELP)]
        sources: Vec<Source>,
        #[command(flatten)]
        rate: Rate,
        /// Leave the work to a worker, as a job with this name
        #[arg(long, value_name = "JOB", conflicts_with_all = ["passphrase_file", "region", "ca_file"])]
        background: Option<String>,
    },
    /// List the backups, oldest first
    #[command(effect = Reads)]
    Ls {
        #[command(flatten)]
        place: Place,
        /// List only the backups of these sources
        #[arg(value_name = "SOURCE")]
        sources: Vec<Source>,
    },
    /// List the files or objects in a backup
    #[command(effect = Reads)]
    Files {
        #[command(flatten)]
        place: Place,
        /// The id of a backup, or a source for its newest backup
        backup: String,
        /// List only this file or directory of a volume, or this key or prefix/ of a bucket
        path: Option<String>,
    },
    /// Write one file or object of a backup to a new local file; an object under a customer key stays encrypted
    #[command(effect = Reads)]
    Get {
        #[command(flatten)]
        place: Place,
        /// The id of a backup, or a source for its newest backup
        backup: String,
        /// The file's path in a volume, or the object's key, as `backup files` shows it
        path: String,
        /// The new file
        file: PathBuf,
    },
    /// Show the schedules with their last verification, and the newest backup of each source
    #[command(effect = Reads)]
    Status,
    /// Read backups and check all their data
    #[command(effect = Reads)]
    Verify {
        #[command(flatten)]
        place: Place,
        /// The id of a backup, or a source for its newest backup; `all` is the newest run [default: every backup]
        #[arg(value_name = "BACKUP")]
        backups: Vec<String>,
        /// Check only that all data exists, without reading it
        #[arg(long)]
        quick: bool,
    },
    /// Restore a backup, or a part of it, under a name that is not in use; or `all` into a cluster without data
    Restore(Restore),
    /// Start the jobs, replication, lifecycle rules, notifications and access logs that a restore of `all` has paused
    Resume,
    /// Remove backups; `backup prune` then frees their space
    Rm {
        #[command(flatten)]
        place: Place,
        /// The id of a backup
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
    },
    /// Expire old backups and retire the data that no backup needs; the next prune deletes that data
    Prune {
        #[command(flatten)]
        place: Place,
        /// Apply --keep only to these sources
        #[arg(value_name = "SOURCE", requires = "keep")]
        sources: Vec<Source>,
        /// Remove the backups of each source that rules such as "7d 4w 12M" do not keep [default: remove none]
        #[arg(long, value_name = "RULES")]
        keep: Option<Retention>,
        /// Keep the recent uploads of failed backups for their next attempts, as a schedule does
        #[arg(long)]
        keep_unfinished: bool,
        /// List the backups that would be removed, and change nothing
        #[arg(long, requires = "keep")]
        dry_run: bool,
    },
    /// Remove all locks of a repository; a backup or prune that is still running then fails
    Unlock {
        #[command(flatten)]
        place: Place,
    },
    /// Create a job that backs up the sources regularly
    #[command(mut_arg("every", |it| it.required(false).default_value("1d")))]
    Schedule {
        /// The job's name
        job: String,
        /// The name of a remote
        remote: String,
        #[arg(required = true, value_name = "SOURCE", help = SOURCES_HELP)]
        sources: Vec<Source>,
        #[command(flatten)]
        timing: Timing,
        /// Remove the job's backups that rules such as "7d 4w 12M" do not keep, and prune [default: keep all]
        #[arg(long, value_name = "RULES")]
        keep: Option<Retention>,
        /// Read a share of the job's backups in each run, so that all data is verified in this time; 0 for never
        /// [default: 30d]
        #[arg(long, value_name = "DURATION", value_parser = types::parse_duration)]
        verify_within: Option<Duration>,
        #[command(flatten)]
        rate: Rate,
    },
}

#[derive(Debug, Args)]
pub struct Restore {
    #[command(flatten)]
    pub place: Place,
    /// The id of a backup, or a source for its newest backup
    pub backup: String,
    /// Restore to this source of the same kind; for `cluster`, write its files to this new directory
    #[arg(long, value_name = "TARGET")]
    pub to: Option<String>,
    /// Restore only this file or directory of a volume, or the current objects with this key or prefix/ of a bucket
    #[arg(long, value_name = "PATH", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub path: Option<String>,
    /// Use a target that exists: an image moves to the trash, files and objects with the same names are replaced, and
    /// S3 users get the keys and IAM entities of the backup
    #[arg(long)]
    pub force: bool,
    /// Keep the data of a volume's files that have the saved size and modification time, to continue a restore
    #[arg(long, requires = "force")]
    pub skip_unchanged: bool,
    /// Give a bucket to this S3 user [default: its original owner]
    #[arg(long, value_name = "USER")]
    pub owner: Option<String>,
    /// Store an image's data in this pool, or in the image's pool for "" [default: its original data pool]
    #[arg(long, value_name = "POOL")]
    pub data_pool: Option<String>,
    /// Print the progress as a line of JSON on standard error each second, for the dashboard
    #[arg(long, hide = true)]
    pub report_progress: bool,
    #[command(flatten)]
    pub rate: Rate,
}

#[derive(Debug, Subcommand)]
pub enum ScheduleVerb {
    /// Create a job that takes snapshots regularly, and removes its own older ones
    Snapshot {
        /// The job's name, with which the snapshots' names begin
        job: String,
        /// image:POOL/IMAGE, volume:FS[/SUBVOLUME] or group:POOL/GROUP; up to 16, which are taken at one instant
        #[arg(required = true, value_name = "SOURCE")]
        #[allow(rustdoc::broken_intra_doc_links, reason = "this is help text")]
        sources: Vec<Source>,
        #[command(flatten)]
        timing: Timing,
        /// Keep the snapshots that rules such as "24h 7d 4w" select
        #[arg(long, value_name = "RULES")]
        keep: Retention,
    },
}

#[derive(Debug, Args)]
pub struct Enable {
    /// pool:POOL, fs:FS for a file system with all its subvolumes, or volume:FS[/SUBVOLUME]
    #[allow(rustdoc::broken_intra_doc_links, reason = "this is help text")]
    pub resource: Resource,
    /// The name of a remote that is an ika cluster
    pub remote: String,
    /// Use this pool or volume of the remote; a subvolume is created if it is missing [default: the same name]
    #[arg(long, value_name = "RESOURCE")]
    pub to: Option<Resource>,
    /// Store the data of new images or of a new subvolume in this pool of the remote
    #[arg(long, value_name = "POOL")]
    pub data_pool: Option<String>,
    /// Start a sync this often
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = types::parse_duration)]
    pub every: Duration,
    #[command(flatten)]
    pub rate: Rate,
    /// Give the job this name [default: such as mirror-pool-vms]
    #[arg(long, value_name = "JOB")]
    pub job: Option<String>,
    /// Change the job if it exists
    #[arg(long)]
    pub replace: bool,
}

#[derive(Debug, Subcommand)]
pub enum MirrorVerb {
    /// Create a job that sends a pool's primary images, or a primary volume, to another cluster
    Enable(Box<Enable>),
    /// Show the role and the lag of mirrored images and volumes, and of replicated buckets
    #[command(effect = Reads)]
    Status {
        #[arg(value_name = "RESOURCE", help = format!("Show only these: {RESOURCE_HELP}"))]
        resources: Vec<Resource>,
    },
    /// Make a primary a secondary, and wait until its last writes have reached the peer
    Demote {
        #[arg(help = RESOURCE_HELP)]
        resource: Resource,
        /// Do not wait for the last sync
        #[arg(long)]
        no_wait: bool,
    },
    /// Make a secondary the primary
    Promote {
        #[arg(help = RESOURCE_HELP)]
        resource: Resource,
        /// Promote although the primary was not demoted; its writes since the last sync are missing
        #[arg(long)]
        force: bool,
    },
    /// Let the next sync discard a secondary's writes that the primary never received
    Resync {
        #[arg(help = RESOURCE_HELP)]
        resource: Resource,
    },
    /// End a mirror in this cluster, and remove its job and its snapshots
    Disable {
        #[arg(help = RESOURCE_HELP)]
        resource: Resource,
        /// Make a secondary an ordinary image or volume, with the content of its last complete sync
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Args)]
pub struct Named {
    /// The job's name
    pub job: String,
}

#[derive(Debug, Subcommand)]
pub enum JobVerb {
    /// List the jobs with their state and progress
    #[command(effect = Reads)]
    Ls,
    /// Show a job's arguments and its last result
    #[command(effect = Reads)]
    Show(Named),
    /// Stop a job until it is resumed
    Pause(Named),
    /// Resume a paused job
    Resume(Named),
    /// Make a job due at once
    Run(Named),
    /// Stop and remove a job; its backups and snapshots stay
    Cancel(Named),
    /// Run the jobs that are due, until SIGTERM or SIGINT
    Worker(WorkerOptions),
}

/// `ika job worker`
#[derive(Debug, Args)]
// `--id` names the worker, so this replaces the connection's option.
#[command(arg = clap::Arg::new("entity_id").long("client-id").hide(true))]
pub struct WorkerOptions {
    /// The worker's name; `ika daemon job.ID` addresses it [default: the host name]
    #[arg(long, value_name = "ID")]
    pub id: Option<String>,
    /// Run this many jobs at once; one job of each kind may always run
    #[arg(long, value_name = "COUNT", default_value_t = 4, value_parser = clap::value_parser!(u8).range(1..=64))]
    pub(crate) jobs: u8,
    /// Let another worker take a job when this one has been silent for so long: 2s to 1h
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_lease)]
    pub(crate) lease: Duration,
    /// Serve metrics for Prometheus at this address, such as 127.0.0.1:9285
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) metrics: Option<SocketAddr>,
    /// Append log lines to this file; SIGHUP reopens it [default: standard error]
    #[arg(long, value_name = "FILE")]
    pub log: Option<PathBuf>,
    /// Format of log lines
    #[arg(long, value_name = "FORMAT", default_value = "text", value_parser = ["text", "json"])]
    pub log_format: String,
}

fn parse_lease(text: &str) -> Result<Duration, String> {
    let lease = types::parse_duration(text).map_err(|error| error.message)?;
    Some(lease).filter(|lease| (2..=3600).contains(&lease.as_secs())).ok_or_else(|| "expected 2s to 1h".to_owned())
}

/// Milliseconds since midnight.
fn parse_time_of_day(text: &str) -> Result<u64, String> {
    match text.split_once(':').map(|(hours, minutes)| (hours.parse::<u64>(), minutes.parse::<u64>())) {
        Some((Ok(hours @ 0..24), Ok(minutes @ 0..60))) => Ok((hours * 60 + minutes) * 60_000),
        _ => Err("expected a time of day such as 02:30".to_owned()),
    }
}
