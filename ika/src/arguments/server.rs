//! Arguments of `ika server`.

use std::path::PathBuf;

use clap::Args;

/// The options that the server stores, or that are for one start.
const NOT_IN_A_UNIT: [&str; 18] = [
    "s3_port",
    "dashboard_port",
    "mon_port",
    "listen",
    "tls_cert",
    "host",
    "monitors",
    "degraded",
    "accept_loss",
    "convert",
    "dry_run",
    "restore",
    "bucket",
    "cors_origin",
    "address",
    "console_address",
    "quiet",
    "run_as",
];

/// `ika server`
#[derive(Debug, Args)]
#[command(after_help = "IKA_ROOT_USER and IKA_ROOT_PASSWORD set the S3 access key and secret, and the dashboard's \
                        sign-in. IKA_ROOT_USER_FILE and IKA_ROOT_PASSWORD_FILE name files that hold them. Without \
                        these variables, the first start generates keys and prints them. MINIO_ROOT_USER and \
                        MINIO_ROOT_PASSWORD are aliases. `ika health --probe` checks that S3 is served.")]
pub struct Server {
    /// Directories for the data, one per disk; each must be new, empty or one of this server
    #[arg(value_name = "DIR", required = true)]
    pub directories: Vec<PathBuf>,
    /// Keep the journals and metadata of new OSDs in this directory on an SSD; repeat it for each SSD, and at each start
    #[arg(long, value_name = "DIR")]
    pub db_dir: Vec<PathBuf>,
    /// Port of S3 [default: 7480, or as before]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub s3_port: Option<u16>,
    /// Port of the dashboard [default: 8080, or as before]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub dashboard_port: Option<u16>,
    /// Port of the monitor, to which other hosts connect [default: 3300, a free port with --s3-port, or as before]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub mon_port: Option<u16>,
    /// Listen only on this IP address or DNS name; 0.0.0.0 means all IPv4 addresses, and :: all [default: ::, or as before]
    #[arg(long, value_name = "ADDRESS")]
    pub listen: Option<String>,
    /// Serve S3 and the dashboard over HTTPS with this PEM certificate chain; `none` for HTTP [default: as before]
    #[arg(long, value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,
    /// PEM private key of the certificate [default: the certificate's file]
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    /// Name of a new server in the CRUSH hierarchy [default: the hostname at the first start]
    #[arg(long, value_name = "NAME")]
    pub host: Option<String>,
    /// Run 1 monitor, or 3 once the directories are on three disks [default: 3 for a new server, or as before]
    #[arg(long, value_name = "COUNT", value_parser = ["1", "3"], hide_possible_values = true)]
    pub monitors: Option<String>,
    /// Start even if directories are missing or OSDs fail; an empty directory on a new disk gets a new OSD
    #[arg(long)]
    pub degraded: bool,
    /// Give up the directories that are missing or empty, also the first, and recreate their data from the others
    #[arg(long, conflicts_with_all = ["convert", "restore"])]
    pub accept_loss: bool,
    /// Convert a cluster directory of `ika up`; this cannot be undone
    #[arg(long)]
    pub convert: bool,
    /// Fail instead of creating a new server, so that missing mounts cannot start an empty one
    #[arg(long)]
    pub no_create: bool,
    /// Show what the new directories would do to the usable space and the safety, and start nothing
    #[arg(long, conflicts_with_all = ["accept_loss", "convert", "restore"])]
    pub dry_run: bool,
    /// Make this existing server start at boot with a systemd unit, and start it; other options keep their stored values
    #[arg(long, conflicts_with_all = NOT_IN_A_UNIT, conflicts_with = "uninstall")]
    pub install: bool,
    /// Stop and remove the unit of --install; the data stays without --delete-data
    #[arg(long, conflicts_with_all = NOT_IN_A_UNIT)]
    pub uninstall: bool,
    /// With --uninstall, also delete all of the server's data; this cannot be undone
    #[arg(long, requires_all = ["uninstall", "yes_i_really_mean_it"], conflicts_with_all = NOT_IN_A_UNIT, conflicts_with = "install")]
    pub delete_data: bool,
    /// Confirm --delete-data
    #[arg(long, requires = "delete_data")]
    pub yes_i_really_mean_it: bool,
    /// Fill a new server from the newest backup of `all` in this directory or s3:URL; later starts restore nothing
    #[arg(long, value_name = "LOCATION", requires = "passphrase_file", conflicts_with = "convert")]
    pub restore: Option<String>,
    /// Read the passphrase for --restore from this file; an S3 key comes from $AWS_ACCESS_KEY_ID and
    /// $AWS_SECRET_ACCESS_KEY, an AWS profile or a role
    #[arg(long, value_name = "FILE", requires = "restore")]
    pub passphrase_file: Option<PathBuf>,
    /// Restore the backup of `all` with this id instead of the newest
    #[arg(long, value_name = "ID", requires = "restore")]
    pub restore_backup: Option<String>,
    /// Trust only the certificate authorities in this PEM file for --restore
    #[arg(long, value_name = "FILE", requires = "restore")]
    pub restore_ca_file: Option<PathBuf>,
    /// Create this bucket for the user root unless it exists; may be repeated [default: $IKA_BUCKETS, separated by commas]
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub bucket: Vec<String>,
    /// Let pages of this origin use buckets without CORS rules; `*` for all; may be repeated [default: none, or as before]
    #[arg(long, value_name = "ORIGIN", value_delimiter = ',')]
    pub cors_origin: Vec<String>,
    /// MinIO's form of --listen and --s3-port, such as :9000
    #[arg(long, value_name = "HOST:PORT", conflicts_with_all = ["listen", "s3_port"])]
    pub address: Option<String>,
    /// MinIO's form of --dashboard-port, such as :9001
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "dashboard_port")]
    pub console_address: Option<String>,
    /// Omit the addresses from the message that the server is ready
    #[arg(long)]
    pub quiet: bool,
    /// Start as root, give the empty directories to this user, and run as that user: UID:GID, a UID or a name
    #[arg(long, env = "IKA_RUN_AS", value_name = "USER", value_parser = super::nfs::parse_user)]
    pub run_as: Option<(u32, u32)>,
}
