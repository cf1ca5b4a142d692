//! The session with the volume's MDS: connecting, reclaiming, renewing, and starting over after an eviction.

use std::{sync::Arc, time::Duration};

use futures::StreamExt;
use mds_state::{
    Errno,
    control::LOCKS_RECALL,
    protocol::{ClientMessage, Hello, Level, SLOTS, ServerMessage},
};
use tokio::{task::JoinHandle, time::timeout};
use types::{Backoff, Error, ErrorCode, ErrorKind, Time};

use super::{State, Volume, is_change};
use crate::{
    Result,
    backend::{Attachment, Connection},
};

/// The first and the longest pause between attempts to connect.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(320));
const TICK: Duration = Duration::from_millis(100);
/// How long written data stays in the buffer at most, while the OSDs keep up.
const FLUSH_INTERVAL: Duration = Duration::from_secs(2);
/// How long the MDS may take to confirm the end of a session. It ends the session at its timeout anyway.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(5);

fn is_final(error: &Error) -> bool {
    matches!(error.kind, ErrorKind::NotFound | ErrorKind::Denied | ErrorKind::Invalid)
}

impl Volume {
    pub(super) async fn keep_session(self: Arc<Self>) {
        let (mut attempt, mut backoff) = (0, BACKOFF);
        loop {
            attempt += 1;
            let generation = self.lock().session.generation();
            let is_over = |state: &mut State| (state.session.generation() != generation).then_some(());
            if self.lock().session.failure().is_some() {
                return;
            }
            let connected = tokio::select! {
                biased;
                () = self.until(is_over) => continue,
                connected = self.connect(generation) => connected,
            };
            if self.fail_if_reverted() {
                return;
            }
            match connected {
                Ok((attachment, connection)) => {
                    if self.converse(generation, attempt, attachment.client(), connection).await {
                        backoff.reset();
                    }
                }
                Err(error) if error.code() == Some(ErrorCode::Blocklisted) => self.lose_session(&mut self.lock()),
                Err(error) if is_final(&error) => {
                    self.fail(if error.kind == ErrorKind::NotFound { Errno::ESTALE } else { Errno::EACCES }, error);
                }
                Err(error) => tracing::debug!(volume = self.id, %error, "cannot connect to the MDS"),
            }
            platform::pause(backoff.next_pause()).await;
        }
    }

    async fn connect(&self, generation: u64) -> types::Result<(Arc<dyn Attachment>, Connection)> {
        let known = self.lock().session.attachment();
        let attachment = match known {
            Some(attachment) => attachment,
            None => self.backend.attach(self.id).await?,
        };
        self.lock().session.attach(generation, &attachment);
        let connection = attachment.connect().await?;
        Ok((attachment, connection))
    }

    /// Uses one connection until it ends. Returns whether the MDS accepted it.
    async fn converse(self: &Arc<Self>, generation: u64, attempt: u64, client: u64, connection: Connection) -> bool {
        let Connection { sender, mut receiver } = connection;
        {
            let mut state = self.lock();
            if state.session.generation() != generation {
                return false;
            }
            let claims = self.drop_cache(&mut state);
            let hello = Hello { volume: self.backend.id_in_map(self.id), client, session: None, attempt, claims };
            state.session.greet(Arc::clone(&sender), hello, &self.front_end.identity);
        }
        let messages = async {
            while let Some(message) = receiver.next().await {
                let is_new = matches!(message, ServerMessage::Welcome { .. }) && !self.lock().session.has_begun();
                if let Some(admission) = self.front_end.admission.as_ref().filter(|_| is_new)
                    && let Err(refusal) = admission.check(client).await
                {
                    return self.fail(Errno::EIO, refusal);
                }
                self.receive(generation, message);
            }
        };
        tokio::select! {
            biased;
            () = self.until(|state| (state.session.generation() != generation).then_some(())) => {}
            () = messages => {}
        }
        let (was_welcomed, is_over) = {
            let mut state = self.lock();
            (state.session.stop_requests(), state.session.generation() != generation)
        };
        if is_over {
            // This client no longer uses the session's leases, so other clients need not wait for its timeout.
            let last = self.lock().session.last_message();
            sender(&last);
            if timeout(GOODBYE_TIMEOUT, async { while receiver.next().await.is_some() {} }).await.is_err() {
                tracing::debug!(volume = self.id, "the MDS did not confirm the end of the session");
            }
        }
        self.lock().session.disconnect();
        self.changed.notify_waiters();
        was_welcomed
    }

