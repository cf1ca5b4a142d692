//! Permits for clients' operations (docs/internals/invariants.md#admission-control): so many, and so many bytes, per
//! session and per daemon.
//!
//! An operation takes its permit when the receiver hands it out and gives it back when its answer has been written
//! to the socket. An operation that is never answered gives it back when the client says, by `lowest_open`, that it no
//! longer waits for it, or when the session ends. Nothing but clients' operations ever takes a permit.
//!
//! On a full cluster, writes that wait for space can hold all of a daemon's permits. Reads and deletions then draw on a
//! small overflow budget, so that the space can still be freed. Watch pings and notify replies have a budget of their own.
//!
//! A large payload first waits in its socket for a [`ReceivePermit`], and its operation is admitted after it has arrived.
//! A slow sender thus holds no operation's permit. During a [`Stall`], the order is reversed: otherwise every session
//! would come to hold one whole operation outside of all budgets.
//!
//! A client and its children share a session and one sequence of request numbers. Each child's writes have their own
//! limit, so that one image whose writes wait does not hold up the others.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    time::Instant,
};
use types::{ClientId, RequestId, limits};
use wire::{ClientOp, OpFlags, SubOp};

/// How many operations of clients may be inside at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AdmissionLimits {
    /// Operations of one session.
    pub session_ops: usize,
    /// Bytes of one session's operations and of the answers they ask for.
    pub session_bytes: usize,
    /// Operations of all sessions of a listener.
    pub total_ops: usize,
    /// Bytes of all of them.
    pub total_bytes: usize,
    /// Further operations of all sessions, if they do not wait for space. Zero disables the overflow budget.
    pub overflow_ops: usize,
    /// Bytes of those operations.
    pub overflow_bytes: usize,
}

impl Default for AdmissionLimits {
    /// A session: four of the largest operations, or a deep queue of small ones. A daemon: what it may keep in memory
    /// beside its caches on a small machine.
    fn default() -> Self {
        Self {
            session_ops: 1024,
            session_bytes: 128 << 20,
            total_ops: 16_384,
            total_bytes: 512 << 20,
            overflow_ops: 2048,
            overflow_bytes: 64 << 20,
        }
    }
}

impl AdmissionLimits {
    /// The default limits, reduced to about `bytes` of operations and to no less than 16 MiB.
    pub fn within(bytes: usize) -> Self {
        let most = Self::default();
        let total_bytes = bytes.clamp(16 << 20, most.total_bytes);
        Self {
            session_bytes: most.session_bytes.min(total_bytes / 4 * 3),
            total_ops: most.total_ops.min(total_bytes / (8 << 10)),
            total_bytes,
            overflow_bytes: total_bytes / 8,
            ..most
        }
    }

    /// Bytes of the large payloads that all sessions are receiving, or hold without a permit.
    fn receive_bytes(&self) -> u32 {
        u32::try_from(self.total_bytes / 2).unwrap_or(u32::MAX)
    }
}

/// A slow sender, or a write that waits for space, delays the payloads of other sessions for at most this long.
const RECEIVE_PERMIT_LIFETIME: Duration = Duration::from_secs(2);

/// The memory for one large payload, until its operation is admitted. Sessions get it in the order of their requests.
#[derive(Debug)]
pub(super) struct ReceivePermit {
    _bytes: OwnedSemaphorePermit,
    /// When the receiver must drop the permit.
    pub expires: Instant,
}

/// Exists while an operation waits for its admission with a payload whose [`ReceivePermit`] has expired.
#[derive(Debug)]
pub(super) struct Stall {
    _count: Arc<()>,
}

/// What any operation costs besides its data: its frame's body and its bookkeeping.
const OPERATION_BYTES: usize = 1024;
/// What a key or a name of a listing is counted for: usual ones are shorter.
const PAGE_KEY_BYTES: usize = 256;

/// Pings and notify replies of one session. A watch has one ping in flight, which an inactive PG holds.
const LIVENESS_SESSION_OPS: usize = 16_384;
/// Bytes of the pings and notify replies of all sessions.
const LIVENESS_TOTAL_BYTES: usize = 128 << 20;

