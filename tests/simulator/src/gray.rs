//! Gray failures: devices that hang or stall, links that lose packets, and overload. Their rules are checked here.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use map::Weight;
use tests_kit::{Chance, Link};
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

    /// TCP repeats a lost packet after a timeout, and the rest of its session waits behind it.
    pub(crate) fn lose_packets(&mut self, osd: OsdId, duration: Duration) {
        self.stage.note(format_args!("the links of osd.{osd} lose a tenth of their packets for {duration:?}"));
        let slow = Chance::per_ten_thousand(1_000);
        self.set_links(osd, Link { slow, slow_delay_max: Duration::from_secs(1), ..Link::healthy() });
        self.stage.queue.schedule_after(duration, Happening::LinksRepaired(osd));
    }

    pub(crate) fn set_links(&mut self, osd: OsdId, link: Link) {
        for other in self.osds.ids().into_iter().filter(|other| *other != osd) {
            self.stage.network.set_link(Node::Osd(osd), Node::Osd(other), link);
            self.stage.network.set_link(Node::Osd(other), Node::Osd(osd), link);
        }
    }

    /// Each OSD waits for most of the next second, and now and then for up to 2.5 s.
    fn deny_cpus(&mut self) {
        for osd in self.osds.ids() {
            let most = if self.stage.random.chance(1, 10) { 2_500_000 } else { 900_000 };
            let wait = self.stage.delay(100_000, most);
            self.osds.freeze(&mut self.stage, osd, wait);
        }
    }

    pub(crate) fn make_gray_failure(&mut self, fault: Fault, osd: OsdId) {
        match fault {
            Fault::HungWrites => self.osds.spoil(&mut self.stage, osd, DeviceFault::HungWrites, FAULT_LASTS),
            Fault::HungReads => self.osds.spoil(&mut self.stage, osd, DeviceFault::HungReads, FAULT_LASTS),
            Fault::LossyLinks => self.lose_packets(osd, FAULT_LASTS),
            Fault::AllDisksSlow => {
                self.osds.ids().into_iter().for_each(|osd| self.osds.slow_down(&mut self.stage, osd, FAULT_LASTS));
            }
            Fault::BusyCpus => self.deny_cpus(),
            Fault::FullLinks => self.fill_links(FAULT_LASTS),
            _ => self.shrink_mtu(osd, FAULT_LASTS),
        }
        let until = self.stage.now() + FAULT_LASTS;
        self.gray = Some(GrayFailure { fault, osd, until, hung_since: None, failures: BTreeMap::new() });
        self.stage.queue.schedule_after(CHECK_INTERVAL, Happening::CheckGrayFailure);
    }

    /// An OSD whose device hangs is down in time, no OSD flaps, and overload changes no OSD's state.
    pub(crate) fn check_gray_failure(&mut self) -> Result<(), String> {
        self.stage.full_links.check()?;
        let now = self.stage.now();
        let Some(gray) = self.gray.as_mut().filter(|gray| now < gray.until) else { return Ok(()) };
        let map = self.monitors.newest_map().ok_or("the monitors have no map")?;
        let is_touched = |state: &map::OsdState| {
            state.down_at > Epoch::ZERO || !state.is_in() || state.primary_affinity != Weight::ONE
        };
        if gray.fault.must_be_endured()
            && let Some((osd, state)) = map.osds.iter().find(|(_, state)| is_touched(state))
        {
            return Err(format!("a false alarm under {:?}: osd.{osd} is {state:?}", gray.fault));
        }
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
        if gray.fault == Fault::BusyCpus {
            self.deny_cpus();
        }
        self.stage.queue.schedule_after(CHECK_INTERVAL, Happening::CheckGrayFailure);
        Ok(())
    }
}
