//! An OSD's report of gray failures (decision 0560). It is sent from release 5 on, as the input of a command that older
//! monitors refuse.

use std::time::Duration;

use types::OsdId;

use crate::{CommandId, ControlRequest, encode_fault_report};

/// The heartbeats that an OSD exchanged with one peer on another host during [`FaultReport::WINDOW`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct SlowLink {
    /// The peer.
    pub peer: OsdId,
    /// The heartbeats that the peer replied to.
    pub pings: u32,
    /// The number of replies that took at least [`Self::SLOW_PING`].
    pub slow_pings: u32,
    /// The longest round trip.
    pub longest: Duration,
}

impl SlowLink {
    /// The round trip from which a heartbeat is slow: Linux's minimum TCP retransmission timeout.
    pub const SLOW_PING: Duration = Duration::from_millis(200);

    /// A link without heartbeats.
    pub fn new(peer: OsdId) -> Self {
        Self { peer, pings: 0, slow_pings: 0, longest: Duration::ZERO }
    }
}

/// The symptoms that an OSD observes on its device and its links. An OSD without symptoms sends no report.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FaultReport {
    /// How often the device had requests but completed none for a second or more, during [`Self::WINDOW`].
    pub stalls: u32,
    /// The total length of the stalls.
    pub stalled: Duration,
    /// The length of the longest stall.
    pub longest_stall: Duration,
    /// The time since the end of the last stall.
    pub since_stall: Duration,
    /// The links on which heartbeats are often slow.
    pub slow_links: Vec<SlowLink>,
    /// For an OSD that stays down because of its device, the age of the oldest incomplete request.
    pub device_wait: Duration,
    /// For an OSD that stays down because of its links, the peers that do not reply to padded heartbeats.
    pub unreachable: Vec<OsdId>,
    /// The heartbeat rounds in which the OSD itself was delayed for a third of [`SlowLink::SLOW_PING`] or more. Each
    /// can explain one slow heartbeat on each of its links.
    pub delayed_rounds: u32,
    /// The sum, over all rounds, of the OSD's wait for a CPU beyond [`SlowLink::SLOW_PING`].
    pub cpu_wait: Duration,
}

impl FaultReport {
    /// The prefix of the command that carries a report.
    pub const COMMAND: &'static str = "report-faults";
    /// The time that the counts of a report cover.
    pub const WINDOW: Duration = Duration::from_secs(60);
    /// The most peers in each list of a report. The request then fits one packet of a link with a wrong MTU.
    pub const PEERS_MAX: usize = 32;

    /// The request that carries this report.
    pub fn to_request(&self) -> ControlRequest {
        CommandId::UNRECORDED.request(Self::COMMAND, &[], encode_fault_report(self))
    }
}
