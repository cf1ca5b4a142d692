//! Gray failures: a device that hangs or stalls, and links that lose large packets. The rules for them are checked here.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use types::{Epoch, OsdId, PgId, Time};
use wire::Message;

use crate::{
    profile::Fault,
    world::{Happening, Node, World},
};

/// The length of a fault in a random run.
const FAULT_LASTS: Duration = Duration::from_secs(60);
/// An OSD is down this long after a request began to hang.
const DOWN_WITHIN: Duration = Duration::from_secs(15);
/// The monitors may pick the wrong end of a bad link once.
const FAILURES_MAX: usize = 2;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MTU_BYTES: usize = 1500;
/// A stalling device stands still at the start of each period.
const STALL_PERIOD: Duration = Duration::from_secs(10);
const STALL: Duration = Duration::from_secs(3);

/// A gray failure of a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeviceFault {
    /// No flush completes.
    HungWrites,
    /// No read completes.
    HungReads,
    /// No flush completes for 3 s of every 10.
    Stalls,
}

/// The gray failure of one device.
#[derive(Debug, Default)]
pub(crate) struct SickDevice {
    fault: Option<(DeviceFault, Time)>,
    /// Whether a request hangs.
    pub is_hung: bool,
}

impl SickDevice {
    pub fn new(fault: DeviceFault, until: Time) -> Self {
        Self { fault: Some((fault, until)), is_hung: false }
    }

    /// The extra time of a read that starts now.
    pub fn delay_read(&mut self, now: Time) -> Duration {
        self.hang(now, DeviceFault::HungReads)
    }

    /// The extra time of a flush that starts now.
    pub fn delay_flush(&mut self, now: Time) -> Duration {
        match self.fault {
            Some((DeviceFault::Stalls, until)) if now < until => {
                let phase = u128::from(now.as_nanoseconds()) % STALL_PERIOD.as_nanos();
                STALL.saturating_sub(Duration::from_nanos_u128(phase))
            }
            _ => self.hang(now, DeviceFault::HungWrites),
        }
    }

    fn hang(&mut self, now: Time, kind: DeviceFault) -> Duration {
        let Some((_, until)) = self.fault.filter(|(fault, until)| *fault == kind && now < *until) else {
            return Duration::ZERO;
        };
        self.is_hung = true;
        until.since(now)
    }
}

/// The links between one OSD and the others lose large packets. As with TCP, such a packet blocks its session.
#[derive(Debug, Default)]
pub(crate) struct SmallMtu {
    osd: Option<OsdId>,
    blocked: BTreeSet<(OsdId, OsdId)>,
}

impl SmallMtu {
    /// Whether a message arrives.
    pub fn carries(&mut self, from: OsdId, to: Node, message: &Message, padding_bytes: usize) -> bool {
        let Node::Osd(to) = to else { return true };
        if self.osd != Some(from) && self.osd != Some(to) {
            return true;
        }
        let encoded = wire::encode_padded_message(message, padding_bytes);
        if encoded.body.len() + encoded.payload_bytes() > MTU_BYTES {
            self.blocked.insert((from, to));
        }
        !self.blocked.contains(&(from, to))
    }

    /// The session of two OSDs has ended. Their next one works until it carries a large message.
    pub fn end_session(&mut self, one: OsdId, other: OsdId) {
        self.blocked.remove(&(one, other));
        self.blocked.remove(&(other, one));
    }
}

/// The gray failure of a random run. There is at most one.
#[derive(Debug)]
pub(crate) struct GrayFailure {
    fault: Fault,
    osd: OsdId,
    until: Time,
    /// The first check at which a PG waited for the device.
    hung_since: Option<Time>,
    /// The epochs that marked each OSD down.
    failures: BTreeMap<OsdId, BTreeSet<Epoch>>,
}

impl World {
    pub(crate) fn shrink_mtu(&mut self, osd: OsdId, duration: Duration) {
        self.stage.note(format_args!("the links of osd.{osd} lose large packets for {duration:?}"));
        self.stage.mtu.osd = Some(osd);
        self.stage.queue.schedule_after(duration, Happening::MtuRepaired);
    }

    pub(crate) fn repair_mtu(&mut self) {
        for (from, to) in std::mem::take(&mut self.stage.mtu).blocked {
            let packets = self.stage.network.reset(self.stage.now(), &Node::Osd(from), &Node::Osd(to));
            self.stage.put_on_the_way(packets);
        }
    }

    pub(crate) fn make_gray_failure(&mut self, fault: Fault, osd: OsdId) {
        match fault {
            Fault::HungWrites => self.osds.spoil(&mut self.stage, osd, DeviceFault::HungWrites, FAULT_LASTS),
            Fault::HungReads => self.osds.spoil(&mut self.stage, osd, DeviceFault::HungReads, FAULT_LASTS),
            _ => self.shrink_mtu(osd, FAULT_LASTS),
        }
        let until = self.stage.now() + FAULT_LASTS;
        self.gray = Some(GrayFailure { fault, osd, until, hung_since: None, failures: BTreeMap::new() });
        self.stage.queue.schedule_after(CHECK_INTERVAL, Happening::CheckGrayFailure);
    }

    /// An OSD whose device hangs is down in time, and no OSD flaps.
    pub(crate) fn check_gray_failure(&mut self) -> Result<(), String> {
        let now = self.stage.now();
        let Some(gray) = self.gray.as_mut().filter(|gray| now < gray.until) else { return Ok(()) };
        let map = self.monitors.newest_map().ok_or("the monitors have no map")?;
        for (osd, state) in map.osds.iter().filter(|(_, state)| state.down_at > Epoch::ZERO) {
            let failures = gray.failures.entry(*osd).or_default();
            failures.insert(state.down_at);
            if failures.len() > FAILURES_MAX {
                return Err(format!("osd.{osd} flaps: it was marked down in the epochs {failures:?}"));
            }
        }
        let has_spare = |pg: PgId| map.place(pg).acting_osds().count() > map.pools[&pg.pool].write_min_size() as usize;
        let is_clean = |pg: &osd_pg::Pg| pg.info().history.last_epoch_clean >= pg.interval();
        let is_replaceable = map.pgs().all(has_spare) && self.osds.groups(gray.osd).all(is_clean);
        let must_go = gray.fault == Fault::HungWrites || is_replaceable;
        if self.osds.is_hung(gray.osd) && (gray.fault == Fault::HungReads || self.osds.has_pg_commit(gray.osd)) {
            gray.hung_since.get_or_insert(now);
        }
        let hung_for = gray.hung_since.map_or(Duration::ZERO, |since| now.since(since));
        if must_go && hung_for > DOWN_WITHIN && map.is_up(gray.osd) {
            return Err(format!("osd.{} is up although its device has hung for {hung_for:?}", gray.osd));
        }
        self.stage.queue.schedule_after(CHECK_INTERVAL, Happening::CheckGrayFailure);
        Ok(())
    }
}
