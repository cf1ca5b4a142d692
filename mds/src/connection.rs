//! Client connections: who the client is, what it may do, and which volume gets its messages.

use std::time::Duration;

use auth::MdsCapabilities;
use client::mds::{Volume, VolumeAccess, VolumeId};
use futures::future::BoxFuture;
use mds_state::{
    Access, ConnectionId, Event, Peer, format,
    protocol::{ClientMessage, ServerMessage},
};
use net::{
    ServiceTickets,
    data::{EncryptionRules, Listener, Session, SessionReceiver, SessionSender},
};
use tokio::{sync::oneshot, task::JoinSet, time::timeout};
use types::{ClientId, Error, Result};
use wire::Message;

use crate::{
    daemon::Volumes,
    volume::{Input, SalvageRequest},
};

/// How long a client may take for its first message, and to read a refusal.
const HELLO_TIMEOUT: Duration = Duration::from_secs(30);
/// Bytes in a request: an xattr value with room for its name and the caller's groups.
const REQUEST_BYTES_MAX: usize = 512 << 10;

/// Serves connections until the listener fails. The future is boxed, so it is compiled with this crate's optimization.
pub(crate) fn accept(listener: Listener, tickets: ServiceTickets, volumes: Volumes) -> BoxFuture<'static, Error> {
    Box::pin(accept_loop(listener, tickets, volumes))
}

async fn accept_loop(mut listener: Listener, tickets: ServiceTickets, volumes: Volumes) -> Error {
    let (mut tasks, mut connection) = (JoinSet::new(), 0);
    loop {
        let session = match listener.accept().await {
            Ok(session) => session,
            Err(error) => return error,
        };
        while tasks.try_join_next().is_some() {}
        connection += 1;
        tasks.spawn(serve(connection, session, (tickets.clone(), listener.encryption()), volumes.clone()));
    }
}

async fn next(receiver: &mut SessionReceiver) -> Option<ClientMessage> {
    let Ok(Message::Mds(bytes)) = receiver.next().await? else { return None };
    match format::decode(&bytes) {
        Ok(ClientMessage::Request(_)) if bytes.len() > REQUEST_BYTES_MAX => None,
        Ok(message) => Some(message),
        Err(error) => {
            tracing::warn!(%error, "cannot decode a client's message");
            None
        }
    }
}

/// Derives a client's access from its ticket. A daemon has no ticket and may do everything.
fn authorize(peer: &net::Peer, claimed: u64, volume: &Volume) -> Result<Peer> {
    let entity = peer.entity.to_string();
    let (client, here, top) = match &peer.rights {
        None => (claimed, VolumeAccess::ALL, VolumeAccess::ALL),
        Some(rights) => {
            let client =
                rights.client.ok_or_else(|| Error::denied(format!("the ticket of {entity} has no client id")))?;
            let capabilities: MdsCapabilities = rights.capabilities.parse()?;
            let access = |path: &str| capabilities.access(&volume.file_system, path);
            (if ClientId(claimed).root() == client { claimed } else { client.0 }, access(&volume.path()), access("/"))
        }
    };
    if !here.read {
        let (name, path) = (&volume.file_system, volume.path());
        return Err(Error::denied(format!("{entity} lacks the capability mds 'allow r fsname={name} path={path}'")));
    }
    Ok(Peer { client, entity, access: Access { write: here.write, snapshots: here.snapshots, administer: top.write } })
}

/// Sends the only reply of a connection, and waits until the client has read it.
async fn conclude(sender: &SessionSender, mut receiver: SessionReceiver, reply: ServerMessage) {
    if sender.try_send(&Message::Mds(format::encode(&reply).into())).is_ok() {
        drop(timeout(HELLO_TIMEOUT, async { while let Some(Ok(_)) = receiver.next().await {} }).await);
    }
}

async fn serve(connection: ConnectionId, session: Session, rules: (ServiceTickets, EncryptionRules), volumes: Volumes) {
    let is_confidential = session.is_confidential();
    let Session { peer, sender, mut receiver, .. } = session;
    let Ok(Some(first)) = timeout(HELLO_TIMEOUT, next(&mut receiver)).await else { return };
    let (id, claimed) = match &first {
        ClientMessage::Hello(hello) => (hello.volume, hello.client),
        &ClientMessage::Salvage { volume, .. } => (volume, 0),
        _ => return,
    };
    // The client's map may be newer than this daemon's. The client then tries again.
    let Some((volume, inputs)) = volumes.lock().get(&VolumeId(id)).map(|handle| handle.route()) else {
        return;
    };
    let client = match authorize(&peer, claimed, &volume) {
        Ok(client) => client,
        Err(error) => {
            tracing::info!(%peer, %error, "refused a client");
            return conclude(&sender, receiver, ServerMessage::Denied(error.message)).await;
        }
    };
    let hello = match first {
        ClientMessage::Hello(hello) => hello,
        ClientMessage::Salvage { repair, .. } if client.access.administer => {
            let (reply, outcome) = oneshot::channel();
            if inputs.send(Input::Salvage(SalvageRequest { repair, reply })).await.is_ok()
                && let Ok(outcome) = outcome.await
            {
                conclude(&sender, receiver, ServerMessage::Salvaged(outcome.map_err(|error| error.message))).await;
            }
            return;
        }
        _ => {
            let cause = "this operation needs the MDS capability `rw` on the path `/`".to_owned();
            return conclude(&sender, receiver, ServerMessage::Denied(cause)).await;
        }
    };
    let (tickets, encryption) = rules;
    let forward = async {
        inputs.send(Input::Connected { connection, sender, peer: client, hello }).await.ok()?;
        loop {
            let message = next(&mut receiver).await?;
            // The client reconnects with a new ticket or with encryption, and resends its requests.
            let is_expired = peer.rights.as_ref().is_some_and(|rights| !tickets.is_good(rights.generation));
            if is_expired || (!is_confidential && encryption.is_required_of(peer.entity.kind)) {
                return Some(());
            }
            inputs.send(Input::Event(Event::Message { connection, message })).await.ok()?;
        }
    };
    tokio::select! {
        _ = forward => drop(inputs.send(Input::Event(Event::Closed(connection))).await),
        () = inputs.closed() => {}
    }
}
