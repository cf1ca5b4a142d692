//! Sessions that others open to this OSD.

use net::{
    ServiceTickets,
    data::{EncryptionRules, Listener, Session},
};
use osd_pg::SessionId;
use osd_state::Event;
use tokio::sync::mpsc;

use crate::shard::ShardEvent;

/// Takes sessions for as long as the shard lives.
pub(crate) async fn accept(mut listener: Listener, tickets: ServiceTickets, events: mpsc::Sender<ShardEvent>) {
    let encryption = listener.encryption();
    let mut next = 0;
    loop {
        let session = match listener.accept().await {
            Ok(session) => session,
            Err(error) => {
                tracing::error!(%error, "the listener failed; no new sessions are taken");
                drop(events.send(ShardEvent::ListenerFailed(error)).await);
                return;
            }
        };
        next += 1;
        let id = SessionId(next);
        tokio::task::spawn_local(serve(id, session, (tickets.clone(), encryption.clone()), events.clone()));
    }
}

async fn serve(
    id: SessionId,
    session: Session,
    (tickets, encryption): (ServiceTickets, EncryptionRules),
    events: mpsc::Sender<ShardEvent>,
) {
    let Session { peer, sender, mut receiver, is_encrypted, .. } = session;
    let name = peer.entity.to_string();
    let capabilities = match peer.rights.as_ref().map(|rights| rights.capabilities.parse()).transpose() {
        Ok(capabilities) => capabilities,
        Err(error) => {
            tracing::warn!(%error, peer = %name, "the monitors gave a client capabilities that are not understood here");
            return;
        }
    };
    let ends_with = peer.rights.map(|rights| rights.generation);
    let kind = peer.entity.kind;
    let peer = osd_state::Peer { entity: peer.entity, nonce: peer.nonce, capabilities };
    // A closed queue is a shard that has ended; the session ends with it.
    if events.send(ShardEvent::Opened { session: id, peer, sender }).await.is_err() {
        return;
    }
    while let Some(message) = receiver.next().await {
        if ends_with.is_some_and(|generation| !tickets.is_good(generation)) {
            // Whoever has a new one comes again, and says all again that was not answered.
            tracing::debug!(peer = %name, "a session ends with its ticket");
            break;
        }
        if !is_encrypted && encryption.is_required_of(kind) {
            tracing::debug!(peer = %name, "a session in clear ends: it must be encrypted now");
            break;
        }
        match message {
            Ok(message) => {
                let event = Event::Message { session: id, message };
                if events.send(ShardEvent::Machine(event)).await.is_err() {
                    return;
                }
            }
            Err(error) => {
                tracing::info!(%error, peer = %name, "a session broke");
                break;
            }
        }
    }
    drop(events.send(ShardEvent::Machine(Event::SessionClosed(id))).await);
}
