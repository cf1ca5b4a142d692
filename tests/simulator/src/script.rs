//! The simulated cluster under a test's control: the test chooses each operation, command and fault.
//!
//! The monitors, the OSDs and the checks of `promises.rs` are those of a random run. The pool starts with one PG.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use map::{ErasureLayout, PublishedMap};
use osd_pg::Pg;
use store::MemoryStore;
use tests_kit::{Arrival, Content, Packet};
use types::{
    ClientId, ErrorKind, Extent, ObjectId, ObjectName, OsdId, PgId, PoolId, RequestId, Seed, ShardId, ShardedPgId,
    SnapshotId, Time,
};
use wire::{
    ClientOp, Message, OpFailure, OpFlags, OpSuccess, OpTarget, PgBody, PgInfo, PgMessage, PgStateFlags,
    SnapshotContext, StepSet, SubOp, SubOpResult,
};

use crate::{
    DeviceFault, Place, Profile, Recorder, Scenario, audit,
    figures::ReportedStates,
    scenario::{MAPS_KEPT, STRIPE_UNIT},
    unchecked,
    world::{Happening, Letter, Node, World},
};

const PG: PgId = PgId { pool: PoolId(1), seed: 0 };
/// The simulated time after which a wait fails the test.
const WAIT_MAX: Duration = Duration::from_secs(240);
/// Longer than any script.
const FOREVER: Duration = Duration::from_secs(1_000_000);

type MessageFilter = Box<dyn Fn(OsdId, &PgBody) -> bool>;

/// A message of the PG, with its sender and its receiver.
pub type Sent = (OsdId, OsdId, Box<PgMessage>);

/// A cluster with one spare OSD per replica, or one in all for an erasure-coded pool. The pool is named `p`.
pub struct Script {
    world: World,
    replies: BTreeMap<u64, Result<OpSuccess, OpFailure>>,
    must_drop: MessageFilter,
    dropped_messages: usize,
    /// The sender and the receiver of a link whose writes go to [`Self::withheld`] instead of arriving.
    pub withholds: Option<(OsdId, OsdId)>,
    /// The writes that were withheld, in order.
    pub withheld: Vec<Sent>,
    /// In a cluster with rooms: all writes that OSDs have sent to each other, except those that were dropped.
    pub writes: Vec<Sent>,
    /// The number of the last request. A test lowers it to send a duplicate.
    pub sequence: u64,
    /// The oldest request that the client says it still waits for.
    pub lowest_open: u64,
    /// The session on which requests are sent.
    pub session: u32,
    /// The map by which the client sends its requests, instead of the newest.
    pub client_map: Option<Arc<PublishedMap>>,
}

impl Script {
    /// A clean pool with `size` replicas and a `min_size` of 1.
    pub fn replicated(size: u32) -> Self {
        let mut script = Self::new(size, 2 * size, None);
        script.command("osd pool set p min_size 1");
        script.wait_until_healed();
        script
    }

    /// A clean erasure-coded pool with a stripe unit of 4 KiB.
    pub fn erasure(data_shards: u32, parity_shards: u32) -> Self {
        let size = data_shards + parity_shards;
        Self::new(size, size + 1, Some(ErasureLayout { data_shards, parity_shards, stripe_unit: STRIPE_UNIT }))
    }

    /// A clean pool with one replica on each of two hosts, which have the even and the odd OSDs. Three monitors run.
    pub fn two_hosts(osds_each: u32) -> Self {
        let osds = (0..2 * osds_each).map(|osd| (OsdId(osd), Place { host: osd % 2, rack: 0 })).collect();
        let mut script = Self::of(Scenario { mons: 3, osds, ..Self::new(2, 2, None).world.scenario });
        script.command("osd pool set p min_size 1");
        script.wait_until_healed();
        script
    }

    /// A clean pool with two replicas in each of two rooms, which have the even and the odd OSDs.
    pub fn two_rooms() -> Self {
        let scenario = Self::new(4, 4, None).world.scenario;
        let mut script = Self::of(Scenario { profile: Profile { has_rooms: true, ..scenario.profile }, ..scenario });
        script.command("osd pool set p min_size 2");
        script.wait_until_healed();
        script
    }

