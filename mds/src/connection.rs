//! Client connections: who the client is, what it may do, and which volume gets its messages.

use std::time::Duration;

use auth::MdsCapabilities;
use client::mds::{Volume, VolumeAccess, VolumeId};
use mds_state::{
    Access, ConnectionId, Event, Peer, format,
    protocol::{ClientMessage, Hello, ServerMessage},
};
use net::{
    ServiceTickets,
    data::{EncryptionRules, Listener, Session, SessionReceiver},
};
use tokio::{task::JoinSet, time::timeout};
use types::{Error, Result};
use wire::Message;

use crate::{daemon::Volumes, volume::Input};

/// How long a client may take for its first message, and to read a refusal.
const HELLO_TIMEOUT: Duration = Duration::from_secs(30);
/// Bytes in a request: an xattr value with room for its name and the caller's groups.
const REQUEST_BYTES_MAX: usize = 512 << 10;

/// Serves connections until the listener fails.
pub(crate) async fn accept(mut listener: Listener, tickets: ServiceTickets, volumes: Volumes) -> Error {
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
fn authorize(peer: &net::Peer, hello: &Hello, volume: &Volume) -> Result<Peer> {
    let entity = peer.entity.to_string();
    let (client, here, top) = match &peer.rights {
        None => (hello.client, VolumeAccess::ALL, VolumeAccess::ALL),
        Some(rights) => {
            let client =
                rights.client.ok_or_else(|| Error::denied(format!("the ticket of {entity} has no client id")))?;
            let capabilities: MdsCapabilities = rights.capabilities.parse()?;
            let access = |path: &str| capabilities.access(&volume.file_system, path);
            (client.0, access(&volume.path()), access("/"))
        }
    };
    if !here.read {
        let (name, path) = (&volume.file_system, volume.path());
        return Err(Error::denied(format!("{entity} lacks the capability mds 'allow r fsname={name} path={path}'")));
    }
    Ok(Peer { client, entity, access: Access { write: here.write, snapshots: here.snapshots, administer: top.write } })
}

async fn serve(connection: ConnectionId, session: Session, rules: (ServiceTickets, EncryptionRules), volumes: Volumes) {
    let Session { peer, sender, mut receiver, is_encrypted, .. } = session;
    let Ok(Some(ClientMessage::Hello(hello))) = timeout(HELLO_TIMEOUT, next(&mut receiver)).await else { return };
    // The client's map may be newer than this daemon's. The client then tries again.
    let Some((volume, inputs)) = volumes.lock().get(&VolumeId(hello.volume)).map(|handle| handle.route()) else {
        return;
    };
    let client = match authorize(&peer, &hello, &volume) {
        Ok(client) => client,
        Err(error) => {
            tracing::info!(%peer, %error, "refused a client");
            if sender.try_send(&Message::Mds(format::encode(&ServerMessage::Denied(error.message)).into())).is_ok() {
                drop(timeout(HELLO_TIMEOUT, receiver.next()).await);
            }
            return;
        }
    };
    let (tickets, encryption) = rules;
    let forward = async {
        inputs.send(Input::Connected { connection, sender, peer: client, hello }).await.ok()?;
        loop {
            let message = next(&mut receiver).await?;
            // The client reconnects with a new ticket or with encryption, and resends its requests.
            let is_expired = peer.rights.as_ref().is_some_and(|rights| !tickets.is_good(rights.generation));
            if is_expired || (!is_encrypted && encryption.is_required_of(peer.entity.kind)) {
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
