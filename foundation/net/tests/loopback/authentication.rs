//! Clients with keys of their own, tickets, and what becomes of those who have neither.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use auth::{EntityKey, NONCE_BYTES, SecretSource, Service, ServiceKeys, Ticket};
use bytes::Bytes;
use net::{
    ClientAccess, Credential, EntityKeys, Identity, PeerAddress, RefusalReason, ServiceTickets,
    control::{ControlClient, ControlHandler, ControlServer},
    data::{ConnectError, Listener, connect},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::mpsc,
};
use types::{EntityName, Epoch, ErrorKind, Result};
use wire::{ControlReply, ControlRequest, MapShare};

use crate::{anywhere, at, identity, name, relay, run};

const DEADLINE: Duration = Duration::from_secs(20);

/// What monitors know of clients.
#[derive(Default)]
struct Keys(Mutex<BTreeMap<EntityName, EntityKey>>);

impl Keys {
    fn set(&self, entity: &str, key: u8) {
        self.0.lock().expect("not poisoned").insert(name(entity), EntityKey::new([key; 32]));
    }
}

impl EntityKeys for Keys {
    fn key_of(&self, entity: &EntityName) -> Result<Option<EntityKey>> {
        Ok(self.0.lock().expect("not poisoned").get(entity).cloned())
    }
}

/// Gives every request back.
struct Echo;

#[async_trait::async_trait]
impl ControlHandler for Echo {
    async fn handle(&self, _: net::control::ControlPeer, request: ControlRequest) -> ControlReply {
        match request {
            ControlRequest::Consensus { body, .. } => ControlReply::Consensus(body),
            _ => ControlReply::Done,
        }
    }

    async fn subscribe(&self, _: net::control::ControlPeer, _: Epoch) -> mpsc::Receiver<MapShare> {
        mpsc::channel(1).1
    }
}

fn start_monitor(keys: &Arc<Keys>) -> ControlServer {
    let access = ClientAccess::EntityKeys(Arc::<Keys>::clone(keys));
    ControlServer::start(anywhere(), identity("mon.a"), access, Arc::new(Echo), std::future::pending())
        .expect("started")
}

fn client(entity: &str, key: u8) -> Identity {
    Identity { credential: Credential::Entity(EntityKey::new([key; 32])), ..identity(entity) }
}

async fn ask(own: Identity, address: SocketAddr) -> Result<ControlReply> {
    ControlClient::new(own, vec![address]).call(echo(b"body"), DEADLINE).await
}

fn echo(body: &'static [u8]) -> ControlRequest {
    ControlRequest::Consensus { method: "echo".to_owned(), body: Bytes::from_static(body) }
}

#[test]
fn a_client_proves_its_own_key_and_nothing_else_will_do() {
    run(async {
        let keys = Arc::new(Keys::default());
        keys.set("client.a", 1);
        let server = start_monitor(&keys);
        let address = server.local_address();
        let echoed = Ok(ControlReply::Consensus(Bytes::from_static(b"body")));
        assert_eq!(ask(client("client.a", 1), address).await, echoed);
        assert_eq!(ask(identity("osd.1"), address).await, echoed, "daemons prove the cluster key");
        let refused = async |own: Identity| {
            let error = ask(own, address).await.expect_err("must be refused");
            assert_eq!(error.kind, ErrorKind::Denied, "{error}");
            error.message
        };
        let wrong = refused(client("client.a", 2)).await;
        assert!(wrong.contains("did not prove the client's key"), "{wrong}");
        // Whoever tries names does not learn which exist.
        assert_eq!(refused(client("client.b", 2)).await, wrong.replace("client.a", "client.b"));
        // The method of daemons is no way around.
        assert!(refused(identity("client.a")).await.contains("the cluster key"));
        let daemon = refused(client("osd.1", 1)).await;
        assert!(daemon.contains("osd.1 did not prove"), "{daemon}");
        keys.set("osd.1", 1);
        assert_eq!(ask(client("osd.1", 1), address).await, echoed, "a daemon may have its own key");
        keys.set("mon.b", 1);
        let monitor = refused(client("mon.b", 1)).await;
        assert!(monitor.contains("authentication method 2"), "{monitor}");
    });
}