    fn new(size: u32, osds: u32, erasure: Option<ErasureLayout>) -> Self {
        Self::of(Scenario {
            mons: 1,
            direct_read_bytes_min: Some(STRIPE_UNIT.into()),
            osds: (0..osds).map(|host| (OsdId(host), Place { host, rack: 0 })).collect(),
            domain: "host",
            has_racks: false,
            pg_num: 1,
            size,
            erasure,
            clients: 0,
            log_entries_max: 24,
            log_bytes_max: types::limits::PG_LOG_BYTES_MAX,
            maps_kept: MAPS_KEPT,
            pacing: osd_state::PacingLimits::default(),
            recovery_chunk_bytes: 16 << 10,
            scan_page_objects: 4,
            down_out_ms: 3_600_000,
            ..Scenario::draw(Profile::named("quiet").expect("there is such a profile"), Seed(0))
        })
    }

    /// A new cluster of the same shape, whose monitors keep between `min` and `max` increments.
    pub fn keeping_maps(self, min: usize, max: usize) -> Self {
        Self::of(Scenario { maps_kept: (min, max), ..self.world.scenario })
    }

    /// A new cluster of the same shape, whose backfills list so many objects at a time.
    pub fn scanning(self, scan_page_objects: usize) -> Self {
        Self::of(Scenario { scan_page_objects, ..self.world.scenario })
    }

    /// A new cluster of the same shape, whose PGs keep so many results beyond their logs.
    pub fn remembering(self, requests_remembered_max: usize) -> Self {
        Self::of(Scenario { requests_remembered_max, ..self.world.scenario })
    }

    /// A new cluster of the same shape, whose primaries refer reads from this size on.
    pub fn referring_from(self, bytes_min: u64) -> Self {
        Self::of(Scenario { direct_read_bytes_min: Some(bytes_min), ..self.world.scenario })
    }

    /// Drops the reply to a request, so that [`Self::reply`] waits for the reply to its retry.
    pub fn forget_reply(&mut self, request: u64) {
        self.replies.remove(&request);
    }

    fn of(scenario: Scenario) -> Self {
        let mut script = Self {
            world: World::new(Seed(0), scenario, Recorder::none()),
            replies: BTreeMap::new(),
            must_drop: Box::new(|_, _| false),
            dropped_messages: 0,
            withholds: None,
            withheld: Vec::new(),
            writes: Vec::new(),
            sequence: 0,
            lowest_open: 1,
            session: 0,
            client_map: None,
        };
        script.world.stage.queue.schedule_after(Duration::from_secs(1), Happening::ManagerReports(ReportedStates::All));
        script.wait_until_healed();
        script
    }

    /// Runs the cluster until the condition holds.
    #[track_caller]
    pub fn wait_until(&mut self, condition: impl Fn(&Self) -> bool) {
        let end = self.world.stage.now() + WAIT_MAX;
        while !condition(self) {
            assert!(self.world.stage.now() < end, "timed out:\n{}", self.world.osds.describe_pg(PG).join("\n"));
            let happening = self.world.stage.queue.pop().expect("timers are always pending");
            if let Some(end_of_pause) = self.world.frozen_until(&happening) {
                self.world.stage.queue.schedule_at(end_of_pause, happening);
                continue;
            }
            match happening {
                Happening::Packet(packet) if self.is_dropped(&packet) => self.dropped_messages += 1,
                Happening::Packet(packet) if self.record_write(&packet) => {}
                Happening::Packet(packet) if matches!(packet.to, Node::Client(_)) => {
                    if let Some(Arrival { content: Content::Message(letter), .. }) =
                        self.world.stage.network.arrive(packet)
                        && let Letter::Data { message: Message::ClientReply(mut reply), .. } = letter
                    {
                        unchecked::check(&mut reply);
                        self.replies.insert(reply.request.sequence, reply.outcome);
                    }
                }
                other => self.world.happen(other).unwrap_or_else(|reason| panic!("{reason}")),
            }
        }
    }

    fn is_dropped(&self, packet: &Packet<Node, Letter>) -> bool {
        match (packet.to, &packet.content) {
            (Node::Osd(to), Content::Message(Letter::Data { message: Message::Pg(message), .. })) => {
                (self.must_drop)(to, &message.body)
            }
            _ => false,
        }
    }

