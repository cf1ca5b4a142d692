//! Tags of the control plane, and its public encodings: one body without a payload.

use bytes::Bytes;
use types::{Error, Result, VolumeId, limits};

use super::{
    bounds::{check_command, check_forwarded, check_map_share},
    field::{Record, choice, enumeration, newtype, record},
    stream::{Decoder, Encoder},
};
use crate::{
    ClientClaim, ClusterListener, CommandAnswer, CommandId, CommandRequest, ControlReply, ControlRequest,
    FailureEvidence, FaultReport, MapShare, MdsBeacon, OsdBoot, OsdFailure, PgSpace, PoolActivity, Secret, SlowLink,
    SpaceReport, VolumeReport, VolumeState,
};

record!(Secret { 1 bytes });
record!(ClientClaim { 1 client, 2 proof });
record!(MapShare { 1 newest, 2 full, 3 increments } check check_map_share);
record!(CommandId { 1 asker, 2 sequence });
record!(CommandRequest { 1 id, 2 prefix, 3 arguments, 4 input } check check_command);
record!(CommandAnswer { 1 status, 2 output });
record!(OsdBoot { 1 osd, 2 uuid, 3 nonce, 4 address, 5 host, 6 total_bytes, 7 newest_map });
record!(ClusterListener { 1 osd, 2 nonce, 3 address, 4 is_connected });
choice!(FailureEvidence { 1 Silent(1 duration), 2 Refused, 3 Recovered, 80 Closed });
record!(OsdFailure { 1 reporter, 2 target, 3 nonce, 4 evidence });
newtype!(VolumeId);
enumeration!(VolumeState { 1 Replay, 2 Reconnect, 3 Active, 4 Damaged, 5 Purging, 6 Purged });
record!(VolumeReport { 1 volume, 2 state, 3 clients, 4 inodes, 5 used_bytes, 6 snapshots, 7 requests, 8 message });
record!(MdsBeacon { 1 name, 2 address, 3 client, 4 is_stopping, 5 volumes });

record!(PgSpace { 1 pg, 2 shard, 3 objects, 4 logical_bytes, 5 data_bytes, 6 omap_bytes });
record!(PoolActivity { 1 totals, 2 rates, 3 degraded_copies, 4 misplaced_copies, 5 unfound_objects });
record!(SpaceReport {
    1 pgs, 2 damaged_objects, 3 damaged_databases, 10 pools, 11 omap_bytes, 12 blocked_pgs, 13 scrub_stamps,
} check check_space_report);

record!(SlowLink { 1 peer, 2 pings, 3 slow_pings, 4 longest });
record!(FaultReport {
    1 stalls, 2 stalled, 3 longest_stall, 4 since_stall, 5 slow_links, 6 device_wait, 7 unreachable,
    8 delayed_rounds, 9 cpu_wait,
} check check_fault_report);

choice!(ControlRequest {
    1 Command(1 command),
    2 NewClient(1 id),
    3 GetMaps { 1 have },
    4 Boot(1 boot),
    5 Beacon { 1 osd, 2 nonce, 3 epoch, 4 lowest_needed, 5 usage },
    6 Failure(1 failure),
    7 Farewell { 1 osd, 2 nonce },
    8 UpThru { 1 osd, 2 nonce, 3 epoch },
    9 PgTemp { 1 osd, 2 epoch, 3 sets },
    10 PgCreated { 1 pgs },
    11 ManagerBeacon { 1 name, 2 address, 3 nonce, 4 digest },
    12 Statistics(1 report),
    13 Consensus { 1 method, 2 body },
    14 Forwarded { 1 asker, 2 request, 3 release },
    15 MergeReady { 1 osd, 2 pgs },
    16 MdsBeacon(1 beacon),
    17 GetMdsTicket(1 claim),
    80 GetTicket(1 claim),
    81 GetTicketKeys,
    82 GetClusterKey,
    83 Died { 1 osd, 2 nonce },
    84 GetManagerTicket,
    85 ClusterListener(1 listener),
} check check_forwarded);

