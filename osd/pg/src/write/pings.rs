//! Watch pings in an object's queue. They pass the writes that wait there (decision 0330).

use types::{ClientId, ObjectId};
use wire::{ClientOp, SubOp};

use super::{ObjectQueue, Writes};

impl ObjectQueue {
    /// Whether the operation is a read for a copy, or a ping whose watch no waiting operation starts or ends.
    pub(super) fn goes_ahead(&self, op: &ClientOp) -> bool {
        let [SubOp::WatchPing { cookie: pinged }] = &op.ops[..] else { return op.request.client.is_osd() };
        let own = self.waiting.iter().filter(|open| open.op.request.client == op.request.client);
        !own.flat_map(|open| &open.op.ops)
            .any(|step| matches!(step, SubOp::Watch { cookie, .. } | SubOp::Unwatch { cookie } if cookie == pinged))
    }
}

impl Writes {
    /// Whether a ping of this watch waits for recovery, for the store or for a write in flight.
    pub(crate) fn has_ping(&self, object: &ObjectId, (client, cookie): (ClientId, u64)) -> bool {
        let queued = self.objects.get(object).into_iter().flat_map(|queue| &queue.ahead);
        let running = self.reads.values().filter(|read| read.object == *object).map(|read| &read.open);
        queued
            .chain(running)
            .any(|open| open.op.request.client == client && open.op.ops == [SubOp::WatchPing { cookie }])
    }
}
