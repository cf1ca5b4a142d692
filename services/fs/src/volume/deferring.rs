//! Makes changes in the cache under exclusive leases, and sends their log to the MDS (decision 0371).
//!
//! Every request waits for the log entries before it. No change is deferred while a request is unfinished that
//! changes inodes itself, so the cache is always the state on which the MDS will apply the next entry.
//!
//! These are never deferred: `link`, truncation, renames of directories, `RENAME_EXCHANGE`, `RENAME_WHITEOUT`, and
//! changes of a directory or file that another mount caches. A rename to a new name does not wait for the file's data.
//!
//! If the pool fills up after a deferred `close`, the mount keeps the data until there is space. Meanwhile syncs and
//! renames of the file fail with `ENOSPC`, and `umount` and other mounts wait. If an eviction loses a file's changes,
//! the next `fsync` fails for the file and for each directory above it.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
    time::Duration,
};

use mds_state::{
    Credentials, Errno, Ino, Inode, ROOT,
    deferred::{Change, ChangeKind, Delegation, FIRST_GRANT, FIRST_WINDOW, LogEntry},
    format,
    protocol::{ClientMessage, Level, Name, Operation, Outcome, RENAME_NO_REPLACE, Reply, WriteGrant},
};
use types::{Error, Time};

use super::{Response, State, Volume, cache::Grant, is_change, log::Log, room::Room};
use crate::Result;

/// Entries of a directory that a deferred change lists beforehand. In a larger one, each change needs a lookup unless a
/// program has listed the directory.
const LISTED_MAX: u64 = 4096;
/// The inode numbers on each side of a changed file whose files of the same directory are leased with it.
const NEIGHBOURS: Ino = 4096;
/// Closed files with buffered data at which `close` waits.
const CLOSED_MAX: usize = 512;
/// Supplementary groups of a caller whose changes are deferred.
const GROUPS_MAX: usize = 1024;
/// Bytes in the value of an xattr whose change is deferred. They bound the memory of the log.
const XATTR_BYTES_MAX: usize = 4096;
/// How long changes wait for unfinished requests before they become requests too.
const PATIENCE: Duration = Duration::from_millis(100);
/// How long after a refusal no exclusive lease on the inode is requested.
const REFUSED_FOR: Duration = Duration::from_secs(1);

/// The part of a volume's state that outlives its [`Log`].
#[derive(Debug, Default)]
pub(super) struct Deferring {
    /// The number of [`Changing`] values, and since when there has been one.
    changing: (usize, Option<Time>),
    /// The files whose `close` has not waited for their data, each with the newest refusal of that data.
    closed: BTreeMap<Ino, Option<(Errno, Time)>>,
    /// A loss that no sync of a directory or of the mount has reported.
    pub error: Option<Errno>,
    /// The inodes that have got a loss which their directories have not, because the cache lacked those. Each comes with
    /// the number of levels that its loss has been passed up.
    pub untraced: BTreeMap<Ino, (Errno, u16)>,
    pub room: Room,
}

impl Deferring {
    /// The error with which a full pool has refused the data of a closed file, if it has done so since `time`.
    pub fn refusal_since(&self, ino: Ino, time: Time) -> Option<Errno> {
        self.closed.get(&ino).copied().flatten().filter(|&(_, at)| at >= time).map(|(errno, _)| errno)
    }
}

/// What the log holds of one inode.
#[derive(Debug, Default)]
pub(super) struct Logged {
    /// While there are unconfirmed entries, the lease is not lowered.
    pub entries: u32,
    /// While some of them are changes, the cache is newer than any reply.
    pub changes: u32,
    /// The creation is unconfirmed, so the MDS could neither fence nor purge writes of data.
    pub is_new: bool,
    /// The directory in which the inode was last seen, or zero.
    pub directory: Ino,
    refused_at: Option<Time>,
}

/// Keeps changes from being deferred during a call. Dropping it takes the volume's lock.
pub(super) struct Changing<'a>(&'a Volume);

impl Drop for Changing<'_> {
    fn drop(&mut self) {
        let (count, since) = &mut self.0.lock().deferring.changing;
        *count -= 1;
        since.take_if(|_| *count == 0);
        self.0.changed.notify_waiters();
    }
}

fn changes_inodes(operation: &Operation) -> bool {
    match operation {
        Operation::Acquire { write, .. } => write.is_some(),
        Operation::AcquireRange { .. } | Operation::WriteBack { .. } => true,
        Operation::SetLock { .. } => false,
        other => is_change(other),
    }
}