/// Bytes that an operation brings and asks for.
fn cost(op: &ClientOp) -> usize {
    let page = |keys: u32| usize::try_from(keys).unwrap_or(usize::MAX).saturating_mul(PAGE_KEY_BYTES);
    let step = |step: &SubOp| match step {
        SubOp::Read(extent) | SubOp::SparseRead(extent) => usize::try_from(extent.length).unwrap_or(usize::MAX),
        SubOp::Write { data, .. } | SubOp::WriteFull(data) | SubOp::Append(data) => data.len(),
        SubOp::NotifyAcknowledge { payload, .. } => payload.len(),
        SubOp::OmapSet(entries) => entries.iter().map(|(key, value)| key.len() + value.len()).sum(),
        // The receiver fetches it, and finds out how large it is only then.
        SubOp::CopyFrom { .. } => limits::OPERATION_PAYLOAD_BYTES_MAX,
        SubOp::OmapGet { keys_max, .. } => page(*keys_max),
        SubOp::ListObjects { objects_max, .. } => page(*objects_max),
        // Each names the copies of all members.
        SubOp::ListInconsistent { objects_max, .. } => page(*objects_max).saturating_mul(4),
        _ => 0,
    };
    op.ops.iter().map(step).fold(OPERATION_BYTES, usize::saturating_add)
}

/// Whether a full cluster would make the operation wait. Only the OSD knows which class methods write, so a call counts
/// as a read.
fn may_wait_for_space(op: &ClientOp) -> bool {
    let runs_when_full = |step: &SubOp| {
        !step.is_write() || step.frees_space() || matches!(step, SubOp::Call { .. } | SubOp::Watch { .. })
    };
    !(op.flags.contains(OpFlags::FULL_TRY)
        || op.flags.contains(OpFlags::USE_RESERVE)
        || op.ops.iter().all(runs_when_full))
}

/// One operation's share of a daemon's budgets.
#[derive(Debug, Clone, Copy)]
struct Permit {
    bytes: usize,
    budget: Budget,
    share: Share,
}

/// A budget of the daemon.
#[derive(Debug, Clone, Copy)]
enum Budget {
    Main,
    Overflow,
    Liveness,
}

/// A budget of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Share {
    Own,
    /// The writes of one child.
    Child(ClientId),
    /// The reads of all children together, because their replies must fit the session's send queue.
    ChildReads,
    Liveness,
}

impl Share {
    fn of(op: &ClientOp) -> Self {
        match op.request.client {
            _ if SubOp::is_liveness(&op.ops) => Self::Liveness,
            client if client == client.root() => Self::Own,
            child if op.is_write() => Self::Child(child),
            _ => Self::ChildReads,
        }
    }
}

#[derive(Debug, Default)]
struct Budgets([Used; 3]);

impl Budgets {
    fn take(&mut self, op: &ClientOp, share: Share, bytes: usize, limits: &AdmissionLimits) -> Option<Permit> {
        let with_room = |budget: Budget, ops_max, bytes_max| {
            // One operation may exceed the budget. Otherwise small operations could starve a large one.
            self.0[budget as usize].has_room(1, ops_max, bytes_max).then_some(budget)
        };
        let budget = match share {
            Share::Liveness => with_room(Budget::Liveness, usize::MAX, LIVENESS_TOTAL_BYTES),
            _ => with_room(Budget::Main, limits.total_ops, limits.total_bytes).or_else(|| {
                with_room(Budget::Overflow, limits.overflow_ops, limits.overflow_bytes)
                    .filter(|_| limits.overflow_ops > 0 && !may_wait_for_space(op))
            }),
        }?;
        self.0[budget as usize].take(bytes);
        Some(Permit { bytes, budget, share })
    }

    fn give_back(&mut self, permit: Permit) {
        self.0[permit.budget as usize].give_back(permit.bytes);
    }
}

#[derive(Debug, Default, Clone, Copy)]
struct Used {
    ops: usize,
    bytes: usize,
}

impl Used {
    /// Whether there is room; something alone always fits, so that a cost above the limit does not wait for ever.
    fn has_room(self, bytes: usize, ops_max: usize, bytes_max: usize) -> bool {
        self.ops == 0 || self.ops < ops_max && self.bytes.saturating_add(bytes) <= bytes_max
    }