#[test]
fn a_key_that_was_taken_away_ends_its_sessions() {
    run(async {
        let keys = Arc::new(Keys::default());
        keys.set("client.a", 1);
        let server = start_monitor(&keys);
        let client = ControlClient::new(client("client.a", 1), vec![server.local_address()]);
        client.call(echo(b"before"), DEADLINE).await.expect("it has a key");
        keys.set("client.a", 2);
        let error = client.call(echo(b"after"), DEADLINE).await.expect_err("its key is another's now");
        assert_eq!(error.kind, ErrorKind::Denied, "{error}");
    });
}

#[test]
fn what_passes_to_monitors_and_back_cannot_be_read_on_the_way() {
    run(async {
        let keys = Arc::new(Keys::default());
        keys.set("client.a", 1);
        let server = start_monitor(&keys);
        let seen = Arc::new(Mutex::new(Vec::new()));
        let tape = Arc::clone(&seen);
        let record = move |_, piece: &mut [u8]| tape.lock().expect("not poisoned").extend_from_slice(piece);
        let address = relay(server.local_address(), record).await;
        let client = ControlClient::new(client("client.a", 1), vec![address]);
        let secret = b"the key of somebody, there and back";
        let reply = client.call(echo(secret), DEADLINE).await;
        assert_eq!(reply, Ok(ControlReply::Consensus(Bytes::from_static(secret))));
        let seen = seen.lock().expect("not poisoned");
        let contains = |wanted: &[u8]| seen.windows(wanted.len()).any(|window| window == wanted);
        assert!(contains(b"client.a"), "the greeting is readable");
        assert!(!contains(secret) && !contains(&secret[..12]), "the message is not");
        assert!(!contains(&[1; 32]), "nor is the client's key");
    });
}

/// An OSD that takes tickets, and the monitors' side of them.
pub struct Osd {
    pub listener: Listener,
    tickets: ServiceTickets,
    keys: ServiceKeys,
    secrets: SecretSource,
}

impl Osd {
    pub fn start() -> Self {
        let mut secrets = SecretSource::new([5; 32]);
        let (keys, tickets) = (ServiceKeys::first(&mut secrets), ServiceTickets::new(Service::Osd));
        let access = ClientAccess::Tickets(tickets.clone());
        let listener = Listener::bind(anywhere(), identity("osd.3"), access).expect("bound");
        tickets.set_keys(keys.clone());
        Self { listener, tickets, keys, secrets }
    }

    fn give_ticket(&mut self, entity: &str) -> Identity {
        self.give_ticket_for(entity, "allow r")
    }

    pub fn give_ticket_for(&mut self, entity: &str, capabilities: &str) -> Identity {
        let secret = self.secrets.draw_key();
        let ticket = Ticket {
            entity: name(entity),
            capabilities: capabilities.to_owned(),
            secret: secret.clone(),
            client: None,
        };
        let ticket = ticket.seal(Service::Osd, &self.keys, &[7; NONCE_BYTES]).into();
        Identity { credential: Credential::Ticket { ticket, secret }, ..identity(entity) }
    }

    /// Lets the owner of a good ticket in. Whoever was refused before is counted by then.
    async fn admit(&mut self, own: &Identity) {
        let wanted = at(self.listener.local_address());
        let (connected, accepted) = tokio::join!(connect(own, &wanted), self.listener.accept());
        drop((connected.expect("connected"), accepted.expect("accepted")));
    }

    async fn refuse(&mut self, own: &Identity) -> RefusalReason {
        let wanted = at(self.listener.local_address());
        let outcome = tokio::select! {
            outcome = connect(own, &wanted) => outcome,
            accepted = self.listener.accept() => panic!("let in: {:?}", accepted.expect("a session").peer),
        };
        match outcome.expect_err("must be refused") {
            ConnectError::Mismatch(refusal) => refusal.reason,
            other => panic!("{other}"),
        }
    }
}

#[test]
fn a_ticket_lets_its_owner_in_until_it_ends() {
    run(async {
        let mut osd = Osd::start();
        let own = osd.give_ticket("client.a");
        let wanted = at(osd.listener.local_address());
        let (connected, accepted) = tokio::join!(connect(&own, &wanted), osd.listener.accept());
        connected.expect("connected");
        let peer = accepted.expect("accepted").peer;
        let rights = peer.rights.expect("a client has rights");
        assert_eq!((peer.entity, rights.capabilities.as_str()), (name("client.a"), "allow r"));
        assert!(osd.tickets.is_good(rights.generation));

        osd.keys.replace(&mut osd.secrets);
        osd.tickets.set_keys(osd.keys.clone());
        assert!(!osd.tickets.is_good(rights.generation), "sessions end with their ticket");
        assert_eq!(osd.refuse(&own).await, RefusalReason::ExpiredTicket);
        // A key that the OSD has not heard of yet is a reason to ask, not to refuse for good.
        let late = osd.tickets.clone();
        osd.keys.replace(&mut osd.secrets);
        let early = osd.give_ticket("client.a");
        assert_eq!(osd.refuse(&early).await, RefusalReason::Busy);
        late.keys_wanted().await;
    });
}

