//! The control plane: what daemons, clients and operators ask of monitors and managers.
//!
//! Reports (`Beacon`, `Failure`, statistics) are not replicated; whoever sent one sends it again until a map shows
//! its effect or a new leader asks. Everything else is answered only when its effect is agreed on.

use std::{collections::BTreeMap, fmt, net::SocketAddr, time::Duration};

use bytes::Bytes;
use types::{BootNonce, ClientId, Epoch, Error, LogVersion, OsdId, OsdUuid, PgId, StoreUsage};

use crate::{ClusterDigest, MapShare, MdsBeacon, StatisticsReport};

/// Names a command once and for ever, so that a repeat gets the first answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommandId {
    /// Who asks: 64 random bits drawn by the asking process at its start.
    pub asker: u64,
    /// The asker's count, from one.
    pub sequence: u64,
}

impl CommandId {
    /// For read-only commands and reports, whose ids the monitors do not record.
    #[doc(hidden)]
    pub const UNRECORDED: Self = Self { asker: 0, sequence: u64::MAX };

    /// The request for a command with this id.
    #[doc(hidden)]
    pub fn request(self, prefix: &str, arguments: &[(&str, &str)], input: impl Into<Bytes>) -> ControlRequest {
        let arguments = arguments.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
        ControlRequest::Command(CommandRequest { id: self, prefix: prefix.to_owned(), arguments, input: input.into() })
    }
}

/// A command: Ceph's grammar, already cut into prefix and named arguments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandRequest {
    /// Its name.
    pub id: CommandId,
    /// The words, for example `osd pool create`.
    pub prefix: String,
    /// Named arguments as text; the command table validates them.
    pub arguments: BTreeMap<String, String>,
    /// Bulk input: a CRUSH map, say.
    pub input: Bytes,
}

/// A command's answer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CommandAnswer {
    /// One sentence for a human; may be empty.
    pub status: String,
    /// JSON, or raw bytes for commands that say so; may be empty.
    pub output: Bytes,
}

/// An OSD's introduction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OsdBoot {
    /// Its number.
    pub osd: OsdId,
    /// Its life.
    pub uuid: OsdUuid,
    /// Its process.
    pub nonce: BootNonce,
    /// Its data plane.
    pub address: SocketAddr,
    /// Its host; becomes its place in the CRUSH tree when it has none yet.
    pub host: String,
    /// Its size in bytes; becomes its first CRUSH weight (1.0 for each TiB).
    pub total_bytes: u64,
    /// Newest map it has.
    pub newest_map: Epoch,
}

/// An OSD's report of its listener on the cluster network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterListener {
    /// The sender.
    pub osd: OsdId,
    /// The sender's process.
    pub nonce: BootNonce,
    /// The listening address; `None` if the host has no address on the cluster network.
    pub address: Option<SocketAddr>,
    /// Whether the OSD's probe of other hosts has succeeded.
    pub is_connected: bool,
}

/// Why an OSD is reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureEvidence {
    /// It did not answer for so long.
    Silent(Duration),
    /// Its registered address refuses connections, seen from the network stack that it lived in: nothing but its death
    /// can be the reason.
    Refused,
    /// Its registered address refuses connections, seen from elsewhere. It is as good as silence, only sooner; but a
    /// firewall may refuse in its place, so it proves nothing.
    Closed,
    /// It answers again; the report is taken back.
    Recovered,
}

/// A report on another OSD. An OSD that has skipped maps reports itself, with [`FailureEvidence::Closed`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OsdFailure {
    /// Who reports.
    pub reporter: OsdId,
    /// On whom.
    pub target: OsdId,
    /// On which life of its process.
    pub nonce: BootNonce,
    /// What was seen.
    pub evidence: FailureEvidence,
}

/// Bytes that nothing may show.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret {
    /// As they are.
    pub bytes: Bytes,
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

/// A client id with the proof that the monitors issued it to this client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientClaim {
    /// The id.
    pub client: ClientId,
    /// The proof from [`ControlReply::Client`].
    pub proof: Secret,
}

