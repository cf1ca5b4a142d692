//! Hearing sessions, whoever has opened them: each has a task that gives the worker its messages.

use std::{cell::Cell, rc::Rc};

use net::{
    Credential, ServiceTickets,
    data::{ConnectError, EncryptionRules, Listener, Offload, Session, SessionSender},
};
use osd_pg::SessionId;
use osd_state::{Event, Peer};
use tokio::sync::mpsc;
use types::OsdId;
use wire::Message;

use crate::{
    activity::Activity,
    peers::{Attempt, Life},
    worker::WorkerEvent,
};

/// What becomes of a session.
#[derive(Debug)]
pub(crate) enum SessionEvent {
    /// Opening one to an OSD ended.
    Attempted { osd: OsdId, attempt: Attempt, result: Box<Result<Session, ConnectError>> },
    /// Its messages follow.
    Opened { session: SessionId, peer: Peer, sender: SessionSender, opener: Opener },
    /// An OSD begins to speak on one that this OSD has opened.
    Answered(Life),
    /// No more follow.
    Closed(SessionId),
}

/// Who has opened a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Opener {
    /// This OSD.
    This,
    /// Somebody else, who may be an OSD that hears others on its own sessions.
    Other { hears_answers: bool },
}

/// What the tasks of all sessions share.
#[derive(Clone)]
pub(crate) struct Sessions {
    own: Credential,
    tickets: ServiceTickets,
    encryption: EncryptionRules,
    events: mpsc::Sender<WorkerEvent>,
    count: Rc<Cell<u64>>,
    offload: Option<Offload>,
    pub activity: Activity,
}

impl Sessions {
    pub fn new(
        own: Credential,
        tickets: ServiceTickets,
        encryption: EncryptionRules,
        events: mpsc::Sender<WorkerEvent>,
    ) -> Self {
        Self { own, tickets, encryption, events, count: Rc::default(), offload: None, activity: Activity::default() }
    }

    /// Without an `offload`, the worker's thread transfers large frames too.
    pub fn with_offload(self, offload: Option<Offload>) -> Self {
        Self { offload, ..self }
    }

    /// The way to the worker.
    pub fn events(&self) -> mpsc::Sender<WorkerEvent> {
        self.events.clone()
    }

    /// Takes sessions for as long as the worker lives.
    pub async fn accept(self, mut listener: Listener) {
        loop {
            match listener.accept().await {
                Ok(session) => {
                    let opener = Opener::Other { hears_answers: session.is_two_way };
                    self.serve(session, opener);
                }
                Err(error) => {
                    tracing::error!(%error, "the listener failed; no new sessions are accepted");
                    return drop(self.events.send(WorkerEvent::ListenerFailed(error)).await);
                }
            }
        }
    }

    /// Begins to hear a session, and says under which number.
    pub fn serve(&self, session: Session, opener: Opener) -> SessionId {
        if let Some(offload) = &self.offload {
            session.offload_to(offload);
        }
        self.count.update(|count| count + 1);
        let id = SessionId(self.count.get());
        tokio::task::spawn_local(self.clone().hear(id, session, opener));
        id
    }

    async fn hear(self, id: SessionId, session: Session, opener: Opener) {
        let Self { own, tickets, encryption, events, activity, .. } = self;
        let is_confidential = session.is_confidential();
        let Session { peer, sender, mut receiver, .. } = session;
        let name = peer.entity.to_string();
        // The ticket of an OSD only authenticates it.
        let rights = peer.rights.as_ref().filter(|_| peer.entity.osd_id().is_none());
        let capabilities = match rights.map(|rights| rights.capabilities.parse()).transpose() {
            Ok(capabilities) => capabilities,
            Err(error) => {
                tracing::warn!(%error, peer = %name, "cannot parse the capabilities in a client's ticket");
                return;
            }
        };
        let client = peer.rights.as_ref().and_then(|rights| rights.client);
        let ends_with = peer.rights.map(|rights| rights.generation);
        let kind = peer.entity.kind;
        let mut called = peer.entity.osd_id().filter(|_| opener == Opener::This).map(|osd| (osd, peer.nonce));
        let peer = Peer { entity: peer.entity, nonce: peer.nonce, capabilities, client, release: peer.release };
        // A closed queue is a worker that has ended; the session ends with it.
        let tell = |event| events.send(WorkerEvent::Session(event));
        if tell(SessionEvent::Opened { session: id, peer, sender, opener }).await.is_err() {
            return;
        }
        while let Some(message) = receiver.next().await {
            if !ends_with.map_or_else(|| own.has_cluster_key(), |generation| tickets.is_good(generation)) {
                // Whoever has a new one comes again, and says all again that was not answered.
                tracing::debug!(peer = %name, "a session ends with its ticket or key");
                break;
            }
            if !is_confidential && encryption.is_required_of(kind) {
                tracing::debug!(peer = %name, "a session in clear ends: it must be encrypted now");
                break;
            }
            let message = match message {
                Ok(message) => message,
                Err(error) => {
                    tracing::info!(%error, peer = %name, "a session broke");
                    break;
                }
            };
            if let Message::ClientOp(op) = &message {
                activity.note(&name, op);
            }
            if let Some(life) = called.take()
                && tell(SessionEvent::Answered(life)).await.is_err()
            {
                return;
            }
            if events.send(WorkerEvent::Machine(Event::Message { session: id, message })).await.is_err() {
                return;
            }
        }
        drop(tell(SessionEvent::Closed(id)).await);
    }
}