    fn take(&mut self, bytes: usize) {
        self.ops += 1;
        self.bytes += bytes;
    }

    fn give_back(&mut self, bytes: usize) {
        self.ops -= 1;
        self.bytes -= bytes;
    }
}

/// The permits of a daemon.
#[derive(Debug)]
pub(super) struct Admission {
    limits: AdmissionLimits,
    total: Mutex<Budgets>,
    freed: Notify,
    receiving: Arc<Semaphore>,
    /// Each [`Stall`] holds a clone.
    stalls: Arc<()>,
}

impl Admission {
    pub(super) fn new(limits: AdmissionLimits) -> Arc<Self> {
        let receiving = Arc::new(Semaphore::new(limits.receive_bytes() as usize));
        Arc::new(Self { limits, total: Mutex::default(), freed: Notify::new(), receiving, stalls: Arc::default() })
    }
}

#[derive(Debug, Default)]
struct Held {
    own: Used,
    liveness: Used,
    child_reads: Used,
    children: BTreeMap<ClientId, Used>,
    /// By [`key_of`].
    costs: BTreeMap<RequestId, Permit>,
}

impl Held {
    fn has_room(&self, share: Share, bytes: usize, limits: &AdmissionLimits) -> bool {
        match share {
            Share::Own => self.own.has_room(bytes, limits.session_ops, limits.session_bytes),
            Share::Liveness => self.liveness.ops < LIVENESS_SESSION_OPS,
            Share::ChildReads => self.child_reads.has_room(bytes, usize::MAX, limits.session_bytes),
            // Twice the client's own limit: a child that reached this one would block the session for its siblings.
            Share::Child(child) => self.children.get(&child).is_none_or(|used| {
                used.has_room(bytes, limits.session_ops.saturating_mul(2), limits.session_bytes.saturating_mul(2))
            }),
        }
    }

    fn used(&mut self, share: Share) -> &mut Used {
        match share {
            Share::Own => &mut self.own,
            Share::Liveness => &mut self.liveness,
            Share::ChildReads => &mut self.child_reads,
            Share::Child(child) => self.children.entry(child).or_default(),
        }
    }

    fn give_back(&mut self, permit: Permit) {
        let used = self.used(permit.share);
        used.give_back(permit.bytes);
        if let (0, Share::Child(child)) = (used.ops, permit.share) {
            self.children.remove(&child);
        }
    }
}

/// Files a child's request under its parent, so that any `lowest_open` frees the permits of a child that has gone.
fn key_of(request: RequestId) -> RequestId {
    RequestId { client: request.client.root(), ..request }
}

/// The permits of a session.
#[derive(Debug)]
pub(super) struct SessionPermits {
    admission: Arc<Admission>,
    held: Mutex<Held>,
}

impl SessionPermits {
    pub(super) fn new(admission: Arc<Admission>) -> Self {
        Self { admission, held: Mutex::default() }
    }

    pub(super) fn begin_stall(&self) -> Stall {
        Stall { _count: Arc::clone(&self.admission.stalls) }
    }

    /// Waits until the session may read a large payload. `preview` decodes the operation without that payload.
    pub(super) async fn permit_payload(
        &self,
        bytes: usize,
        preview: impl FnOnce() -> Option<Box<ClientOp>>,
    ) -> ReceivePermit {
        let permit = self.receive_permit(bytes).await;
        if Arc::strong_count(&self.admission.stalls) > 1
            && let Some(op) = preview()
            && !self.try_admit(&op)
        {
            drop(permit);
            self.admit(&op).await;
            return self.receive_permit(bytes).await;
        }
        permit
    }