/// Why a change is not deferred now.
enum Obstacle {
    /// The log is full, or a request is about to finish.
    Busy,
    /// The cache or the delegation lacks something.
    Unprepared,
    /// The MDS must decide.
    Unsuitable,
}

impl State {
    pub(super) fn send_log(&mut self) {
        if self.session.is_welcomed()
            && let Some(request) = self.log.start_batch()
        {
            self.session.send(&ClientMessage::Request(request));
        }
    }

    /// Starts to send all entries, and returns the number of the last one.
    pub(super) fn require_log(&mut self) -> u64 {
        let last = self.log.require_all();
        self.send_log();
        last
    }

    pub(super) fn accept_delegation(&mut self, encoded: &[u8], now: Time) -> Result<()> {
        let mut delegation: Delegation = format::decode(encoded).map_err(|error| Errno::from(&error))?;
        delegation.inos.retain(|ino| self.leases.get(*ino).is_some_and(|node| node.level == Level::Shared));
        self.log.accept(delegation, now);
        Ok(())
    }

    /// Records that a file's buffer is empty, because it was written or dropped.
    pub(super) fn note_flushed(&mut self, ino: Ino, error: Option<Errno>) {
        if self.deferring.closed.remove(&ino).is_some()
            && let Some(errno) = error
        {
            self.note_loss([ino], errno);
        }
    }

    /// Records a loss for the inodes and the directories above them, so that no program's sync hides it from another.
    fn note_loss(&mut self, inos: impl IntoIterator<Item = Ino>, errno: Errno) {
        let mut marked = BTreeSet::new();
        for mut ino in inos {
            while ino != 0 && marked.insert(ino) {
                self.fail_writes(ino, errno);
                self.deferring.error = Some(errno);
                let directory = self.leases.get(ino).map_or(0, |node| node.logged.directory);
                if directory == 0 && ino != ROOT {
                    self.deferring.untraced.insert(ino, (errno, 0));
                }
                ino = directory;
            }
        }
    }

    /// Drops the log of a lost session.
    pub(super) fn lose_log(&mut self) {
        self.log = Log::default();
        let mut lost: BTreeSet<Ino> = mem::take(&mut self.deferring.closed).into_keys().collect();
        lost.extend(self.leases.iter().filter(|(_, node)| node.logged.entries > 0).map(|(ino, _)| ino));
        if !lost.is_empty() {
            tracing::error!(inodes = lost.len(), "deferred changes are lost with the session");
        }
        self.note_loss(lost, Errno::EIO);
    }

    fn exclusive_inode(&mut self, ino: Ino) -> std::result::Result<Inode, Obstacle> {
        if self.leases.get(ino).is_some_and(|node| node.lowering_to.is_some_and(|keep| keep < Level::Shared)) {
            return Err(Obstacle::Unsuitable);
        }
        self.cached(ino).filter(|_| self.log.is_exclusive(ino)).ok_or(Obstacle::Unprepared)
    }

    /// The inode of a name, or zero if the name does not exist.
    fn known_entry(&self, name: &Name) -> std::result::Result<Ino, Obstacle> {
        self.leases.get(name.directory).and_then(|node| node.entry(&name.name)).ok_or(Obstacle::Unprepared)
    }

    fn existing_entry(&self, name: &Name) -> std::result::Result<Ino, Obstacle> {
        Some(self.known_entry(name)?).filter(|&ino| ino != 0).ok_or(Obstacle::Unsuitable)
    }

    /// Returns the inode that a change is about, and fills in what a rename replaces.
    fn resolve(&self, subject: Ino, kind: &mut ChangeKind) -> std::result::Result<Ino, Obstacle> {
        let suitable_if = |is_suitable: bool, ino| if is_suitable { Ok(ino) } else { Err(Obstacle::Unsuitable) };
        match kind {
            // A loss could not be reported to the directory of an inode that was not reached by name.
            ChangeKind::SetAttr(_) | ChangeKind::SetXattr { .. } => {
                suitable_if(self.leases[subject].logged.directory != 0, subject)
            }
            ChangeKind::Create { name, write, .. } if self.known_entry(name)? == 0 => {
                self.log.next_number().filter(|_| !*write || self.log.has_bytes()).ok_or(Obstacle::Unprepared)
            }
            ChangeKind::Create { .. } => Err(Obstacle::Unsuitable),
            ChangeKind::Remove { name, .. } => self.existing_entry(name),
            ChangeKind::Rename { from, to, replaced, .. } => {
                let ino = self.existing_entry(from)?;
                *replaced = self.known_entry(to)?;
                let is_stored = self.leases.get(ino).is_none_or(|node| node.buffer.bytes() == 0);
                let has_failed =
                    self.write_errors.unseen(ino).is_some() || self.deferring.refusal_since(ino, Time::ZERO).is_some();
                suitable_if(!has_failed && (is_stored || *replaced == 0), ino)
            }
        }
    }
}