    /// Records a write between two OSDs. Returns whether it is withheld.
    fn record_write(&mut self, packet: &Packet<Node, Letter>) -> bool {
        let (Node::Osd(from), Node::Osd(to), Content::Message(Letter::Data { message: Message::Pg(message), .. })) =
            (packet.from, packet.to, &packet.content)
        else {
            return false;
        };
        if !self.world.scenario.profile.has_rooms || !matches!(message.body, PgBody::Replicate(_)) {
            return false;
        }
        self.writes.push((from, to, message.clone()));
        let is_withheld = self.withholds == Some((from, to));
        self.withheld.extend(is_withheld.then(|| (from, to, message.clone())));
        is_withheld
    }

    /// Hands a message to its receiver now.
    pub fn deliver(&mut self, (from, to, message): Sent) {
        let letter = Letter::Data { nonce: None, message: Message::Pg(message) };
        self.world.osds.receive(&mut self.world.stage, to, Node::Osd(from), letter);
    }

    /// Tells an OSD that its session with another has broken.
    pub fn reset_session(&mut self, osd: OsdId, other: OsdId) {
        self.world.osds.reset(&mut self.world.stage, osd, Node::Osd(other));
    }

    /// From now on, loses the PG's messages for which `filter` holds. The filter gets the receiver and the message.
    pub fn drop_messages(&mut self, filter: impl Fn(OsdId, &PgBody) -> bool + 'static) {
        self.must_drop = Box::new(filter);
    }

    /// The number of messages that [`Self::drop_messages`] has lost.
    pub fn dropped_messages(&self) -> usize {
        self.dropped_messages
    }

    /// Runs the cluster for at least this long.
    pub fn pass(&mut self, time: Duration) {
        let end = self.world.stage.now() + time;
        self.wait_until(|script| script.world.stage.now() >= end);
    }

    /// Waits until the PG has these state flags.
    #[track_caller]
    pub fn wait_for(&mut self, state: PgStateFlags) {
        self.wait_until(|script| script.state().contains(state));
    }

    /// Waits until the PG is clean on its up set, and checks that the replicas or shards agree.
    #[track_caller]
    pub fn wait_until_healed(&mut self) {
        self.wait_until(|script| script.world.unclean().is_some_and(|unclean| unclean.is_empty()));
        // Shards drop their undo records with the next lease renewal.
        self.pass(Duration::from_secs(3));
        assert_eq!(audit::compare_replicas(&self.map(), &self.world.osds), Ok(()));
    }

    /// Runs a monitor command, which must succeed.
    pub fn command(&mut self, line: &str) {
        self.world.operator.require(&mut self.world.stage, line);
        self.wait_until(|script| script.world.operator.is_idle());
    }

    /// Runs a command under the id of the last one, as after a lost reply.
    pub fn repeat_command(&mut self, line: &str) {
        self.world.operator.sequence -= 1;
        self.command(line);
    }

    /// Runs a monitor command, which must succeed, and returns its output.
    pub fn output(&mut self, line: &str) -> String {
        self.command(line);
        String::from_utf8_lossy(&self.world.operator.output).into_owned()
    }

    /// Publishes at least this many maps that change no placement.
    pub fn publish_maps(&mut self, count: u32) {
        for _ in 0..count.div_ceil(2) {
            self.command("osd set noscrub");
            self.command("osd unset noscrub");
        }
    }

    /// The newest map.
    pub fn map(&self) -> Arc<PublishedMap> {
        self.world.monitors.newest_map().expect("the cluster exists")
    }

    /// The acting set, without holes.
    pub fn acting(&self) -> Vec<OsdId> {
        self.map().place(PG).acting_osds().collect()
    }

    /// The up set, without holes.
    pub fn up(&self) -> Vec<OsdId> {
        self.map().place(PG).up_osds().collect()
    }

    /// The primary, if it has the newest map.
    pub fn primary(&self) -> Option<&Pg> {
        let map = self.map();
        self.world
            .osds
            .serving(map.place(PG).acting_primary?, PG)
            .filter(|pg| pg.is_primary() && pg.epoch() == map.epoch())
    }

    /// The state that [`Self::primary`] reports.
    pub fn state(&self) -> PgStateFlags {
        self.primary().map(|pg| pg.statistics().state).unwrap_or_default()
    }

