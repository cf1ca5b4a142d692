//! Calls and subscriptions of the control plane.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use net::{
    ClientAccess, ClusterKey, Identity, RefusalReason,
    control::{ControlClient, ControlHandler, ControlServer},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional},
    net::{TcpListener, TcpStream},
    sync::{mpsc, oneshot},
};
use tonic::transport::Endpoint;
use types::{ClusterId, EntityName, Epoch, Error, ErrorKind, Uuid, limits};
use wire::{CommandAnswer, ControlReply, ControlRequest, MapShare};

use crate::{anywhere, identity, name, relay, run};

/// Longer than any call here takes.
pub const DEADLINE: Duration = Duration::from_secs(20);
/// Longer than the first attempt of a call may take.
const SLOW_REPLY: Duration = Duration::from_millis(5500);

/// Answers consensus calls with their body and who sent them, holds farewells for ever, shares maps on demand.
#[derive(Default)]
struct Echo {
    calls: Mutex<Vec<(EntityName, String)>>,
    subscribers: Mutex<Vec<mpsc::Sender<MapShare>>>,
}

#[async_trait::async_trait]
impl ControlHandler for Echo {
    async fn handle(&self, peer: net::control::ControlPeer, request: ControlRequest) -> ControlReply {
        assert_eq!(peer.release, types::Release::CURRENT);
        match request {
            ControlRequest::Consensus { method, body } => {
                let is_slow = method == "slow";
                self.calls.lock().expect("not poisoned").push((peer.entity, method));
                if is_slow {
                    platform::pause(SLOW_REPLY).await;
                }
                ControlReply::Consensus(body)
            }
            ControlRequest::GetMaps { have } => ControlReply::Answer(CommandAnswer {
                status: String::new(),
                output: Bytes::from(vec![1; usize::try_from(have.0).expect("small")]),
            }),
            ControlRequest::Farewell { .. } => std::future::pending().await,
            _ => ControlReply::Failed(Error::denied("it may not")),
        }
    }

    async fn subscribe(&self, _peer: net::control::ControlPeer, have: Epoch) -> mpsc::Receiver<MapShare> {
        let (sender, receiver) = mpsc::channel(4);
        sender.send(MapShare { newest: have.next(), ..MapShare::default() }).await.expect("room");
        self.subscribers.lock().expect("not poisoned").push(sender);
        receiver
    }
}

pub struct Running {
    pub server: ControlServer,
    handler: Arc<Echo>,
    pub stop: oneshot::Sender<()>,
}

pub fn start(address: SocketAddr, identity: Identity) -> Running {
    let handler = Arc::new(Echo::default());
    let (stop, stopped) = oneshot::channel::<()>();
    let shutdown = async move {
        // Dropping the sender stops it as well.
        let _ = stopped.await;
    };
    let server =
        ControlServer::start(address, identity, ClientAccess::ClusterKey, handler.clone(), shutdown).expect("started");
    Running { server, handler, stop }
}

pub fn echo(body: Bytes) -> ControlRequest {
    ControlRequest::Consensus { method: "echo".to_owned(), body }
}

pub fn client(addresses: &[SocketAddr]) -> ControlClient {
    ControlClient::new(identity("client.admin"), addresses.to_vec())
}

#[test]
fn calls_are_answered_and_the_server_knows_who_asks() {
    run(async {
        let running = start(anywhere(), identity("mon.a"));
        let client = client(&[running.server.local_address()]);
        for length in [0, 1, 100_000, 10 << 20] {
            let body = Bytes::from(vec![7; length]);
            let reply = client.call(echo(body.clone()), DEADLINE).await;
            assert_eq!(reply, Ok(ControlReply::Consensus(body)));
        }
        let calls = running.handler.calls.lock().expect("not poisoned").clone();
        assert_eq!(calls, vec![(name("client.admin"), "echo".to_owned()); 4]);
        let refused = client.call(ControlRequest::PgCreated { pgs: Vec::new() }, DEADLINE).await;
        assert_eq!(refused, Ok(ControlReply::Failed(Error::denied("it may not"))));
    });
}

