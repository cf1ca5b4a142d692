//! Finds a `chown` or `chmod` that has nothing to record, such as the one with which `tar` follows its `utimensat`.
//!
//! A call that repeats the owner and the mode sets only the change time. Linux can take that time from a clock that
//! advances in ticks, so the second of two calls within one tick may leave it as it is. The tick counts from the reply to
//! the first call, so the change time is then as old as it was when that call returned, plus at most one tick.

use std::{collections::BTreeMap, time::Duration};

use mds_state::{
    Credentials, Ino, Inode,
    deferred::{Change, ChangeKind},
    protocol::{Operation, Outcome, SetAttr},
};

use super::{Response, State, Volume};

/// The longest tick of Linux's clock for file times.
const TICK: Duration = Duration::from_millis(10);

fn changes_attributes_of(operation: &Operation, subject: Ino) -> bool {
    matches!(operation, Operation::SetAttr { ino, .. } | Operation::Resize { ino, .. } | Operation::SetXattr { ino, .. }
        if *ino == subject)
}

impl Volume {
    /// Replies from the cache if the MDS would change only the change time, and this client's previous change has returned
    /// within the last tick.
    pub(super) fn reply_if_unchanged(
        &self,
        state: &mut State,
        ino: Ino,
        changes: SetAttr,
        caller: &Credentials,
    ) -> Option<Response> {
        let (now, node) = (self.backend.now(), state.leases.get(ino)?);
        let is_candidate = (changes.size, changes.atime, changes.mtime) == (None, None, None)
            && node.changed_at.is_some_and(|at| now.since(at) < TICK);
        // The cache must show the durable state, and no request of a dropped call may change it afterwards.
        let is_settled = || {
            node.logged.entries == 0
                && state.session.check_usable().is_ok()
                && state.session.is_valid_at(now)
                && state.keeps_shared(ino)
                && !state.session.operations().any(|operation| changes_attributes_of(operation, ino))
        };
        if !is_candidate || !is_settled() {
            return None;
        }
        let inode = state.cached(ino)?;
        let change = Change { ino, time: inode.ctime, caller: caller.clone(), kind: ChangeKind::SetAttr(changes) };
        let (_, changed) = change.predict(&BTreeMap::from([(ino, inode.clone())]))?.pop()?;
        let is_unchanged = Inode { ctime: inode.ctime, ..changed } == inode;
        is_unchanged.then(|| Response { outcome: Outcome::Done(ino), inodes: vec![(ino, inode)], lease: None })
    }
}