impl Volume {
    /// Defers a change if the mount and the leases allow that, and otherwise sends it.
    pub async fn change(self: &Arc<Self>, caller: &Credentials, operation: Operation) -> Result<Response> {
        if self.front_end.may_defer(self.id)
            && let Some(response) = Box::pin(self.defer(caller, &operation)).await?
        {
            return Ok(response);
        }
        if let &Operation::SetAttr { ino, changes, .. } = &operation {
            let state = &mut *self.lock();
            if let Some(response) = self.reply_if_unchanged(state, ino, changes, caller) {
                return Ok(response);
            }
            if changes.mtime.is_some() {
                // The MDS will recall the write grant. The flush need not wait for that round trip.
                self.start_flush(state, ino);
            }
        }
        self.call(0, caller, operation).await
    }

    async fn defer(self: &Arc<Self>, caller: &Credentials, operation: &Operation) -> Result<Option<Response>> {
        if !self.front_end.defers(self.id) && self.lock().deferring.closed.is_empty() {
            return Ok(None);
        }
        // The subject is the directory of a name, or the inode whose attributes change.
        let (subject, kind) = match operation.clone() {
            _ if caller.groups.len() > GROUPS_MAX => return Ok(None),
            Operation::Create { name, inode, write, .. } => (name.directory, ChangeKind::Create { name, inode, write }),
            Operation::Remove { name, is_directory } => (name.directory, ChangeKind::Remove { name, is_directory }),
            Operation::SetAttr { ino, changes, .. } if changes.size.is_none() => (ino, ChangeKind::SetAttr(changes)),
            Operation::SetXattr { ino, name, value, flags }
                if value.as_ref().map_or(0, Vec::len) <= XATTR_BYTES_MAX =>
            {
                (ino, ChangeKind::SetXattr { name, value, flags })
            }
            Operation::Rename { from, to, flags } => return self.defer_rename(caller, from, to, flags).await,
            Operation::Link { ino, .. } => return self.await_data(ino).await.map(|()| None),
            _ => return Ok(None),
        };
        self.defer_change(caller, subject, &kind).await
    }

    /// As in ext4, a file replaces another one only after its data is stored. A rename that is not deferred is durable on
    /// return, and therefore waits for the data in any case.
    async fn defer_rename(
        self: &Arc<Self>,
        caller: &Credentials,
        from: Name,
        to: Name,
        flags: u32,
    ) -> Result<Option<Response>> {
        let ino = match self.lookup(0, from.directory, &from.name).await {
            Ok((_, inode)) if inode.is_directory() => return self.await_closed_files().await.map(|()| None),
            Ok((ino, _)) => ino,
            // The MDS reports these in the right order.
            Err(Errno::ENOENT | Errno::ENOTDIR) => return Ok(None),
            Err(errno) => return Err(errno),
        };
        if flags & !RENAME_NO_REPLACE == 0 {
            let is_vacant = matches!(self.lock().known_entry(&to), Ok(0));
            if !is_vacant {
                self.await_data(ino).await?;
            }
            let subject = from.directory;
            let kind = ChangeKind::Rename { from, to, flags, replaced: 0 };
            if let Some(response) = self.defer_change(caller, subject, &kind).await? {
                return Ok(Some(response));
            }
        }
        self.await_data(ino).await.map(|()| None)
    }

    async fn defer_change(
        self: &Arc<Self>,
        caller: &Credentials,
        subject: Ino,
        kind: &ChangeKind,
    ) -> Result<Option<Response>> {
        let mut is_prepared = false;
        loop {
            match self.when_valid(|state| Ok(self.try_defer(state, subject, kind, caller))).await? {
                Ok(response) => return Ok(Some(response)),
                Err(Obstacle::Busy) => self.until(|state| (!self.is_busy(state)).then_some(())).await,
                Err(Obstacle::Unsuitable) => return Ok(None),
                Err(Obstacle::Unprepared) => {
                    {
                        let (mut state, now) = (self.lock(), self.backend.now());
                        let Some(node) = state.leases.get_mut(subject) else { return Ok(None) };
                        if is_prepared {
                            node.logged.refused_at = Some(now);
                        }
                        if node.logged.refused_at.is_some_and(|at| now.since(at) < REFUSED_FOR) {
                            return Ok(None);
                        }
                    }
                    is_prepared = true;
                    if let Err(errno) = self.request_delegation(subject, kind).await {
                        tracing::debug!(subject, %errno, "no delegation; the change is sent as a request");
                    }
                }
            }
        }
    }

