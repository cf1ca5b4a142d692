//! What arrives on sessions: who may speak, whether the map for it is here, and where it goes.

use map::PublishedMap;
use osd_pg::{Event as PgEvent, SessionId};
use types::{
    ClientId, Epoch, Error, ErrorCode, ErrorKind, OsdId, PgId, PgRange, Release, ShardId, ShardedPgId, Time,
    simulation::{Bug, planted},
};
use wire::{
    ClientOp, ClientReply, Message, OpFailure, OpTarget, PgBody, PgInfo, PgMessage, Pong, VerifyPage, VerifyRequest,
};

use crate::{Action, Osd, Owner, Peer, copies::Finished, pacing::Admitted, placement::MapSource, rights::ClientRights};

/// A session that somebody opened to this OSD.
#[derive(Debug)]
pub(crate) struct Session {
    peer: Peer,
    /// The newest map that the other side is known to have, or has been sent.
    told: Epoch,
    /// What a client may do; `None` for a daemon.
    rights: Option<ClientRights>,
}

impl Session {
    pub fn new(mut peer: Peer) -> Self {
        let rights = peer.capabilities.take().map(ClientRights::new);
        Self { peer, told: Epoch::ZERO, rights }
    }
}

impl Osd {
    /// A message from a session. Waits for its map, or goes where it belongs.
    pub(super) fn receive(&mut self, now: Time, session: SessionId, message: Message, actions: &mut Vec<Action>) {
        let Some(state) = self.sessions.get(&session) else { return };
        let (from, nonce) = (state.peer.entity.osd_id(), state.peer.nonce);
        let epoch = epoch_of(&message);
        if let Some(epoch) = epoch {
            self.note_peer_epoch(session, from, epoch, actions);
            let waits = !matches!(message, Message::Ping(_) | Message::Pong(_)) && !planted(Bug::NewerEpochNotAwaited);
            // The sender's epochs may be those of another history, so its message waits for the next map.
            let epoch = if self.lineage.has_refused() { epoch.max(self.gate.epoch().next()) } else { epoch };
            if epoch > self.gate.epoch() && waits {
                if !self.gate.wait(epoch, session, message) {
                    self.refused_waiting += 1;
                }
                return;
            }
        }
        match (message, from) {
            (Message::ClientOp(op), _) => {
                if let Some(admitted) = self.pacing.admit(now, session, op) {
                    self.admit_paced_op(now, session, admitted, actions);
                }
            }
            (Message::CopyRequest(op), Some(_)) if !op.is_write() => self.admit_client_op(now, session, op, actions),
            (Message::CopyReply(reply), Some(_)) => self.handle_copy_reply(now, *reply, actions),
            (Message::VerifyRequest(request), _) => self.verify(session, &request, actions),
            (Message::Pg(message), Some(from)) => self.admit_pg_message(now, from, message, actions),
            (Message::Ping(ping), Some(from)) => {
                let pong = Pong {
                    epoch: self.gate.epoch(),
                    sent_nanoseconds: ping.sent_nanoseconds,
                    progress_age: self.progress_age(now),
                    network_stack: self.config.network_stack,
                    background_share: self.device_time.share(now),
                };
                self.send_pong(session, from, pong, actions);
            }
            (Message::Pong(pong), Some(from)) => self.handle_pong(now, from, nonce, &pong, actions),
            (Message::MapShare(share), Some(_)) => {
                self.receive_maps(now, MapSource::Peer, share, actions);
                self.settle(now, actions);
            }
            (Message::MapRequest { have }, Some(from)) => {
                let share = self.gate.share_since(have);
                self.send(from, Message::MapShare(share), actions);
            }
            // Answers belong to those who ask on sessions of their own; a client has no say among members. What a
            // peer sends against the protocol is dropped and counted.
            (
                Message::ClientReply(_)
                | Message::VerifyPage(_)
                | Message::Notification(_)
                | Message::CopyRequest(_)
                | Message::Mds(_),
                _,
            )
            | (
                Message::Pg(_)
                | Message::Ping(_)
                | Message::Pong(_)
                | Message::MapShare(_)
                | Message::MapRequest { .. }
                | Message::CopyReply(_),
                None,
            ) => self.refused_messages += 1,
        }
    }