#[test]
fn a_frozen_first_server_does_not_use_up_a_call() {
    run(async {
        let frozen = TcpListener::bind(anywhere()).await.expect("bound");
        let running = start(anywhere(), identity("mon.b"));
        let client = client(&[frozen.local_addr().expect("an address"), running.server.local_address()]);
        // One attempt may take the whole of this deadline.
        let reply = client.call(echo(Bytes::new()), Duration::from_secs(5)).await;
        assert_eq!(reply, Ok(ControlReply::Consensus(Bytes::new())));
        assert_eq!(running.handler.calls.lock().expect("not poisoned").len(), 1);
    });
}

#[test]
fn a_reply_that_outlasts_the_first_attempt_arrives() {
    run(async {
        let running = start(anywhere(), identity("mon.a"));
        let request = ControlRequest::Consensus { method: "slow".to_owned(), body: Bytes::new() };
        let reply = client(&[running.server.local_address()]).call(request, DEADLINE).await;
        assert_eq!(reply, Ok(ControlReply::Consensus(Bytes::new())));
        assert_eq!(running.handler.calls.lock().expect("not poisoned").len(), 2);
    });
}

#[test]
fn many_calls_at_once_share_one_session() {
    run(async {
        let running = start(anywhere(), identity("mon.a"));
        let client = client(&[running.server.local_address()]);
        let calls = (0u32..400).map(|number| {
            let client = client.clone();
            async move {
                let body = Bytes::copy_from_slice(&number.to_le_bytes());
                assert_eq!(client.call(echo(body.clone()), DEADLINE).await, Ok(ControlReply::Consensus(body)));
            }
        });
        futures::future::join_all(calls).await;
        assert_eq!(running.handler.calls.lock().expect("not poisoned").len(), 400);
    });
}

#[test]
fn messages_are_bounded_on_both_sides() {
    run(async {
        let running = start(anywhere(), identity("mon.a"));
        let address = running.server.local_address();
        let client = client(&[address]);
        // What a body of this length adds: found once, by encoding one.
        let head = wire::encode_control_request(&echo(Bytes::from(vec![0; 60 << 20]))).len() - (60 << 20);
        let body = |length: usize| echo(Bytes::from(vec![0; length - head]));
        // One attempt, because on a busy machine this transfer outlasts the first attempt of `call`.
        let reply = client.call_at(address, body(limits::CONTROL_MESSAGE_BYTES_MAX), DEADLINE).await;
        assert!(matches!(reply, Ok(ControlReply::Consensus(_))), "just inside");
        let error = client.call(body(limits::CONTROL_MESSAGE_BYTES_MAX + 1), DEADLINE).await.expect_err("just outside");
        assert_eq!(error.kind, ErrorKind::Invalid);
        let have = Epoch(u32::try_from(limits::CONTROL_MESSAGE_BYTES_MAX).expect("small"));
        let Ok(ControlReply::Failed(error)) = client.call(ControlRequest::GetMaps { have }, DEADLINE).await else {
            panic!("an answer that is too long passed");
        };
        assert_eq!(error.kind, ErrorKind::Internal);
    });
}