    fn receive(self: &Arc<Self>, generation: u64, message: ServerMessage) {
        let mut state = self.lock();
        if state.session.generation() != generation {
            return;
        }
        match message {
            ServerMessage::Shrink(kept) => self.shrink(&mut state, usize::try_from(kept).unwrap_or(usize::MAX)),
            ServerMessage::Extensions => state.session.note_extensions(),
            ServerMessage::Welcome { session, timeout_ms, may_write } => {
                if !state.session.settle_extensions() {
                    let is_child = state.session.attachment().is_some_and(|attachment| attachment.give_up_child_ids());
                    let last = state.log.require_all();
                    if is_child || !state.log.is_applied(last) {
                        tracing::info!(
                            volume = self.id,
                            "the MDS lacks the protocol extensions; starting a new session"
                        );
                        return self.lose_session(&mut state);
                    }
                    if self.front_end.defers(self.id) {
                        tracing::warn!(
                            volume = self.id,
                            "the MDS is too old for deferred metadata; changes are sent at once"
                        );
                    }
                }
                if state.log.needs_release_5() && !state.session.has_more_changes() {
                    tracing::error!(volume = self.id, "the MDS is too old for the deferred renames and xattrs");
                    return self.lose_session(&mut state);
                }
                state.session.welcome(session, Duration::from_millis(timeout_ms), may_write, self.backend.now());
                if let Some(batch) = state.log.in_flight() {
                    state.session.send(&ClientMessage::Request(Box::new(batch.clone())));
                }
                state.send_log();
                // A recall may have been lost with the previous connection.
                state.locks.files().into_iter().for_each(|ino| self.recall_delegation(&state, ino, false));
            }
            ServerMessage::Renewed(sent) => {
                state.session.note_renewed(Time::from_nanoseconds(sent));
                self.changed.notify_waiters();
            }
            ServerMessage::Reply(reply) if reply.slot == SLOTS => self.finish_batch(&mut state, &reply),
            ServerMessage::Reply(reply) => {
                if let Some(pending) = state.session.finish_request(&reply) {
                    let response = self.absorb(&mut state, &pending.request, *reply);
                    // If the caller is gone, the response's lease is dropped here, which takes the lock.
                    drop(state);
                    if let Err(Ok(response)) = pending.reply.send(response)
                        && is_change(&pending.request.operation)
                    {
                        // The kernel does not know of a change whose caller was interrupted.
                        response.inodes.iter().for_each(|&(ino, _)| self.give_up(&mut self.lock(), ino, Level::Pin));
                    }
                }
            }
            ServerMessage::Recall { ino, serial: LOCKS_RECALL, .. } => self.recall_delegation(&state, ino, true),
            ServerMessage::Recall { ino, serial, keep } => self.recall(&mut state, ino, serial, keep),
            ServerMessage::Ended => {
                tracing::warn!(volume = self.id, "the MDS has evicted this client; starting a new session");
                self.lose_session(&mut state);
            }
            ServerMessage::Position(position) => state.session.note_position(position),
            ServerMessage::Reverted => {
                drop(state);
                self.fail_as_reverted();
            }
            ServerMessage::Salvaged(_) => tracing::warn!(volume = self.id, "the MDS sent an unexpected salvage report"),
            ServerMessage::Denied(cause) => {
                drop(state);
                self.fail(Errno::EACCES, Error::denied(cause));
            }
        }
    }