    /// The durable PG info of a replica.
    pub fn stored_info(&self, osd: OsdId) -> Option<PgInfo> {
        self.world.osds.committed_info(osd, PG.into())
    }

    /// The durable PG info of the replica or shard that an OSD would have at this position of the acting set.
    pub fn stored_shard_info(&self, osd: OsdId, position: usize) -> Option<PgInfo> {
        self.world.osds.committed_info(osd, ShardedPgId { pg: PG, shard: self.shard_at(position) })
    }

    /// The bytes of object data in an OSD's store.
    pub fn used_bytes(&self, osd: OsdId) -> u64 {
        self.world.osds.content(osd).allocated_bytes()
    }

    /// Gives a stopped OSD a finite device. A transaction that does not fit fails the test, as it would stop the OSD.
    pub fn set_capacity(&mut self, osd: OsdId, bytes: u64) {
        self.world.osds.store(osd).set_capacity(bytes);
    }

    /// Whether a block on any OSD fails its checksum.
    pub fn has_damage(&self) -> bool {
        self.world.osds.are_rotten()
    }

    /// Kills an OSD and marks it down.
    pub fn kill(&mut self, osd: OsdId) {
        self.world.kill_for(Node::Osd(osd), FOREVER);
        self.command(&format!("osd down {osd}"));
    }

    /// Kills an OSD for this long. The cluster has to notice that by itself.
    pub fn crash(&mut self, osd: OsdId, time: Duration) {
        self.world.kill_for(Node::Osd(osd), time);
    }

    /// Loses all that one OSD sends to another, for this long.
    pub fn cut(&mut self, from: OsdId, to: OsdId, time: Duration) {
        self.world.cut(Node::Osd(from), Node::Osd(to), time);
    }

    /// Cuts an OSD off from all monitors, for this long.
    pub fn cut_from_monitors(&mut self, osd: OsdId, time: Duration) {
        for mon in (0..self.world.monitors.count()).map(Node::Mon) {
            self.world.cut(Node::Osd(osd), mon, time);
            self.world.cut(mon, Node::Osd(osd), time);
        }
    }

    /// Kills all OSDs at the same instant, so that no PG peers in between, and then marks them down.
    pub fn kill_all(&mut self) {
        let osds = self.world.osds.ids();
        for osd in &osds {
            self.world.kill_for(Node::Osd(*osd), FOREVER);
        }
        for osd in osds {
            self.command(&format!("osd down {osd}"));
        }
    }

    /// Kills an OSD and marks it down. None of its unflushed transactions survives.
    pub fn cut_power(&mut self, osd: OsdId) {
        self.world.osds.store(osd).crash(0);
        self.kill(osd);
    }

    /// Stops an OSD for this long, unless it is paused already. It receives no message and flushes nothing meanwhile.
    pub fn pause(&mut self, osd: OsdId, time: Duration) {
        self.world.osds.freeze(&mut self.world.stage, osd, time);
    }

    /// The simulated time.
    pub fn now(&self) -> Time {
        self.world.stage.now()
    }

    /// Gives an OSD's device a gray failure for this long.
    pub fn spoil(&mut self, osd: OsdId, fault: DeviceFault, time: Duration) {
        self.world.osds.spoil(&mut self.world.stage, osd, fault, time);
    }

    /// Makes each flush of an OSD's device take up to 2.5 s, for this long.
    pub fn slow_down(&mut self, osd: OsdId, time: Duration) {
        self.world.osds.slow_down(&mut self.world.stage, osd, time);
    }

    /// Makes the links between an OSD and the others lose large packets for this long.
    pub fn shrink_mtu(&mut self, osd: OsdId, time: Duration) {
        self.world.shrink_mtu(osd, time);
    }

    /// Makes the links between an OSD and the others lose a tenth of their packets for this long.
    pub fn lose_packets(&mut self, osd: OsdId, time: Duration) {
        self.world.lose_packets(osd, time);
    }

    /// Starts an OSD.
    pub fn start(&mut self, osd: OsdId) {
        self.world.restart(Node::Osd(osd));
    }