    /// The other side's map is older: give it ours. It is newer: ask for it.
    fn note_peer_epoch(&mut self, session: SessionId, from: Option<OsdId>, epoch: Epoch, actions: &mut Vec<Action>) {
        let ours = self.gate.epoch();
        if let Some(state) = self.sessions.get_mut(&session) {
            state.told = state.told.max(epoch);
        }
        if epoch < ours {
            self.share_map(session, epoch, actions);
        } else if epoch > ours
            && let Some(from) = from
            && self.map_wanted < epoch
        {
            self.map_wanted = epoch;
            self.send(from, Message::MapRequest { have: ours }, actions);
        }
    }

    /// Gives the other side of a session what it lacks, unless it has been sent already.
    pub(super) fn share_map(&mut self, session: SessionId, have: Epoch, actions: &mut Vec<Action>) {
        let ours = self.gate.epoch();
        let Some(state) = self.sessions.get_mut(&session) else { return };
        let known = state.told.max(have);
        if known >= ours {
            return;
        }
        state.told = ours;
        let to = state.peer.entity.osd_id();
        let message = Message::MapShare(self.gate.share_since(known));
        match to {
            Some(osd) => self.send(osd, message, actions),
            None => actions.push(Action::Reply { session, message }),
        }
    }

    pub(super) fn admit_paced_op(
        &mut self,
        now: Time,
        session: SessionId,
        (op, charge): Admitted,
        actions: &mut Vec<Action>,
    ) {
        let (pg, earlier) = (op.pg, actions.len());
        self.admit_client_op(now, session, op, actions);
        if let Some(charge) = charge
            && let Some(pg) = self.pgs.primary_shard(pg)
        {
            self.pacing.attach(charge, pg, &actions[earlier..]);
        }
    }

    pub(super) fn admit_client_op(
        &mut self,
        now: Time,
        session: SessionId,
        mut op: Box<ClientOp>,
        actions: &mut Vec<Action>,
    ) {
        if let Err(error) = self.check_client_op(&op).and_then(|()| self.check_rights(session, &mut op)) {
            let reply = ClientReply {
                request: op.request,
                epoch: self.gate.epoch(),
                outcome: Err(OpFailure { error, step: None }),
            };
            return self.answer(session, Box::new(reply), actions);
        }
        if let Some(pg) = self.gate.newest().and_then(|map| addressed_shard(map, &op)) {
            return self.deliver(now, pg, PgEvent::ClientOp { session, op }, actions);
        }
        // A shard that is not the primary redirects the client.
        let any = || self.pgs.shards_of(op.pg).next().map(osd_pg::Pg::sharded_id);
        if let Some(pg) = self.pgs.primary_shard(op.pg).or_else(any) {
            self.deliver(now, pg, PgEvent::ClientOp { session, op }, actions);
        }
    }

    fn check_client_op(&self, op: &ClientOp) -> Result<(), Error> {
        let Some(map) = self.gate.newest() else {
            return Err(Error::retry("this OSD has no map yet"));
        };
        osd_pg::check_blocklist(map, op.request.client)?;
        if !map.pools.contains_key(&op.pg.pool) {
            return Err(Error::coded(ErrorCode::NoPool, format!("pool {} does not exist", op.pg.pool)));
        }
        if let OpTarget::Object { name, hash } = &op.target {
            name.check()?;
            let (pg, expected) = map.object_pg(op.pg.pool, name)?;
            if *hash != expected {
                return Err(Error::invalid(format!("object {name} has placement hash {expected:#x}, not {hash:#x}")));
            }
            if pg != op.pg {
                return Err(wrong_target(map, op.pg));
            }
        }
        let is_here = match addressed_shard(map, op) {
            Some(_) if !map.daemons_support(Release::FOURTH) => {
                return Err(Error::invalid("direct reads of shards need require_osd_release 4"));
            }
            Some(shard) => self.pgs.contains(shard),
            None => self.pgs.shards_of(op.pg).next().is_some(),
        };
        if is_here { Ok(()) } else { Err(wrong_target(map, op.pg)) }
    }