    async fn receive_permit(&self, bytes: usize) -> ReceivePermit {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.admission.limits.receive_bytes());
        let permit = Arc::clone(&self.admission.receiving).acquire_many_owned(bytes).await;
        ReceivePermit {
            _bytes: permit.expect("the semaphore is never closed"),
            expires: Instant::now() + RECEIVE_PERMIT_LIFETIME,
        }
    }

    /// Waits until the operation may come in. A repeat of one that is inside takes nothing.
    pub(super) async fn admit(&self, op: &ClientOp) {
        loop {
            let freed = self.admission.freed.notified();
            tokio::pin!(freed);
            freed.as_mut().enable();
            if self.try_admit(op) {
                return;
            }
            freed.await;
        }
    }

    /// Whether it may come in now; then it is in.
    pub(super) fn try_admit(&self, op: &ClientOp) -> bool {
        let cost = cost(op);
        let limits = self.admission.limits;
        let mut held = self.held.lock().unwrap_or_else(PoisonError::into_inner);
        let mut total = self.admission.total.lock().unwrap_or_else(PoisonError::into_inner);
        let (key, share) = (key_of(op.request), Share::of(op));
        let (first, closed_end) = (RequestId { sequence: 0, ..key }, RequestId { sequence: op.lowest_open, ..key });
        let mut is_freed = false;
        while let Some((&request, &cost)) = held.costs.range(first..closed_end).next() {
            held.costs.remove(&request);
            held.give_back(cost);
            total.give_back(cost);
            is_freed = true;
        }
        if is_freed {
            self.admission.freed.notify_waiters();
        }
        if held.costs.contains_key(&key) {
            return true;
        }
        if !held.has_room(share, cost, &limits) {
            return false;
        }
        let Some(permit) = total.take(op, share, cost, &limits) else { return false };
        held.costs.insert(key, permit);
        held.used(share).take(cost);
        true
    }

    /// Their answers have been written, or there will be none.
    pub(super) fn release(&self, requests: &[RequestId]) {
        if requests.is_empty() {
            return;
        }
        let mut held = self.held.lock().unwrap_or_else(PoisonError::into_inner);
        let mut total = self.admission.total.lock().unwrap_or_else(PoisonError::into_inner);
        for request in requests {
            if let Some(cost) = held.costs.remove(&key_of(*request)) {
                held.give_back(cost);
                total.give_back(cost);
            }
        }
        drop((held, total));
        self.admission.freed.notify_waiters();
    }
}