    /// Gives up everything that belongs to the session. The next session gets a new client id.
    pub(super) fn lose_session(self: &Arc<Self>, state: &mut State) {
        state.session.lose();
        self.lose_leases(state);
        self.changed.notify_waiters();
    }

    /// Makes every current and later call fail.
    pub fn fail(self: &Arc<Self>, errno: Errno, cause: Error) {
        let mut state = self.lock();
        if state.session.fail(errno, cause) {
            self.lose_session(&mut state);
        }
    }

    /// The open files may have lost synced writes, so they must not continue in a new session. Later calls by path
    /// start another client of the volume.
    fn fail_as_reverted(self: &Arc<Self>) {
        let cause = "the cluster has returned to an earlier state; the open files are stale, so open them again";
        tracing::error!(volume = self.id, "{cause}");
        self.fail(Errno::ESTALE, Error::coded(ErrorCode::Blocklisted, cause));
    }

    /// The cluster map shows a return before any MDS does, provided that the map has changed since that state.
    fn fail_if_reverted(self: &Arc<Self>) -> bool {
        let is_reverted = self.backend.reverts() != self.reverts;
        if is_reverted && self.failure().is_none() {
            self.fail_as_reverted();
        }
        is_reverted
    }

    /// Makes the end of the session keep its locks for a successor.
    pub fn keep_locks(&self) {
        self.lock().session.keep_locks();
    }

    /// Writes all buffered data and ends the session. Fails if a write has failed that its handle has not reported.
    pub async fn close(self: &Arc<Self>) -> Result<()> {
        let losses = self.lock().write_errors.count();
        let result = self
            .until(|state| {
                for ino in state.write_back.writers() {
                    self.give_up(state, ino, Level::Shared);
                }
                state.require_log();
                let has_data = !state.write_back.writers().is_empty() || state.files_with_stores().next().is_some();
                (!has_data && !state.log.has_changes()).then(|| {
                    let opens = state.leases.iter().flat_map(|(_, node)| node.opens.values());
                    let unreported = opens
                        .filter(|open| open.is_writable)
                        .find_map(|open| open.error)
                        .or(state.deferring.error.take());
                    unreported.or((state.write_errors.count() != losses).then_some(Errno::EIO)).map_or(Ok(()), Err)
                })
            })
            .await;
        let is_connected =
            |state: &mut State| (state.session.is_connected() || !state.session.has_begun()).then_some(());
        if timeout(GOODBYE_TIMEOUT, self.until(is_connected)).await.is_err() {
            tracing::warn!(volume = self.id, "no MDS is reachable; the session will end at its timeout");
        }
        self.fail(Errno::ENOTCONN, Error::closed("the file system is not mounted"));
        self.until(|state| (!state.session.is_connected()).then_some(())).await;
        result
    }

    pub(super) async fn tick(self: Arc<Self>) {
        let (mut renewed, mut flushed) = (self.backend.now(), self.backend.now());
        let mut reporting: Option<JoinHandle<()>> = None;
        loop {
            platform::pause(TICK).await;
            self.fail_if_reverted();
            let (now, mut state) = (self.backend.now(), self.lock());
            if state.session.failure().is_some() {
                return;
            }
            if state.session.renew(renewed, now) {
                renewed = now;
            }
            self.compact_mirrors(&mut state);
            state.log.tick(now);
            state.require_log();
            if now.since(flushed) >= FLUSH_INTERVAL {
                flushed = now;
                self.flush_all(&mut state);
                if reporting.as_ref().is_none_or(JoinHandle::is_finished) {
                    reporting = self.report_flushes(&state);
                }
                state.with_one_release_message(|state| self.expire_mirrors(state, now));
            }
            self.changed.notify_waiters();
        }
    }
}