    /// Whether the session's client may do this. Wishes that it has no right to are taken out.
    fn check_rights(&mut self, session: SessionId, op: &mut ClientOp) -> Result<(), Error> {
        let Some(map) = self.gate.newest() else { return Ok(()) };
        let Some(Session { peer, rights, .. }) = self.sessions.get_mut(&session) else { return Ok(()) };
        if peer.release < Release::SEVENTH {
            check_old_client(map, peer, op.pg)?;
        }
        let Some(rights) = rights else { return Ok(()) };
        let named = op.request.client;
        let is_own = |own| own == named || (own == named.root() && map.daemons_support(Release::FOURTH));
        if !peer.client.is_some_and(is_own) {
            check_unproven_id(map, peer, named)?;
        }
        op.flags = rights.granted(op.flags);
        rights.check(map, op).map_err(|refusal| refusal.of(&peer.entity))
    }

    pub(super) fn admit_pg_message(
        &mut self,
        now: Time,
        from: OsdId,
        message: Box<PgMessage>,
        actions: &mut Vec<Action>,
    ) {
        let (pg, id) = (message.pg, ShardedPgId { pg: message.pg, shard: message.to_shard });
        if self.pgs.contains(id) {
            self.deliver(now, id, PgEvent::Peer { from, message }, actions);
            return;
        }
        // Whoever asks what is here gets an honest "nothing"; the rest is for a copy that no longer exists.
        if matches!(message.body, PgBody::QueryInfo) && self.gate.newest().is_some_and(|map| has_pg(map, pg)) {
            let body = PgBody::Info {
                info: PgInfo::empty(pg),
                past_intervals: Vec::new(),
                lease_remaining: self.restart_lease(now),
            };
            let answer = PgMessage {
                pg,
                epoch: self.gate.epoch(),
                interval: message.interval,
                body,
                from_shard: message.to_shard,
                to_shard: message.from_shard,
            };
            self.send(from, Message::Pg(Box::new(answer)), actions);
        }
    }

    fn verify(&mut self, session: SessionId, request: &VerifyRequest, actions: &mut Vec<Action>) {
        if let Some(map) = self.gate.newest()
            && let Some(Session { peer, rights: Some(rights), .. }) = self.sessions.get_mut(&session)
            && let Err(refusal) = rights.check_look(map, request.pg.pool)
        {
            let page = VerifyPage { refusal: Some(refusal.of(&peer.entity)), ..VerifyPage::absent(request.sequence) };
            return actions.push(Action::Reply { session, message: Message::VerifyPage(Box::new(page)) });
        }
        let group = self.pgs.get(ShardedPgId { pg: request.pg, shard: request.shard });
        let pool = self.gate.newest().and_then(|map| map.pools.get(&request.pg.pool).cloned());
        let (Some(group), Some(pool)) = (group, pool.filter(|pool| request.pg.seed < pool.pg_num)) else {
            let page = VerifyPage::absent(request.sequence);
            actions.push(Action::Reply { session, message: Message::VerifyPage(Box::new(page)) });
            return;
        };
        let range = PgRange::of(request.pg, pool.pg_num);

        if let Some((ticket, reads)) = self.verifies.begin(session, request, group, range) {
            actions.push(Action::Read { owner: Owner::Osd, ticket, reads });
        }
    }

    /// Sends the reads of copy-from operations that are due, and delivers finished copies. Returns whether there were any.
    pub(super) fn settle_copies(&mut self, now: Time, actions: &mut Vec<Action>) -> bool {
        let (reads, finished) = self.copies.poll(now, self.gate.newest().map(|map| &**map));
        let has_moved = !finished.is_empty() || !reads.is_empty();
        for Finished { pg, ticket, copied } in finished {
            self.deliver(now, pg, PgEvent::Copied { ticket, copied }, actions);
        }
        for (primary, read) in reads {
            if primary == self.config.whoami {
                self.admit_client_op(now, SessionId::COPIES, Box::new(read), actions);
            } else {
                self.send(primary, Message::CopyRequest(Box::new(read)), actions);
            }
        }
        has_moved
    }