    fn is_busy(&self, state: &State) -> bool {
        state.log.is_full()
            || state.deferring.changing.1.is_some_and(|since| self.backend.now().since(since) < PATIENCE)
    }

    fn try_defer(
        self: &Arc<Self>,
        state: &mut State,
        subject: Ino,
        kind: &ChangeKind,
        caller: &Credentials,
    ) -> std::result::Result<Response, Obstacle> {
        if self.is_busy(state) {
            return Err(Obstacle::Busy);
        }
        // A request outlives a call that is dropped.
        let is_changing = state.session.operations().any(changes_inodes);
        let is_supported =
            if kind.needs_release_5() { state.session.has_more_changes() } else { state.session.has_extensions() };
        let is_allowed = is_supported && state.session.may_write() && self.front_end.defers(self.id);
        if is_changing || state.deferring.changing.0 > 0 || !is_allowed {
            return Err(Obstacle::Unsuitable);
        }
        let mut stored = BTreeMap::from([(subject, state.exclusive_inode(subject)?)]);
        let mut kind = kind.clone();
        let ino = state.resolve(subject, &mut kind)?;
        let created = matches!(kind, ChangeKind::Create { .. }).then_some(ino);
        let mut change = Change { ino, time: self.backend.wall(), caller: caller.clone(), kind };
        for other in change.inos().into_iter().filter(|&other| other != subject && Some(other) != created) {
            stored.insert(other, state.exclusive_inode(other)?);
        }
        change.time = stored.values().fold(change.time, |time, inode| time.after(inode.ctime));
        // Only the MDS corrects the stamp of a wrong clock.
        if change.time.is_far_ahead_of(self.backend.wall()) {
            return Err(Obstacle::Unsuitable);
        }
        let inodes = change.predict(&stored).ok_or(Obstacle::Unsuitable)?;
        // The report of a write would turn a modification time in the future into the change time.
        let is_written = |ino: Ino| state.leases.get(ino).is_some_and(|node| node.written.is_some());
        if inodes.iter().any(|(ino, inode)| inode.mtime > change.time && is_written(*ino)) {
            return Err(Obstacle::Unsuitable);
        }
        // The lease keeps the inode cached until its creator has opened it.
        let lease = Some(self.hold(state, ino));
        self.log_change(state, change, &inodes);
        Ok(Response { outcome: Outcome::Done(ino), inodes, lease })
    }

    /// Applies a change to the cache and appends it to the log.
    fn log_change(self: &Arc<Self>, state: &mut State, change: Change, inodes: &[(Ino, Inode)]) {
        for (ino, inode) in inodes {
            let node = state.leases.get_or_add(*ino);
            node.apply_deferred(inode.clone());
            (node.logged.entries, node.logged.changes) = (node.logged.entries + 1, node.logged.changes + 1);
        }
        let ino = change.ino;
        match &change.kind {
            ChangeKind::Create { name, write, .. } => {
                state.log.note_created();
                state.leases.get_or_add(ino).logged.is_new = true;
                state.note_entry(name.clone(), ino, true);
                if *write {
                    let write = WriteGrant {
                        ino,
                        grant: FIRST_GRANT,
                        data_end: 0,
                        window: FIRST_WINDOW,
                        context: Default::default(),
                    };
                    state
                        .set_grant(ino, Grant { context: state.log.context(), ends_in_log: true, ..Grant::new(write) });
                }
            }
            ChangeKind::Remove { name, .. } => state.note_entry(name.clone(), 0, true),
            ChangeKind::Rename { from, to, .. } => {
                state.note_entry(from.clone(), 0, true);
                state.note_entry(to.clone(), ino, true);
            }
            ChangeKind::SetAttr(_) | ChangeKind::SetXattr { .. } => {}
        }
        state.log.note_use(self.backend.now());
        state.log.push(LogEntry::Change(Box::new(change)));
        state.send_log();
        for (ino, _) in inodes.iter().filter(|(_, inode)| inode.nlink == 0) {
            self.note_unlinked(state, *ino, true);
        }
        self.trim(state);
    }