#[test]
fn wrong_cluster_and_wrong_key_are_refused_with_the_reason() {
    run(async {
        let running = start(anywhere(), identity("mon.a"));
        let addresses = vec![running.server.local_address()];
        let own = identity("client.admin");
        let call = async |identity: Identity| {
            let client = ControlClient::new(identity, addresses.clone());
            client.call(echo(Bytes::new()), DEADLINE).await.expect_err("must be refused")
        };
        let error = call(Identity { cluster: ClusterId(Uuid([9; 16])), ..own.clone() }).await;
        assert_eq!(error.kind, ErrorKind::Denied);
        assert!(error.message.contains("09090909"), "{error}");
        let error = call(Identity { credential: ClusterKey::new([9; 32]).into(), ..own }).await;
        assert_eq!(error.kind, ErrorKind::Denied);
        assert!(error.message.contains("did not prove the cluster key"), "{error}");
        assert!(running.handler.calls.lock().expect("not poisoned").is_empty());
        // A port that another cluster took over does not keep one from the others.
        let other = start(anywhere(), Identity { cluster: ClusterId(Uuid([9; 16])), ..identity("mon.a") });
        let client = client(&[other.server.local_address(), running.server.local_address()]);
        let reply = client.call(echo(Bytes::new()), DEADLINE).await;
        assert_eq!(reply, Ok(ControlReply::Consensus(Bytes::new())));
    });
}

#[test]
fn a_probe_finds_a_server_of_the_same_cluster_with_any_key() {
    run(async {
        let (running, own) = (start(anywhere(), identity("mon.a")), identity("mon.b"));
        let address = running.server.local_address();
        let probe = async |identity: Identity| ControlClient::new(identity, Vec::new()).probe(address, DEADLINE).await;
        assert_eq!(probe(own.clone()).await, Ok(true));
        assert_eq!(probe(Identity { credential: ClusterKey::new([9; 32]).into(), ..own.clone() }).await, Ok(true));
        assert_eq!(probe(Identity { cluster: ClusterId(Uuid([9; 16])), ..own }).await, Ok(false));
    });
}

#[test]
fn the_others_are_tried_when_one_fails_and_a_restarted_server_is_met_anew() {
    run(async {
        let gone = {
            let listener = TcpListener::bind(anywhere()).await.expect("bound");
            listener.local_addr().expect("an address")
        };
        let running = start(anywhere(), identity("mon.b"));
        let address = running.server.local_address();
        let client = client(&[gone, address]);
        let reply = client.call(echo(Bytes::new()), DEADLINE).await;
        assert_eq!(reply, Ok(ControlReply::Consensus(Bytes::new())));

        // The server stops although a subscription and a call are under way; both end.
        let mut maps = client.subscribe(Epoch(3)).await.expect("subscribed");
        assert_eq!(maps.next().await.expect("maps").newest, Epoch(4));
        let farewell = ControlRequest::Farewell { osd: types::OsdId(1), nonce: types::BootNonce(1) };
        let held = client.call_at(address, farewell, DEADLINE);
        let stop = async {
            running.stop.send(()).expect("it runs");
            running.server.stopped().await.expect("stopped");
            assert!(maps.next().await.is_none());
        };
        let (held, ()) = tokio::join!(held, stop);
        assert_eq!(held.expect_err("cut off").kind, ErrorKind::Retry);

        // It comes again and knows no sessions; the client does not notice.
        let running = start(address, identity("mon.b"));
        let reply = client.call(echo(Bytes::new()), DEADLINE).await;
        assert_eq!(reply, Ok(ControlReply::Consensus(Bytes::new())));
        assert_eq!(running.handler.calls.lock().expect("not poisoned").len(), 1);
        let elsewhere = client.call_at(gone, echo(Bytes::new()), DEADLINE).await.expect_err("nobody there");
        assert_eq!(elsewhere.kind, ErrorKind::Retry);
    });
}

