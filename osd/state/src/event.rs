//! What an OSD hears and what it answers.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use auth::OsdCapabilities;
use bytes::Bytes;
use map::EffectiveSettings;
use osd_pg::{CallOutcomes, ClassCalls, SessionId, Ticket};
use types::{
    BootNonce, EntityName, Epoch, OsdId, Result, ShardedPgId, StoreRead, StoreReadResult, StoreUsage, Transaction,
};
use wire::{ControlReply, ControlRequest, MapShare, Message, Ping, Pong, StatisticsReport};

use crate::{Placed, PlacementJob};

/// Who is at the other end of a session that was opened to this OSD.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// Its proven name.
    pub entity: EntityName,
    /// Its process.
    pub nonce: BootNonce,
    /// What a client may do; `None` for daemons, which may do all that is theirs.
    pub capabilities: Option<OsdCapabilities>,
    /// The client id that its ticket proves. `None` for daemons and for clients of the first release.
    pub client: Option<types::ClientId>,
    /// The release of its program.
    pub release: types::Release,
}

/// Whose question to the store it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Owner {
    /// A placement group's.
    Pg(ShardedPgId),
    /// The OSD's own.
    Osd,
}

/// What the OSD hears.
#[derive(Debug, Clone)]
pub enum Event {
    /// Maps from the monitors' subscription.
    Maps(MapShare),
    /// The monitors' reply to a request for maps.
    RequestedMaps {
        /// The epoch that the request named.
        have: Epoch,
        /// The maps after it.
        share: MapShare,
    },
    /// Somebody opened a session to this OSD.
    SessionOpened {
        /// Its number.
        session: SessionId,
        /// Who.
        peer: Peer,
    },
    /// A session that was opened to this OSD is gone.
    SessionClosed(SessionId),
    /// A message came on a session that was opened to this OSD.
    Message {
        /// Which session.
        session: SessionId,
        /// What.
        message: Message,
    },
    /// The session that this OSD opened to another broke: what was sent on it may be lost.
    PeerReset(OsdId),
    /// The address refuses connections at which this life of the other was registered.
    PeerRefused {
        /// Who.
        osd: OsdId,
        /// Which life was looked for; the map may know another one by now.
        nonce: BootNonce,
    },
    /// These commits are durable, oldest first. Commits become durable in the order asked for.
    Committed(Vec<(Owner, Ticket)>),
    /// The store's answers.
    ReadDone {
        /// Whose.
        owner: Owner,
        /// To which question.
        ticket: Ticket,
        /// One for each.
        results: Vec<Result<StoreReadResult>>,
    },
    /// The answers to [`Action::Call`].
    Called {
        /// Whose.
        pg: ShardedPgId,
        /// To which question.
        ticket: Ticket,
        /// The store's, one for each question.
        results: Vec<Result<StoreReadResult>>,
        /// The class methods'.
        outcomes: CallOutcomes,
    },
    /// A class method of an [`Action::Call`] has panicked, so no [`Event::Called`] follows.
    CallAborted {
        /// The PG.
        pg: ShardedPgId,
        /// The call.
        ticket: Ticket,
    },
    /// The monitors' reply to any other [`Action::AskMonitors`]. A request without a reply is repeated.
    MonitorsAnswered(Box<ControlReply>),
    /// How full the store is; the answer to [`Action::MeasureUsage`].
    Usage(StoreUsage),
    /// The worker has waited this long for a CPU since the previous such event.
    CpuWait(Duration),
    /// The result of [`Action::Place`].
    Placed(Box<Placed>),
    /// The machine's deadline has come.
    Tick,
}

/// A change to the OSD's own small values in the store; `None` removes.
pub type ConfigChange = (Vec<u8>, Option<Bytes>);

/// What the OSD wants done.
#[derive(Debug, Clone)]
pub enum Action {
    /// On a session that was opened to this OSD.
    Reply {
        /// Which.
        session: SessionId,
        /// What.
        message: Message,
    },
    /// To another OSD, on the session that this OSD keeps to it.
    Send {
        /// To whom.
        to: OsdId,
        /// Its public or its cluster address. The address can change while the nonce stays the same.
        address: SocketAddr,
        /// Which life of its process is expected there.
        nonce: BootNonce,
        /// What.
        message: Message,
    },
    /// A heartbeat that is sent as with [`Action::Send`], and padded by [`crate::heartbeat_padding_bytes`].
    PaddedPing {
        /// The peer.
        to: OsdId,
        /// Its public or its cluster address.
        address: SocketAddr,
        /// Its process.
        nonce: BootNonce,
        /// The heartbeat.
        ping: Ping,
    },
    /// The reply to the heartbeat of an OSD that is down, padded by [`crate::heartbeat_padding_bytes`].
    PaddedPong {
        /// The session on which the heartbeat arrived.
        session: SessionId,
        /// The reply.
        pong: Pong,
    },
    /// The other OSD is down or has moved: close the session to it and forget what is queued.
    Disconnect(OsdId),
    /// Must be durable before `Event::Committed` says so.
    Commit {
        /// Whose.
        owner: Owner,
        /// Which.
        ticket: Ticket,
        /// The change.
        transaction: Transaction,
    },
    /// The OSD's own small values; take their place in the order of commits, nobody waits for them.
    StoreConfig(Vec<ConfigChange>),
    /// Questions to the store, after every commit asked for before them; each may see later ones too.
    Read {
        /// Whose.
        owner: Owner,
        /// Which.
        ticket: Ticket,
        /// The questions.
        reads: Vec<StoreRead>,
    },
    /// Questions to the store, and class methods to be run on the answers of the same moment.
    Call {
        /// Whose.
        pg: ShardedPgId,
        /// Which.
        ticket: Ticket,
        /// The questions.
        reads: Vec<StoreRead>,
        /// The methods.
        calls: Box<ClassCalls>,
    },
    /// Run this job on another thread. No new map takes effect before its [`Event::Placed`].
    Place(Box<PlacementJob>),
    /// To the monitors, whichever answers first.
    AskMonitors(Box<ControlRequest>),
    /// To the active manager.
    Report {
        /// Where it listens.
        manager: SocketAddr,
        /// What.
        report: Box<StatisticsReport>,
    },
    /// Look how full the store is, and say it with `Event::Usage`.
    MeasureUsage,
    /// What operators chose for this OSD has changed; what of it concerns the shell is to be carried out.
    Settings(Arc<EffectiveSettings>),
    /// This device must not serve: its id belongs to another device now, or the cluster says so.
    Stop {
        /// Why, for the log and the operator.
        reason: String,
    },
}
