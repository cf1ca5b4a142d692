//! Arguments of `ika csi`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use super::daemon::LogFormat;

const STATE_DIRECTORY_DEFAULT: &str = "/run/ika/csi";

/// `ika csi`
#[derive(Debug, Args)]
pub struct Csi {
    /// The subcommand
    #[command(subcommand)]
    pub verb: CsiVerb,
    /// Format of log lines
    #[arg(long, global = true, value_enum, value_name = "FORMAT", default_value_t = LogFormat::Text)]
    pub log_format: LogFormat,
}

/// The processes of the CSI drivers. A service runs until SIGTERM or SIGINT.
#[derive(Debug, Subcommand)]
pub enum CsiVerb {
    /// Serve the controller service, which manages volumes and snapshots
    Controller {
        #[command(flatten)]
        plugin: Plugin,
        /// The cluster configuration file, which names the key
        /// [default: $IKA_CONFIG, or ika.toml in ika-data, /etc/ika or /var/lib/ika]
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        /// Start even if the configuration file does not exist yet
        #[arg(long, requires = "config")]
        config_may_be_missing: bool,
    },
    /// Serve the node service, which mounts volumes for workloads; needs root and a mounter
    Node {
        #[command(flatten)]
        plugin: Plugin,
        /// The unique name of this node [default: the hostname]
        #[arg(long, value_name = "NAME")]
        node_id: Option<String>,
        /// Leave a pod's fsGroup to the kubelet instead of applying it to file volumes
        #[arg(long)]
        no_mount_group: bool,
        /// The mounter's state directory
        #[arg(long, value_name = "DIR", default_value = STATE_DIRECTORY_DEFAULT)]
        state_dir: PathBuf,
    },
    /// Serve the devices and FUSE mounts of this host's node services; needs root
    Mounter {
        /// The cluster configuration file, which names the key
        /// [default: $IKA_CONFIG, or ika.toml in ika-data, /etc/ika or /var/lib/ika]
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        /// Start even if the configuration file does not exist yet
        #[arg(long, requires = "config")]
        config_may_be_missing: bool,
        /// Keep the socket and the list of volumes here; a reboot should empty the directory
        #[arg(long, value_name = "DIR", default_value = STATE_DIRECTORY_DEFAULT)]
        state_dir: PathBuf,
    },
    /// Serve one file volume; `ika csi mounter` starts this process
    Worker {
        /// The cluster configuration file
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
    },
    /// Check that a controller, node service or mounter replies
    Probe {
        /// The path of its socket
        socket: PathBuf,
    },
}

/// The options that the controller and the node service of one driver share.
#[derive(Debug, Args)]
pub struct Plugin {
    /// The kind of volumes
    #[arg(long, value_enum, value_name = "KIND")]
    pub driver: VolumeKind,
    /// The name that StorageClasses use [default: KIND.csi.ika.io]
    #[arg(long, value_name = "NAME")]
    pub driver_name: Option<String>,
    /// The socket to listen on, as unix:///PATH
    #[arg(long, value_name = "ENDPOINT", env = "CSI_ENDPOINT")]
    pub endpoint: String,
}

/// What a driver's volumes are.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum VolumeKind {
    /// Block images: raw, ext4 or XFS
    Block,
    /// Shared subvolumes of a file system
    File,
}