#[test]
fn every_call_ends_by_its_deadline() {
    run(async {
        let running = start(anywhere(), identity("mon.a"));
        let address = running.server.local_address();
        let farewell = || ControlRequest::Farewell { osd: types::OsdId(1), nonce: types::BootNonce(1) };
        let short = Duration::from_millis(300);
        let error = client(&[address]).call(farewell(), short).await.expect_err("held for ever");
        assert_eq!(error.kind, ErrorKind::Retry);
        let error = client(&[address]).call_at(address, farewell(), short).await.expect_err("held for ever");
        assert_eq!(error.kind, ErrorKind::Retry);
        // Somebody who accepts and never says anything.
        let mute = TcpListener::bind(anywhere()).await.expect("bound");
        let mute_address = mute.local_addr().expect("an address");
        let error = client(&[mute_address]).call(echo(Bytes::new()), short).await.expect_err("mute");
        assert_eq!(error.kind, ErrorKind::Retry);
        let error = client(&[]).call(echo(Bytes::new()), short).await.expect_err("nobody to ask");
        assert_eq!(error.kind, ErrorKind::Invalid);
    });
}

#[test]
fn maps_come_as_they_are_published_and_a_dropped_subscription_is_noticed() {
    run(async {
        let running = start(anywhere(), identity("mon.a"));
        let client = client(&[running.server.local_address()]);
        let mut maps = client.subscribe(Epoch(7)).await.expect("subscribed");
        assert_eq!(maps.next().await.expect("maps").newest, Epoch(8));
        let sender = running.handler.subscribers.lock().expect("not poisoned").pop().expect("a subscriber");
        for epoch in 9..40 {
            let share = MapShare {
                newest: Epoch(epoch),
                increments: vec![(Epoch(epoch), Bytes::from(vec![3; 100_000]))],
                ..MapShare::default()
            };
            sender.send(share.clone()).await.expect("subscribed");
            assert_eq!(maps.next().await, Some(share));
        }
        drop(maps);
        sender.closed().await;
    });
}