/// What is asked.
#[derive(Debug, Clone, PartialEq)]
pub enum ControlRequest {
    /// A command; may go to any monitor.
    Command(CommandRequest),
    /// A number for a new client; answered with `ClientId`.
    NewClient(CommandId),
    /// Maps after this epoch, from the monitor that is asked.
    GetMaps {
        /// What the asker has.
        have: Epoch,
    },
    /// An OSD introduces itself; sent again until a map shows it up.
    Boot(OsdBoot),
    /// An OSD is alive; every few seconds.
    Beacon {
        /// Which.
        osd: OsdId,
        /// Its process.
        nonce: BootNonce,
        /// Its map.
        epoch: Epoch,
        /// Lowest epoch that its PGs still need.
        lowest_needed: Epoch,
        /// How full it is.
        usage: StoreUsage,
    },
    /// A report that an OSD has failed.
    Failure(OsdFailure),
    /// An OSD stops on purpose; answered when the map shows it down.
    Farewell {
        /// Which.
        osd: OsdId,
        /// Its process.
        nonce: BootNonce,
    },
    /// An OSD's process ended without a farewell; said in its name by the witness beside it.
    Died {
        /// Which.
        osd: OsdId,
        /// Its process.
        nonce: BootNonce,
    },
    /// A primary wants its `up_thru` raised before it serves.
    UpThru {
        /// Which.
        osd: OsdId,
        /// Its process.
        nonce: BootNonce,
        /// To at least this.
        epoch: Epoch,
    },
    /// A primary wants a temporary acting set; an empty one ends it.
    PgTemp {
        /// Who asks.
        osd: OsdId,
        /// The map that it had.
        epoch: Epoch,
        /// The sets. From release 4 on, the set of an erasure-coded PG may have one entry more than the pool has
        /// shards, which names the primary. Older monitors ignore such a set.
        sets: Vec<(PgId, Vec<OsdId>)>,
    },
    /// A primary has peered a new PG for the first time.
    PgCreated {
        /// Which.
        pgs: Vec<PgId>,
    },
    /// Placement groups that are about to be merged have come to rest.
    MergeReady {
        /// Who leads them.
        osd: OsdId,
        /// Which, by which map, and their newest log entries.
        pgs: Vec<(PgId, Epoch, LogVersion)>,
    },
    /// A manager is alive and would serve.
    ManagerBeacon {
        /// Its name.
        name: String,
        /// Its control plane.
        address: SocketAddr,
        /// Its process.
        nonce: BootNonce,
        /// What the active one knows.
        digest: Option<Box<ClusterDigest>>,
    },
    /// To the active manager: an OSD's report.
    Statistics(Box<StatisticsReport>),
    /// Between monitors: the consensus library's own words.
    Consensus {
        /// Which call.
        method: String,
        /// In the library's own encoding.
        body: Bytes,
    },
    /// Between monitors: a request that only the leader can answer, passed on with who first asked.
    Forwarded {
        /// Who asked.
        asker: types::EntityName,
        /// What.
        request: Box<ControlRequest>,
        /// The release number of the original sender. Monitors of the first release do not forward it.
        release: Option<u32>,
    },
    /// Requests a ticket for OSDs, bound to the claimed client id. Clients of the first release send no claim.
    GetTicket(Option<ClientClaim>),
    /// A daemon wants the keys that open tickets for its service.
    GetTicketKeys,
    /// A host that joins wants the key that its daemons prove.
    GetClusterKey,
    /// A metadata server is alive.
    MdsBeacon(MdsBeacon),
    /// Requests a ticket for metadata servers, bound to the claimed client id.
    GetMdsTicket(ClientClaim),
    /// A daemon requests a ticket for managers.
    GetManagerTicket,
    /// An OSD reports its cluster address, until the map shows it as active. Sent only if `cluster_network` is set.
    ClusterListener(ClusterListener),
}

/// What is answered.
#[derive(Debug, Clone, PartialEq)]
pub enum ControlReply {
    /// Noted or done.
    Done,
    /// A command's answer.
    Answer(CommandAnswer),
    /// A new client id, and the proof for its [`ClientClaim`]. Monitors of the first release send no proof.
    Client(ClientId, Option<Secret>),
    /// Maps.
    Maps(MapShare),
    /// The consensus library's own words.
    Consensus(Bytes),
    /// Refused.
    Failed(Error),
    /// A ticket, in the layout of `auth`.
    Ticket {
        /// For the service; its owner cannot read it.
        ticket: Bytes,
        /// What its owner proves to know.
        secret: Secret,
        /// When a new one should be asked for. It is good for about twice as long.
        renew_after: Duration,
    },
    /// The keys that open tickets, in the layout of `auth`.
    TicketKeys {
        /// All of them.
        keys: Secret,
        /// When to ask again.
        renew_after: Duration,
    },
    /// The cluster key.
    ClusterKey(Secret),
}

impl ControlReply {
    /// The reply to a command, or the refusal.
    #[doc(hidden)]
    pub fn into_answer(self) -> Result<CommandAnswer, Error> {
        match self {
            Self::Answer(answer) => Ok(answer),
            Self::Failed(error) => Err(error),
            _ => Err(Error::internal("the daemon sent an unexpected reply to a command")),
        }
    }
}