    /// Starts an OSD and waits until it is up.
    pub fn restart(&mut self, osd: OsdId) {
        self.start(osd);
        self.wait_until(|script| script.map().is_up(osd));
    }

    /// Starts an OSD that gets the newest map, but none of those that it has missed.
    pub fn restart_with_map_gap(&mut self, osd: OsdId) {
        let map = self.map();
        self.world.restart(Node::Osd(osd));
        self.world.osds.skip_to_map(&mut self.world.stage, osd, &map);
        self.wait_until(|script| script.map().is_up(osd));
    }

    /// A copy of the monitor's disk.
    pub fn copy_monitor(&self) -> Vec<Bytes> {
        self.world.monitors.log()
    }

    /// Restarts the monitor from a copy of its disk.
    pub fn restore_monitor(&mut self, copy: Vec<Bytes>) {
        self.world.kill_for(Node::Mon(0), FOREVER);
        // A proposal that is on its way must not reach the restored log.
        self.pass(Duration::from_secs(1));
        self.world.monitors.restore(copy);
        self.world.restart(Node::Mon(0));
        self.wait_until(|script| script.world.monitors.newest_map().is_some());
    }

    /// A copy of the durable state of an OSD's store.
    pub fn copy_osd(&self, osd: OsdId) -> MemoryStore {
        self.world.osds.committed(osd)
    }

    /// Replaces the store of a stopped OSD with a copy. The checkers still expect every acknowledged write.
    pub fn restore_osd(&mut self, osd: OsdId, copy: &MemoryStore) {
        self.world.rollback.has_happened = true;
        self.world.osds.restore(&mut self.world.stage, osd, copy);
    }

    /// The number of replicas and shards of a pool's PGs that the running OSDs hold.
    pub fn replicas_of(&self, pool: PoolId) -> usize {
        let osds = &self.world.osds;
        osds.ids().into_iter().flat_map(|osd| osds.groups(osd)).filter(|pg| pg.id().pool == pool).count()
    }

    /// Stops the checkers from expecting the writes that were acknowledged so far.
    pub fn forget_writes(&mut self) {
        self.world.osds.accept_loss();
    }

    /// Declares a dead OSD lost. The checkers no longer expect the writes that were acknowledged so far.
    pub fn mark_lost(&mut self, osd: OsdId) {
        self.world.osds.accept_loss();
        self.command(&format!("osd lost {osd} --yes-i-really-mean-it"));
    }

    /// Corrupts one block of the replica or shard at a position of the acting set.
    pub fn damage(&mut self, position: usize, name: &str, offset: u64) {
        let object = self.stored_object(position, name);
        assert!(self.world.osds.store(self.acting()[position]).damage(&object, offset), "{object} has no such block");
    }

    /// Whether one block of the replica or shard at a position fails its checksum.
    pub fn is_damaged(&self, position: usize, name: &str, offset: u64) -> bool {
        let read =
            types::StoreRead::Data { object: self.stored_object(position, name), extent: Extent { offset, length: 1 } };
        store::ObjectStore::read(self.world.osds.store(self.acting()[position]), &read).is_err()
    }

    /// Leaves an OSD no space for this long. The OSD notices at once.
    pub fn fill(&mut self, osd: OsdId, time: Duration) {
        self.world.osds.fill(&mut self.world.stage, osd, time);
        self.world.osds.measure(&mut self.world.stage, osd);
    }

    fn shard_at(&self, position: usize) -> ShardId {
        if self.world.scenario.erasure.is_some() { ShardId::at(position) } else { ShardId::WHOLE }
    }

    fn stored_object(&self, position: usize, name: &str) -> ObjectId {
        ObjectId { pool: PG.pool.of_shard(self.shard_at(position)), ..self.object(name) }
    }

    /// The id of an object of the pool.
    pub fn object(&self, name: &str) -> ObjectId {
        let name = ObjectName::new(name);
        ObjectId::head(PG.pool, self.map().object_pg(PG.pool, &name).expect("the pool exists").1, name)
    }

    /// For each PG of a pool of two, the name of an object.
    pub fn names_in_two_pgs(&self) -> [String; 2] {
        [0, 1].map(|seed| {
            let range = types::PgRange::of(PgId { seed, ..PG }, 2);
            let mut names = (0..100).map(|number| format!("object-{number}"));
            names.find(|name| range.contains(&self.object(name))).expect("the names spread over both PGs")
        })
    }