#[test]
fn a_stolen_forged_or_changed_ticket_opens_nothing_and_is_counted() {
    run(async {
        let mut osd = Osd::start();
        let own = osd.give_ticket("client.a");
        let Credential::Ticket { ticket, secret } = own.credential.clone() else { panic!("it has a ticket") };
        let with = |ticket: Bytes, secret: EntityKey| Credential::Ticket { ticket, secret };
        let thief = Identity { credential: with(ticket.clone(), EntityKey::new([9; 32])), ..own.clone() };
        assert_eq!(osd.refuse(&thief).await, RefusalReason::WrongKey, "seen on the wire, without its secret");
        let other = Identity { entity: name("client.b"), ..own.clone() };
        assert_eq!(osd.refuse(&other).await, RefusalReason::WrongKey, "another's ticket");
        let mut changed = ticket.to_vec();
        changed[60] ^= 1;
        let forger = Identity { credential: with(changed.into(), secret.clone()), ..own.clone() };
        assert_eq!(osd.refuse(&forger).await, RefusalReason::WrongKey);
        let nonsense = Identity { credential: with(Bytes::from_static(&[0; 100]), secret), ..own.clone() };
        assert_eq!(osd.refuse(&nonsense).await, RefusalReason::Malformed);
        // Neither the client's own key nor the cluster key is a way around tickets.
        assert_eq!(osd.refuse(&client("client.a", 1)).await, RefusalReason::Method);
        assert_eq!(osd.refuse(&identity("client.a")).await, RefusalReason::Method);
        osd.admit(&own).await;
        let counts = osd.listener.visitors().counts();
        let expected = [(RefusalReason::Malformed, 1), (RefusalReason::Method, 2), (RefusalReason::WrongKey, 3)];
        assert_eq!((counts.refused, counts.accepted), (expected.to_vec(), 1));
    });
}

#[test]
fn a_recorded_session_cannot_be_played_again() {
    run(async {
        let mut osd = Osd::start();
        let own = osd.give_ticket("client.a");
        let address = osd.listener.local_address();
        let proxy = TcpListener::bind(anywhere()).await.expect("bound");
        let proxy_address = proxy.local_addr().expect("an address");
        // Only what the client says.
        let tape = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&tape);
        tokio::spawn(async move {
            let (mut client, _) = proxy.accept().await.expect("accepted");
            let mut server = TcpStream::connect(address).await.expect("connected");
            let (mut from_client, mut from_server) = ([0; 4096], [0; 4096]);
            loop {
                tokio::select! {
                    Ok(length @ 1..) = client.read(&mut from_client) => {
                        recorded.lock().expect("not poisoned").extend_from_slice(&from_client[..length]);
                        server.write_all(&from_client[..length]).await.expect("passed on");
                    }
                    Ok(length @ 1..) = server.read(&mut from_server) => {
                        client.write_all(&from_server[..length]).await.expect("passed on");
                    }
                    else => return,
                }
            }
        });
        let wanted = PeerAddress { address: proxy_address, ..at(proxy_address) };
        let (connected, accepted) = tokio::join!(connect(&own, &wanted), osd.listener.accept());
        drop((connected.expect("connected"), accepted.expect("accepted")));
        let tape = tape.lock().expect("not poisoned").clone();
        assert!(tape.len() > 512, "greeting, ticket and proof were recorded");
        let replay = async {
            let mut stream = TcpStream::connect(address).await.expect("connected");
            stream.write_all(&tape).await.expect("written");
            let mut answer = Vec::new();
            // A reset behind the refusal is fine.
            let _ = stream.read_to_end(&mut answer).await;
            answer
        };
        let answer = tokio::select! {
            answer = replay => answer,
            accepted = osd.listener.accept() => panic!("let in: {:?}", accepted.expect("a session").peer),
        };
        assert!(String::from_utf8_lossy(&answer).contains("client.a did not prove the client's key"));
        osd.admit(&own).await;
        assert_eq!(osd.listener.visitors().counts().refused, [(RefusalReason::WrongKey, 1)]);
    });
}