    /// Caches a name, and all other names of its directory unless that is large. Returns the inode of the name.
    async fn load_entry(&self, name: &Name) -> Result<Option<Ino>> {
        let size = self.inode(0, name.directory).await?.size;
        let is_listed = self.lock().leases.get(name.directory).is_some_and(|node| node.has_all_entries());
        let mut position = (!is_listed && size <= LISTED_MAX).then_some(0);
        while let Some(from) = position
            && let Outcome::Entries { next, .. } = self.list(0, name.directory, from).await?
        {
            position = next;
        }
        match self.lookup(0, name.directory, &name.name).await {
            Err(Errno::ENOENT) => Ok(None),
            found => Ok(Some(found?.0)),
        }
    }

    /// Requests exclusive leases on the inodes of a change, their directory, and the other files in it.
    async fn request_delegation(&self, subject: Ino, kind: &ChangeKind) -> Result<()> {
        let mut inos = vec![subject];
        let names = kind.names();
        if names.is_empty() {
            self.inode(0, subject).await?;
        }
        for name in &names {
            inos.extend((name.directory != subject).then_some(name.directory));
            let target = self.load_entry(name).await?;
            inos.extend(target);
        }
        let _only_request = self.delegating.lock().await;
        let is_creation = matches!(kind, ChangeKind::Create { .. });
        let needs_numbers = {
            let state = self.lock();
            let hint = state.leases.get(subject).map_or(0, |node| node.logged.directory);
            let directory = if names.is_empty() { hint } else { subject };
            if let Some(node) = state.leases.get(directory).filter(|_| !is_creation) {
                let is_wanted = |ino: &Ino| state.leases.contains(*ino) && !state.log.is_exclusive(*ino);
                let target = inos.last().copied().unwrap_or(subject);
                let near = state.leases.range(target.saturating_sub(NEIGHBOURS)..target.saturating_add(NEIGHBOURS));
                let near = near.filter(|(_, other)| other.logged.directory == directory).map(|(ino, _)| ino);
                let first = node.children().zip(0..LISTED_MAX).map(|(ino, _)| ino);
                inos.extend(first.chain(near).filter(is_wanted).collect::<BTreeSet<_>>());
            }
            // The MDS remembers one range of numbers, so the request of a dropped call must not be followed by another.
            let is_requested = state.session.operations().any(|sent| matches!(sent, Operation::Delegate { .. }));
            is_creation && state.log.next_number().is_none() && !is_requested
        };
        self.ask(0, Operation::Delegate { inos, needs_numbers }).await.map(drop)
    }

