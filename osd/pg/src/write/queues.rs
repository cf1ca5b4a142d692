//! The queues of the objects that are in use.
//!
//! An operation looks its queue up a dozen times, so they are in a hash table. Most objects have one operation at a time,
//! so a queue that has become idle is kept with its memory for the next object. The permits of the sessions bound how
//! many names a client can make collide.
//!
//! Invariant: every iteration whose order can be observed is in object order, which is the same on every machine.

use rustc_hash::FxHashMap;
use types::ObjectId;

use super::ObjectQueue;

/// Idle queues that a PG keeps. An OSD has about a hundred PGs, which share its operations in flight.
const SPARE_QUEUES_MAX: usize = 8;
/// The operations for which an idle queue keeps room.
const SPARE_OPERATIONS_MAX: usize = 4;

#[derive(Debug, Default)]
pub(super) struct ObjectQueues {
    queues: FxHashMap<ObjectId, Box<ObjectQueue>>,
    #[expect(clippy::vec_box, reason = "a queue is large, and moves between both fields")]
    spare: Vec<Box<ObjectQueue>>,
}

impl ObjectQueues {
    pub fn get(&self, object: &ObjectId) -> Option<&ObjectQueue> {
        self.queues.get(object).map(|queue| &**queue)
    }

    pub fn get_mut(&mut self, object: &ObjectId) -> Option<&mut ObjectQueue> {
        self.queues.get_mut(object).map(|queue| &mut **queue)
    }

    /// The object's queue, which is empty if the object was not in use.
    pub fn open(&mut self, object: &ObjectId) -> &mut ObjectQueue {
        self.queues.entry(object.clone()).or_insert_with(|| self.spare.pop().unwrap_or_default())
    }

    /// Forgets the object, and what its queue knew of it, unless something is under way.
    pub fn close_if_idle(&mut self, object: &ObjectId) {
        if self.get(object).is_some_and(ObjectQueue::is_idle)
            && let Some(mut queue) = self.queues.remove(object)
            && self.spare.len() < SPARE_QUEUES_MAX
        {
            // An idle queue has no operations. The pattern names every field, so that a new one cannot be forgotten.
            let ObjectQueue { state, asked, candidates, copy, waiting, ahead, loading: _, reads: _, in_flight: _ } =
                &mut *queue;
            (*state, *candidates, *copy) = Default::default();
            asked.clear();
            waiting.shrink_to(SPARE_OPERATIONS_MAX);
            ahead.shrink_to(SPARE_OPERATIONS_MAX);
            self.spare.push(queue);
        }
    }

    pub fn len(&self) -> usize {
        self.queues.len()
    }

    pub fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// The objects and their queues, in object order.
    pub fn iter(&self) -> impl Iterator<Item = (&ObjectId, &ObjectQueue)> {
        let mut all: Vec<_> = self.queues.iter().map(|(object, queue)| (object, &**queue)).collect();
        all.sort_unstable_by_key(|(object, _)| *object);
        all.into_iter()
    }

    /// The queues in no order, for counts and searches.
    pub fn unordered(&self) -> impl Iterator<Item = &ObjectQueue> {
        self.queues.values().map(|queue| &**queue)
    }

    /// The queues in no order. The caller must sort what it takes from them.
    pub fn into_unordered(self) -> impl Iterator<Item = ObjectQueue> {
        self.queues.into_values().map(|queue| *queue)
    }
}

#[cfg(test)]
mod tests {
    use types::{ObjectName, PoolId};

    use super::*;
    use crate::write::{CopyStage, ObjectState};

    fn object(hash: u32) -> ObjectId {
        ObjectId::head(PoolId(1), hash, ObjectName::new(hash.to_string()))
    }

    #[test]
    fn a_reused_queue_knows_nothing_of_its_previous_object() {
        let mut queues = ObjectQueues::default();
        let queue = queues.open(&object(1));
        (queue.state, queue.copy, queue.in_flight) = (Some(ObjectState::default()), CopyStage::Awaited, 1);
        queues.close_if_idle(&object(1));
        queues.get_mut(&object(1)).unwrap().in_flight = 0;
        queues.close_if_idle(&object(1));
        assert_eq!((queues.len(), queues.spare.len()), (0, 1));
        assert_eq!(format!("{:?}", queues.open(&object(2))), format!("{:?}", ObjectQueue::default()));
        assert!(queues.spare.is_empty());
    }

    #[test]
    fn objects_are_listed_in_order_and_few_idle_queues_are_kept() {
        let mut queues = ObjectQueues::default();
        let mut objects: Vec<ObjectId> = (0..100).map(object).collect();
        objects.iter().for_each(|object| queues.open(object).waiting.reserve(1000));
        objects.sort();
        assert!(queues.iter().map(|(object, _)| object).eq(&objects));
        objects.iter().for_each(|object| queues.close_if_idle(object));
        assert_eq!(queues.spare.len(), SPARE_QUEUES_MAX);
        assert!(queues.spare.iter().all(|queue| queue.waiting.capacity() <= SPARE_OPERATIONS_MAX));
    }
}