#[test]
fn garbage_does_not_stop_the_server() {
    run(async {
        let running = start(anywhere(), identity("mon.a"));
        let address = running.server.local_address();
        for bytes in
            [&b"garbage that is no HTTP at all\r\n\r\n"[..], b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nnonsense", &[0; 5000]]
        {
            let mut stream = TcpStream::connect(address).await.expect("connected");
            stream.write_all(bytes).await.expect("written");
        }
        let reply = client(&[address]).call(echo(Bytes::new()), DEADLINE).await;
        assert_eq!(reply, Ok(ControlReply::Consensus(Bytes::new())));
    });
}

#[test]
fn whoever_connects_and_says_nothing_has_to_go_and_keeps_nobody_out() {
    run(async {
        let running = start(anywhere(), identity("mon.a"));
        let address = running.server.local_address();
        let mut silent = Vec::new();
        for number in 0..200 {
            let mut stream = TcpStream::connect(address).await.expect("connected");
            if number % 2 == 0 {
                stream.write_all(b"PRI * HTTP/2.0").await.expect("written");
            }
            silent.push(stream);
        }
        let reply = client(&[address]).call(echo(Bytes::new()), DEADLINE).await;
        assert_eq!(reply, Ok(ControlReply::Consensus(Bytes::new())));
        for stream in &mut silent {
            let ended = stream.read(&mut [0; 1]).await;
            assert!(!matches!(ended, Ok(1..)), "the server says nothing to strangers");
        }
    });
}

#[test]
fn whoever_speaks_the_protocol_and_never_says_who_he_is_has_to_go() {
    run(async {
        let running = start(anywhere(), identity("mon.a"));
        let proxy = TcpListener::bind(anywhere()).await.expect("bound");
        let stranger = Endpoint::from_shared(format!("http://{}", proxy.local_addr().expect("an address")));
        let stranger = stranger.expect("well-formed");
        let pass_on = async {
            let (mut client, _) = proxy.accept().await.expect("accepted");
            let mut server = TcpStream::connect(running.server.local_address()).await.expect("connected");
            // Ends when one side does. The stranger would stay: he answers each time when he is asked whether he lives.
            let _ = copy_bidirectional(&mut client, &mut server).await;
        };
        let (stranger, ()) = tokio::join!(stranger.connect(), pass_on);
        stranger.expect("he was let in at first");
        let counts = running.server.visitors().counts();
        assert_eq!((counts.accepted, counts.timed_out), (0, 1));
    });
}

#[test]
fn what_was_changed_on_the_way_is_believed_by_neither_side() {
    /// Of all that passes only the message is so long; its body is in the middle.
    fn spoil(piece: &mut [u8]) {
        if piece.len() > 4000 {
            piece[piece.len() / 2] ^= 1;
        }
    }
    run(async {
        let running = start(anywhere(), identity("mon.a"));
        let server = running.server.local_address();
        let call = async |address| {
            let outcome = client(&[address]).call_at(address, echo(Bytes::from(vec![7; 8000])), DEADLINE).await;
            outcome.expect_err("somebody changed it")
        };
        let calls = || running.handler.calls.lock().expect("not poisoned").len();
        let there = relay(server, |is_answer, piece| {
            if !is_answer {
                spoil(piece)
            }
        })
        .await;
        assert_eq!(call(there).await.kind, ErrorKind::Retry);
        // The client takes its session for lost, makes a new one and tries once more.
        assert_eq!((calls(), running.server.visitors().counts().forged), (0, 2));
        let back = relay(server, |is_answer, piece| {
            if is_answer {
                spoil(piece)
            }
        })
        .await;
        let error = call(back).await;
        assert!(error.message.contains("its reply failed authentication"), "{error}");
        assert_eq!(calls(), 1);
    });
}

#[test]
fn a_recorded_call_is_not_carried_out_again() {
    run(async {
        let running = start(anywhere(), identity("mon.a"));
        let (server, tape) = (running.server.local_address(), Arc::new(Mutex::new(Vec::new())));
        let recorded = Arc::clone(&tape);
        let record = move |is_answer: bool, piece: &mut [u8]| {
            if !is_answer {
                recorded.lock().expect("not poisoned").extend_from_slice(piece);
            }
        };
        let address = relay(server, record).await;
        let reply = client(&[address]).call_at(address, echo(Bytes::new()), DEADLINE).await;
        assert_eq!(reply, Ok(ControlReply::Consensus(Bytes::new())));
        // Handshake and call, byte by byte; the session is still good.
        let tape = tape.lock().expect("not poisoned").clone();
        let mut stream = TcpStream::connect(server).await.expect("connected");
        stream.write_all(&tape).await.expect("written");
        while running.server.visitors().counts().forged == 0 {
            assert_ne!(
                stream.read(&mut [0; 4096]).await.expect("an answer"),
                0,
                "it ends before the call is looked at"
            );
        }
        assert_eq!(running.handler.calls.lock().expect("not poisoned").len(), 1);
    });
}

#[test]
fn nobody_on_the_way_can_have_keys_sent_in_clear() {
    /// Takes out of a greeting that its sender can encrypt messages, and makes the checksum right.
    fn hide_encryption(piece: &mut [u8]) {
        let Some(at) = piece.windows(8).position(|window| window == b"\x89ika\r\n\x1a\n") else { return };
        let greeting = &mut piece[at..at + 256];
        assert_eq!(greeting[16] & 1, 1, "it can");
        greeting[16] &= !1;
        let crc = crc32fast::hash(&greeting[..252]);
        greeting[252..].copy_from_slice(&crc.to_le_bytes());
    }
    run(async {
        let running = start(anywhere(), identity("mon.a"));
        for of_server in [false, true] {
            let hide = move |is_answer: bool, piece: &mut [u8]| {
                if is_answer == of_server {
                    hide_encryption(piece);
                }
            };
            let address = relay(running.server.local_address(), hide).await;
            let outcome = client(&[address]).call_at(address, echo(Bytes::new()), DEADLINE).await;
            let error = outcome.expect_err("the proofs are over other greetings");
            assert_eq!(error.kind, ErrorKind::Denied, "{error}");
        }
        assert_eq!(running.server.visitors().counts().refused, [(RefusalReason::WrongKey, 2)]);
    });
}