    /// Orders a request after the deferred changes.
    pub(super) async fn follow_log(&self, operation: &Operation) -> Result<Option<Changing<'_>>> {
        if !self.front_end.may_defer(self.id) {
            return Ok(None);
        }
        let changing = changes_inodes(operation).then(|| {
            let (count, since) = &mut self.lock().deferring.changing;
            *count += 1;
            since.get_or_insert(self.backend.now());
            Changing(self)
        });
        if self.await_log().await || !is_change(operation) { Ok(changing) } else { Err(Errno::EIO) }
    }

    /// Waits until the entries logged so far are durable. Returns false if the session is lost meanwhile.
    pub(super) async fn await_log(&self) -> bool {
        let mut awaited = None;
        self.until(|state| {
            let (generation, last) = *awaited.get_or_insert_with(|| (state.session.generation(), state.require_log()));
            (state.session.generation() != generation || state.log.is_applied(last))
                .then_some(state.session.generation() == generation)
        })
        .await
    }

    pub(super) fn finish_batch(self: &Arc<Self>, state: &mut State, reply: &Reply) {
        state.session.raise_barrier(reply.barrier);
        if let Err(errno) = reply.result {
            tracing::error!(volume = self.id, %errno, "the MDS has refused a deferred change; starting a new session");
            return self.lose_session(state);
        }
        let mut confirmed = BTreeSet::new();
        for entry in state.log.finish_batch(reply.sequence) {
            let (inos, changes) = match entry {
                LogEntry::Change(change) => (change.inos(), 1),
                LogEntry::EndGrant(ino, _) => (BTreeSet::from([ino]), 0),
                LogEntry::ReturnLeases => continue,
            };
            for ino in inos {
                let logged = &mut state.leases.get_mut(ino).expect("a logged inode keeps its lease").logged;
                (logged.entries, logged.changes, logged.is_new) = (logged.entries - 1, logged.changes - changes, false);
                confirmed.insert(ino);
            }
        }
        state.with_one_release_message(|state| {
            for ino in confirmed {
                if state.leases[ino].is_flush_wanted {
                    self.start_flush(state, ino);
                }
                self.advance(state, ino);
            }
        });
        state.send_log();
        self.changed.notify_waiters();
    }

    /// Starts the flush for a `close` of a file whose creation was deferred. Returns false if `close` must wait.
    pub(super) fn defer_flush(self: &Arc<Self>, ino: Ino) -> bool {
        let state = &mut *self.lock();
        let node = state.leases.get(ino).filter(|node| node.buffer.bytes() > 0);
        let is_deferred = node.and_then(|node| node.grant.as_ref()).is_some_and(|grant| grant.id == FIRST_GRANT)
            && state.deferring.closed.len() < CLOSED_MAX
            && self.front_end.defers(self.id)
            // After a loss, programs that never sync must see errors too.
            && state.deferring.error.is_none()
            && self.has_room(state);
        if is_deferred {
            state.deferring.closed.entry(ino).or_default();
            self.start_flush(state, ino);
        }
        is_deferred
    }

    /// Decides whether data that a full pool has refused is sent again. No call could report its loss, because the
    /// `close` of its file has succeeded. The removal of the file ends the attempts.
    pub(super) fn keep_refused(&self, generation: u64, ino: Ino, error: &Error) -> bool {
        let state = &mut *self.lock();
        let is_wanted =
            state.session.generation() == generation && state.cached(ino).is_none_or(|inode| inode.nlink > 0);
        let Some(refusal) = state.deferring.closed.get_mut(&ino).filter(|_| is_wanted) else { return false };
        if refusal.replace((error.into(), self.backend.now())).is_none() {
            tracing::warn!(volume = self.id, ino, %error, "the data of a closed file waits for space in the pool");
        }
        state.deferring.room.stored_at = None;
        self.changed.notify_waiters();
        true
    }

    /// Keeps a file from getting a durable name without the data that was written to it.
    async fn await_data(self: &Arc<Self>, ino: Ino) -> Result<()> {
        self.await_stores(ino).await;
        self.await_flush(ino).await?;
        self.lock().write_errors.unseen(ino).map_or(Ok(()), Err)
    }

    /// Waits until the data of each closed file is stored or lost, however long the pool is full.
    pub async fn await_refused_data(&self) {
        self.until(|state| state.deferring.closed.is_empty().then_some(())).await;
    }

    async fn await_closed_files(self: &Arc<Self>) -> Result<()> {
        let (closed, mut result) = (self.lock().deferring.closed.clone(), Ok(()));
        for ino in closed.into_keys() {
            // Each further file would wait for another refusal.
            self.await_flush(ino).await?;
            result = result.and(self.await_data(ino).await);
        }
        result
    }

    /// Passes the untraced losses on to the directories above them. Each stays recorded until that is done, so that no
    /// other sync overtakes it.
    async fn trace_losses(&self) -> Result<()> {
        let mut result = Ok(());
        loop {
            let Some(ino) = self.lock().deferring.untraced.keys().next_back().copied() else { return result };
            let parent = match self.inode(0, ino).await {
                Ok(inode) => inode.is_directory().then_some(inode.parent),
                // The client that replaces this one continues.
                Err(_) if self.failure().is_some() => return result,
                Err(Errno::ENOENT | Errno::ESTALE) => None,
                Err(errno) => {
                    result = Err(errno);
                    Some(ROOT)
                }
            };
            let mut state = self.lock();
            if let Some(((errno, levels), parent)) = state.deferring.untraced.remove(&ino).zip(parent) {
                state.write_errors.extend_to(parent, errno);
                // The parents in a damaged volume can form a cycle.
                let next = levels.checked_add(1).filter(|_| parent != ROOT);
                state.deferring.untraced.extend(next.map(|levels| (parent, (errno, levels))));
            }
        }
    }

    /// Makes all deferred changes and the data of all closed files durable. Reports a loss of any of them once.
    pub async fn sync_deferred(self: &Arc<Self>, directory: Option<Ino>) -> Result<()> {
        let flushed = self.await_closed_files().await;
        self.await_log().await;
        let flushed = flushed.and(self.trace_losses().await);
        let mut state = self.lock();
        let own = directory.map_or(Ok(()), |directory| state.take_error(directory, None));
        state.deferring.error.take().map_or(own.and(flushed), Err)
    }
}
