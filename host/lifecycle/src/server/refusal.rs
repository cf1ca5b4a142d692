//! Why a server does not start. Each message names a remedy.

use std::fmt;

/// The advice for a directory that hangs, after "omit it and".
pub const WITHOUT_DIRECTORY: &str = "add --degraded, or --accept-loss to give it up";

/// A field is the name of a directory, or the cause as the caller has observed it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    Hung(String),
    /// A directory that is or may be the cluster directory cannot be used.
    Inaccessible(String),
    /// A further directory cannot be used.
    Unusable(String),
    Unmounted(String),
    /// `newer` is the index of the newer one, if both belong to one server.
    TwoClusters {
        names: [String; 2],
        newer: Option<usize>,
    },
    NoCreate(String),
    NothingToContinue,
    FirstMissing(String),
    FirstNotLost(String),
    MoreMissing(String),
    OtherCluster {
        name: String,
        cluster: String,
    },
    SameOsd([String; 2]),
    UnknownOsd {
        name: String,
        main: String,
    },
    OsdMissing {
        id: Option<u32>,
        last_seen: String,
    },
    TooFewMonitors,
    MonitorMissing,
    MonitorDamaged(String),
    MonitorFailed(String),
    NoQuorum(String),
    DaemonsFailed(String),
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Hung(cause) => write!(f, "{cause}; to start without it, omit it and {WITHOUT_DIRECTORY}"),
            Self::Inaccessible(cause) | Self::Unmounted(cause) | Self::MonitorFailed(cause) => f.write_str(cause),
            Self::Unusable(cause) => write!(f, "{cause}; --degraded starts the server without that directory"),
            Self::TwoClusters { names, newer } => {
                write!(f, "both {} and {} hold a cluster: expected one", names[0], names[1])?;
                let Some((older, newer)) = newer.map(|index| (&names[1 - index], &names[index])) else { return Ok(()) };
                write!(f, "; {older} is the former first directory and out of date, so omit it, and keep {newer}")
            }
            Self::NoCreate(main) => write!(f, "{main} holds no server, and --no-create is given; is it mounted?"),
            Self::NothingToContinue => f.write_str(
                "no directory holds a server, so --accept-loss has nothing to continue from; check the mounts, or use \
                 --restore",
            ),
            Self::FirstMissing(name) => write!(
                f,
                "{name} belongs to a server whose first directory, with ika.toml, is missing; mount it and name it \
                 too. If it is lost, start with --accept-loss"
            ),
            Self::FirstNotLost(name) => {
                write!(f, "the server's first directory {name} is not lost; name it too, or empty it if it is damaged")
            }
            Self::MoreMissing(last_seen) => write!(
                f,
                "besides the first directory, the one last seen at {last_seen} is missing, and may have newer data; \
                 mount it and name it, or add --degraded to give it up too"
            ),
            Self::OtherCluster { name, cluster } => write!(f, "{name} belongs to another cluster, {cluster}"),
            Self::SameOsd([name, other]) => write!(f, "{name} and {other} hold the same OSD: one is a copy"),
            Self::UnknownOsd { name, main } => write!(
                f,
                "{name} holds an OSD that this server does not have; omit the directory, or empty it. If {main} is an \
                 older copy, empty that instead, and start with --accept-loss"
            ),
            Self::OsdMissing { id, last_seen } => write!(
                f,
                "the directory of {}, last seen at {last_seen}, is missing or empty; mount it and name it on the \
                 command line. If it is lost, start with --accept-loss; --degraded starts without it for now",
                id.map_or_else(|| "a new OSD".to_owned(), |id| format!("osd.{id}"))
            ),
            Self::TooFewMonitors => f.write_str(
                "too few of the server's monitors are left for a quorum; mount and name all its directories, or add \
                 --accept-loss to rebuild the monitors from their backups",
            ),
            Self::MonitorMissing => {
                f.write_str("the monitor's directory is missing; --accept-loss recreates it from `backups/monitors`")
            }
            Self::MonitorDamaged(failure) => {
                write!(f, "{failure}. On this server, --accept-loss rebuilds the monitor from its backup")
            }
            Self::NoQuorum(failure) => write!(
                f,
                "{failure}\nThe server's monitors have no quorum. If a store is damaged, move that monitor's directory \
                 aside, and start with --accept-loss"
            ),
            Self::DaemonsFailed(failure) => write!(f, "{failure}; --degraded starts the server all the same"),
        }
    }
}

impl std::error::Error for Refusal {}