impl Drop for SessionPermits {
    fn drop(&mut self) {
        let held = self.held.get_mut().unwrap_or_else(PoisonError::into_inner);
        let mut total = self.admission.total.lock().unwrap_or_else(PoisonError::into_inner);
        for cost in held.costs.values() {
            total.give_back(*cost);
        }
        drop(total);
        self.admission.freed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use types::{ClientId, Epoch, PgId, PoolId, SnapshotId};

    use super::*;

    fn op(sequence: u64, step: SubOp) -> ClientOp {
        ClientOp {
            request: RequestId { client: ClientId(1), sequence },
            lowest_open: 1,
            epoch: Epoch(1),
            pg: PgId { pool: PoolId(1), seed: 0 },
            target: wire::OpTarget::Pg,
            snapshot: SnapshotId::HEAD,
            snapshot_context: wire::SnapshotContext::default(),
            flags: OpFlags::default(),
            modified_ms: 0,
            ops: vec![step],
            may_fail: wire::StepSet::default(),
        }
    }

    #[test]
    fn pings_are_admitted_when_data_holds_every_permit() {
        let limits = AdmissionLimits { session_ops: 1, total_ops: 1, overflow_ops: 0, ..AdmissionLimits::default() };
        let session = SessionPermits::new(Admission::new(limits));
        assert!(session.try_admit(&op(1, SubOp::Stat)) && !session.try_admit(&op(2, SubOp::Stat)));
        let admitted = (3..).take_while(|sequence| session.try_admit(&op(*sequence, SubOp::WatchPing { cookie: 1 })));
        assert_eq!(admitted.count(), LIVENESS_SESSION_OPS);
    }

    #[test]
    fn children_have_separate_limits_and_leave_no_permits_behind() {
        let session =
            SessionPermits::new(Admission::new(AdmissionLimits { session_ops: 1, ..AdmissionLimits::default() }));
        let admits = |child, sequence| {
            let request = RequestId { client: ClientId(1).child(child).unwrap(), sequence };
            session.try_admit(&ClientOp { request, ..op(0, SubOp::Remove) })
        };
        assert!(admits(1, 1) && admits(1, 2) && !admits(1, 3) && admits(2, 4));
        assert!(session.try_admit(&ClientOp { lowest_open: 5, ..op(5, SubOp::Stat) }));
        assert!(session.held.lock().unwrap().children.is_empty());
    }

    #[test]
    fn waiting_writes_leave_permits_for_reads_and_deletions() {
        let admission = Admission::new(AdmissionLimits { total_ops: 1, overflow_ops: 2, ..AdmissionLimits::default() });
        let (writer, cleaner) = (SessionPermits::new(admission.clone()), SessionPermits::new(admission));
        let write = |sequence| op(sequence, SubOp::Append("data".into()));
        assert!(writer.try_admit(&write(1)) && !writer.try_admit(&write(2)));
        assert!(cleaner.try_admit(&op(1, SubOp::Stat)) && cleaner.try_admit(&op(2, SubOp::Remove)));
        let index_update = ClientOp { flags: OpFlags::USE_RESERVE, ..write(3) };
        assert!(!cleaner.try_admit(&index_update), "the overflow budget is bounded");
        cleaner.release(&[op(1, SubOp::Stat).request]);
        assert!(!writer.try_admit(&write(2)) && cleaner.try_admit(&index_update));
    }

    #[test]
    fn a_small_budget_admits_large_operations_and_serves_a_second_session() {
        assert_eq!(AdmissionLimits::within(512 << 20), AdmissionLimits::default());
        let admission = Admission::new(AdmissionLimits::within(0));
        let [first, second, third] = [(); 3].map(|()| SessionPermits::new(admission.clone()));
        let write = |sequence, bytes| op(sequence, SubOp::Append(vec![0; bytes].into()));
        assert_eq!((1..).take_while(|sequence| first.try_admit(&write(*sequence, 1 << 20))).count(), 11);
        assert!(second.try_admit(&write(1, 32 << 20)) && !third.try_admit(&write(1, 1)));
    }

    #[test]
    fn during_a_stall_only_admitted_operations_get_their_payload_read() {
        let admission = Admission::new(AdmissionLimits { total_ops: 1, ..AdmissionLimits::default() });
        let [first, second] = [(); 2].map(|()| SessionPermits::new(admission.clone()));
        let is_read = |session: &SessionPermits, op: &ClientOp| {
            let encoded = wire::encode_message(&wire::Message::ClientOp(Box::new(op.clone())));
            let bytes = encoded.payload_bytes();
            let preview = || crate::data::receiver::preview(&encoded.body, bytes);
            session.permit_payload(bytes, preview).now_or_never().is_some()
        };
        let target = wire::OpTarget::Object { name: types::ObjectName::new("name").into(), hash: 0 };
        let write =
            |sequence| ClientOp { target: target.clone(), ..op(sequence, SubOp::Append(vec![7; 1 << 20].into())) };
        assert!(first.try_admit(&write(1)) && is_read(&second, &write(1)));
        let stall = first.begin_stall();
        assert!(!is_read(&second, &write(1)));
        assert!(is_read(&first, &write(1)), "a resent operation has its permit");
        assert!(is_read(&second, &ClientOp { flags: OpFlags::FULL_TRY, ..write(2) }));
        first.release(&[write(1).request]);
        assert!(is_read(&second, &write(3)) && second.try_admit(&write(3)) && !is_read(&first, &write(2)));
        drop(stall);
        assert!(is_read(&first, &write(2)));
    }

    #[test]
    fn the_payloads_in_receipt_do_not_grow_with_the_sessions() {
        for sessions in [10, 100] {
            let admission = Admission::new(AdmissionLimits::within(0));
            let permit = |_| SessionPermits::new(admission.clone()).permit_payload(1 << 20, || None).now_or_never();
            assert_eq!((0..sessions).filter_map(permit).collect::<Vec<_>>().len(), 8);
        }
        assert_eq!(wire::Message::ClientOp(Box::new(op(1, SubOp::Stat))).kind(), crate::data::receiver::KIND_CLIENT_OP);
    }
}