    /// Splits or merges, and waits until the map has this many PGs.
    pub fn resize(&mut self, pg_num: u32) {
        self.command(&format!("osd pool set p pg_num {pg_num}"));
        self.wait_until(|script| script.map().pools[&PG.pool].pg_num == pg_num);
    }

    /// Marks the OSDs outside the acting set out, so that all PGs stay on the same OSDs.
    pub fn without_spares(mut self) -> Self {
        let acting = self.acting();
        for osd in self.world.osds.ids().into_iter().filter(|osd| !acting.contains(osd)) {
            self.command(&format!("osd out {osd}"));
        }
        self
    }

    /// Sends an operation on an object once, and returns its number.
    pub fn send(&mut self, name: &str, ops: Vec<SubOp>) -> u64 {
        self.send_with(name, ops, OpFlags::default())
    }

    /// Sends an operation on an object once, to the shard that the flags name or else to the primary.
    pub fn send_with(&mut self, name: &str, ops: Vec<SubOp>, flags: OpFlags) -> u64 {
        let ObjectId { name, hash, .. } = self.object(name);
        self.send_to(OpTarget::Object { name, hash }, ops, flags)
    }

    /// Sends an operation on the PG once, and returns its number.
    pub fn send_to_pg(&mut self, op: SubOp) -> u64 {
        self.send_to(OpTarget::Pg, vec![op], OpFlags::default())
    }

    fn send_to(&mut self, target: OpTarget, ops: Vec<SubOp>, flags: OpFlags) -> u64 {
        self.wait_until(|script| script.client_map.is_some() || script.primary().is_some());
        self.sequence += 1;
        let map = self.client_map.clone().unwrap_or_else(|| self.map());
        let pg = match &target {
            OpTarget::Object { name, .. } => map.object_pg(PG.pool, name).expect("the pool exists").0,
            OpTarget::Pg => PG,
        };
        let op = ClientOp {
            request: RequestId { client: ClientId(1), sequence: self.sequence },
            lowest_open: self.lowest_open,
            epoch: map.epoch(),
            pg,
            target,
            snapshot: SnapshotId::HEAD,
            snapshot_context: SnapshotContext::default(),
            flags,
            may_fail: StepSet::default(),
            modified_ms: self.sequence,
            ops,
        };
        let placement = map.place(pg);
        let shard = flags.shard().and_then(|position| *placement.acting.get(position)?);
        let to = shard.or(placement.acting_primary).expect("the PG has a primary");
        let letter = Letter::Data { nonce: None, message: Message::ClientOp(Box::new(op)) };
        self.world.osds.receive(&mut self.world.stage, to, Node::Client(self.session), letter);
        self.sequence
    }

    /// Whether the reply to a request has arrived.
    pub fn has_reply(&self, request: u64) -> bool {
        self.replies.contains_key(&request)
    }

    /// Waits for the reply to a request, and returns the result of its last sub-operation.
    #[track_caller]
    pub fn reply(&mut self, request: u64) -> types::Result<SubOpResult> {
        self.wait_until(|script| script.has_reply(request));
        let mut success = self.replies[&request].clone().map_err(|failure| failure.error)?;
        Ok(success.results.pop().expect("an operation has a sub-operation"))
    }

    /// Runs one sub-operation on an object.
    #[track_caller]
    pub fn run(&mut self, name: &str, op: SubOp) -> Result<SubOpResult, ErrorKind> {
        let request = self.send(name, vec![op]);
        self.reply(request).map_err(|error| error.kind)
    }

    /// Replaces an object's data.
    #[track_caller]
    pub fn write(&mut self, name: &str, data: impl Into<Bytes>) {
        assert_eq!(self.run(name, SubOp::WriteFull(data.into())), Ok(SubOpResult::Done));
    }

    /// A read of a whole object.
    pub const READ: SubOp = SubOp::Read(Extent { offset: 0, length: 8 << 20 });

    /// Reads a whole object.
    #[track_caller]
    pub fn read(&mut self, name: &str) -> Result<Bytes, ErrorKind> {
        self.run(name, Self::READ).map(|result| result.bulk().expect("a read returns data").clone())
    }
}