choice!(ControlReply {
    1 Done,
    2 Answer(1 answer),
    3 Client(1 client, 2 proof),
    4 Maps(1 share),
    5 Consensus(1 body),
    6 Failed(1 error),
    80 Ticket { 1 ticket, 2 secret, 3 renew_after },
    81 TicketKeys { 1 keys, 2 renew_after },
    82 ClusterKey(1 key),
});

/// Version of control-plane bodies written here, and the oldest reader that understands them.
const VERSION: u8 = 1;
const OLDEST_READER: u8 = 1;

pub(super) fn encode(value: &impl Record) -> Bytes {
    let mut out = Encoder::inline(256);
    out.raw_byte(VERSION);
    out.raw_byte(OLDEST_READER);
    value.put_fields(&mut out);
    out.finish().0.into()
}

pub(super) fn decode<T: Record>(what: &str, bytes: &[u8]) -> Result<T> {
    if bytes.len() > limits::CONTROL_MESSAGE_BYTES_MAX {
        let (length, limit) = (bytes.len(), limits::CONTROL_MESSAGE_BYTES_MAX);
        return Err(Error::invalid(format!("the {what} has {length} bytes; the limit is {limit}")));
    }
    let mut input = Decoder::new(bytes, Bytes::new());
    super::message::check_version(what, &mut input, VERSION).map_err(|error| error.context(format!("read {what}")))?;
    T::take_fields(&mut input).map_err(|error| error.context(format!("read {what}")))
}

/// The bytes of a request.
pub fn encode_control_request(request: &ControlRequest) -> Bytes {
    encode(request)
}

/// The request of these bytes, within its limits, or why not.
pub fn decode_control_request(bytes: &[u8]) -> Result<ControlRequest> {
    decode("control request", bytes)
}

/// The bytes of a reply.
pub fn encode_control_reply(reply: &ControlReply) -> Bytes {
    encode(reply)
}

/// The reply of these bytes, within its limits, or why not.
pub fn decode_control_reply(bytes: &[u8]) -> Result<ControlReply> {
    decode("control reply", bytes)
}

/// The bytes of maps for a subscriber.
pub fn encode_map_share(share: &MapShare) -> Bytes {
    encode(share)
}

/// The maps of these bytes, within their limits, or why not.
pub fn decode_map_share(bytes: &[u8]) -> Result<MapShare> {
    decode("map share", bytes)
}

fn check_space_report(report: &SpaceReport) -> Result<()> {
    if report.pgs.is_sorted_by(|one, next| (one.pg, one.shard) < (next.pg, next.shard)) {
        return Ok(());
    }
    Err(Error::invalid("the PGs of a space report are not in ascending order"))
}

/// Encodes the input of [`SpaceReport::COMMAND`].
pub fn encode_space_report(report: &SpaceReport) -> Bytes {
    encode(report)
}

/// Decodes the input of [`SpaceReport::COMMAND`].
pub fn decode_space_report(bytes: &[u8]) -> Result<SpaceReport> {
    decode("space report", bytes)
}

fn check_fault_report(report: &FaultReport) -> Result<()> {
    let peers = report.slow_links.len().max(report.unreachable.len());
    if peers <= FaultReport::PEERS_MAX {
        return Ok(());
    }
    Err(Error::invalid(format!("a fault report lists {peers} peers; the limit is {}", FaultReport::PEERS_MAX)))
}

/// Encodes the input of [`FaultReport::COMMAND`].
pub fn encode_fault_report(report: &FaultReport) -> Bytes {
    encode(report)
}

/// Decodes the input of [`FaultReport::COMMAND`].
pub fn decode_fault_report(bytes: &[u8]) -> Result<FaultReport> {
    decode("fault report", bytes)
}
