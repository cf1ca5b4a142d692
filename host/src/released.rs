//! Public types that programs may match exhaustively, so they list only the daemons of release 2. The crate itself uses
//! the types of `plan`.

/// A kind of daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// A monitor.
    Mon,
    /// An OSD.
    Osd,
    /// A manager.
    Mgr,
    /// An S3 gateway.
    S3,
    /// An NBD server.
    Nbd,
}

/// One daemon of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Daemon {
    /// The kind of daemon.
    pub role: Role,
    /// The full name: `mon.a`, `osd.0`, `mgr.x`, `s3.a`.
    pub name: String,
    /// The part of the name after the dot.
    pub id: String,
}