    /// Another OSD answers.
    fn handle_copy_reply(&mut self, now: Time, reply: ClientReply, actions: &mut Vec<Action>) {
        if let Some(Finished { pg, ticket, copied }) = self.copies.hear(now, reply) {
            self.deliver(now, pg, PgEvent::Copied { ticket, copied }, actions);
        }
    }

    /// The answer to whoever asked: a client, another OSD that copies, or this one.
    pub(super) fn answer(&mut self, session: SessionId, reply: Box<ClientReply>, actions: &mut Vec<Action>) {
        if session == SessionId::COPIES {
            return self.copies.note_own_reply(*reply);
        }
        match self.sessions.get(&session).and_then(|session| session.peer.entity.osd_id()) {
            Some(osd) => self.send(osd, Message::CopyReply(reply), actions),
            None => actions.push(Action::Reply { session, message: Message::ClientReply(reply) }),
        }
    }
}

/// The shard that a direct read is for. Each replica of a replicated pool has position 0.
fn addressed_shard(map: &PublishedMap, op: &ClientOp) -> Option<ShardedPgId> {
    let position = op.flags.shard()?;
    let is_replica = position == 0 && map.pools.get(&op.pg.pool)?.erasure().is_none();
    Some(ShardedPgId { pg: op.pg, shard: if is_replica { ShardId::WHOLE } else { ShardId::at(position) } })
}

/// Refuses a client that does not always compute the same primary and the same intervals for a pool as the OSDs. Its
/// requests could wait forever.
#[cold]
fn check_old_client(map: &PublishedMap, peer: &Peer, pg: PgId) -> Result<(), Error> {
    let Some(pool) = map.pools.get(&pg.pool) else { return Ok(()) };
    let (cause, needed) = if map.uses_ceph_msr(pool) {
        ("has a multi-step retry rule of version 2", Release::SEVENTH)
    } else if pool.erasure().is_some() && peer.release < Release::THIRD {
        ("is erasure-coded", Release::THIRD)
    } else {
        return Ok(());
    };
    Err(Error::denied(format!(
        "pool '{}' {cause} and needs a client of release {needed} or later, but {} runs release {}; upgrade it",
        pool.name, peer.entity, peer.release
    )))
}

/// Decides on a request whose client id the session's ticket does not prove (docs/internals/fencing.md).
#[cold]
fn check_unproven_id(map: &PublishedMap, peer: &Peer, named: ClientId) -> Result<(), Error> {
    if peer.client.is_some() || named.is_osd() {
        return Err(Error::denied(format!("{} does not own client id {named}", peer.entity)));
    }
    if map.clients_support(Release::SECOND) {
        return Err(Error::denied(format!(
            "{} did not prove its client id, which require_min_compat_client {} demands; upgrade the client and reconnect",
            peer.entity,
            map.require_min_compat_client()
        )));
    }
    Ok(())
}

fn has_pg(map: &PublishedMap, pg: PgId) -> bool {
    map.pools.get(&pg.pool).is_some_and(|pool| pg.seed < pool.pg_num)
}

fn wrong_target(map: &PublishedMap, pg: PgId) -> Error {
    let message = format!("placement group {pg} is not served here in epoch {}", map.epoch());
    Error { kind: ErrorKind::RefreshMap, message }
}

fn epoch_of(message: &Message) -> Option<Epoch> {
    match message {
        Message::ClientOp(op) | Message::CopyRequest(op) => Some(op.epoch),
        Message::Pg(message) => Some(message.epoch),
        Message::Ping(ping) => Some(ping.epoch),
        Message::Pong(pong) => Some(pong.epoch),
        Message::VerifyRequest(request) => Some(request.epoch),
        Message::ClientReply(_)
        | Message::CopyReply(_)
        | Message::MapShare(_)
        | Message::MapRequest { .. }
        | Message::VerifyPage(_)
        | Message::Mds(_)
        | Message::Notification(_) => None,
    }
}
