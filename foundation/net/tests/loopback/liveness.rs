//! Which control connections send pings, and how a frozen peer is detected.

use std::{
    fs,
    future::pending,
    net::SocketAddr,
    os::fd::{BorrowedFd, RawFd},
    time::Duration,
};

use bytes::Bytes;
use net::control::{ControlClient, MapStream};
use nix::sys::socket::{SockaddrIn, getpeername, getsockname, getsockopt, sockopt};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::{oneshot, watch},
    time::timeout,
};
use types::{BootNonce, Epoch, ErrorKind, OsdId};
use wire::ControlRequest;

use crate::{
    anywhere,
    control::{DEADLINE, client, echo, start},
    identity, relay, run,
};

/// Much longer than frequent pings take to detect a frozen peer, and shorter than rare ones take.
const DETECTION_MAX: Duration = Duration::from_secs(20);

/// A relay that counts the HTTP/2 pings in both directions, without their replies.
async fn count_pings(server: SocketAddr) -> (SocketAddr, watch::Receiver<usize>) {
    const PING_HEADER: [u8; 9] = [0, 0, 8, 6, 0, 0, 0, 0, 0];
    let (sender, pings) = watch::channel(0);
    let count = move |_: bool, piece: &mut [u8]| {
        let found = piece.windows(PING_HEADER.len()).filter(|window| *window == PING_HEADER).count();
        sender.send_modify(|pings| *pings += found);
    };
    (relay(server, count).await, pings)
}

/// A relay for one connection. Once the sender is dropped, each end looks frozen to the other: only the kernel replies.
async fn freezable(server: SocketAddr) -> (SocketAddr, oneshot::Sender<()>) {
    let proxy = TcpListener::bind(anywhere()).await.expect("bound");
    let address = proxy.local_addr().expect("an address");
    let (running, frozen) = oneshot::channel();
    tokio::spawn(async move {
        let (mut client, _) = proxy.accept().await.expect("accepted");
        let mut server = TcpStream::connect(server).await.expect("connected");
        tokio::select! {
            biased;
            _ = frozen => pending().await,
            _ = copy_bidirectional(&mut client, &mut server) => {}
        }
    });
    (address, running)
}

async fn subscribe(client: &ControlClient) -> MapStream {
    let mut maps = client.subscribe(Epoch(1)).await.expect("subscribed");
    assert_eq!(maps.next().await.expect("maps").newest, Epoch(2));
    maps
}

/// A request that the test's server never replies to.
fn held() -> ControlRequest {
    ControlRequest::Farewell { osd: OsdId(1), nonce: BootNonce(1) }
}

/// This process's descriptors of both ends of the connections to `server`.
fn sockets_of(server: SocketAddr) -> Vec<RawFd> {
    let is_end = |descriptor: &RawFd| {
        let (Ok(own), Ok(peer)) = (getsockname::<SockaddrIn>(*descriptor), getpeername::<SockaddrIn>(*descriptor))
        else {
            return false;
        };
        [own, peer].map(SocketAddr::from).contains(&server)
    };
    let entries = fs::read_dir("/proc/self/fd").expect("a list of descriptors");
    entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok()).filter(is_end).collect()
}

#[test]
fn the_kernel_watches_both_ends_of_a_connection() {
    run(async {
        let running = start(anywhere(), identity("mon.a"));
        let server = running.server.local_address();
        let _maps = subscribe(&client(&[server])).await;
        let sockets = sockets_of(server);
        assert_eq!(sockets.len(), 2);
        for descriptor in sockets {
            let is_client = getpeername::<SockaddrIn>(descriptor).map(SocketAddr::from) == Ok(server);
            // SAFETY: only this thread's runtime can close the socket, and it does not run during the loop.
            let socket = unsafe { BorrowedFd::borrow_raw(descriptor) };
            assert_eq!(getsockopt(&socket, sockopt::KeepAlive), Ok(true));
            assert_eq!(getsockopt(&socket, sockopt::TcpKeepIdle), Ok(if is_client { 3 } else { 15 }));
            assert_eq!(getsockopt(&socket, sockopt::TcpKeepInterval), Ok(1));
            assert_eq!(getsockopt(&socket, sockopt::TcpUserTimeout), Ok(5000));
        }
    });
}

#[test]
fn a_small_call_leaves_in_one_piece() {
    const HEADERS_FRAME: u8 = 1;
    run(async {
        let running = start(anywhere(), identity("mon.a"));
        let (sender, bare_headers) = watch::channel(0);
        let count = move |_: bool, piece: &mut [u8]| {
            let is_bare = matches!(*piece, [0, 0, length, HEADERS_FRAME, ..] if piece.len() == 9 + usize::from(length));
            sender.send_modify(|count| *count += usize::from(is_bare));
        };
        let client = client(&[relay(running.server.local_address(), count).await]);
        client.call(echo(Bytes::new()), DEADLINE).await.expect("a reply");
        let before = *bare_headers.borrow();
        for _ in 0..20 {
            client.call(echo(Bytes::new()), DEADLINE).await.expect("a reply");
        }
        assert_eq!(*bare_headers.borrow(), before);
    });
}

#[test]
fn only_a_waiting_client_that_knows_another_server_sends_frequent_pings() {
    run(async {
        let running = start(anywhere(), identity("mon.a"));
        let server = running.server.local_address();
        let (quiet, quiet_pings) = count_pings(server).await;
        let (watched, mut watched_pings) = count_pings(server).await;
        let idle = client(&[quiet, server]);
        idle.call(echo(Bytes::new()), DEADLINE).await.expect("a reply");
        // A slow handshake may have caused a ping.
        let before = *quiet_pings.borrow();
        let _without_alternative = subscribe(&client(&[quiet])).await;
        let _with_alternative = subscribe(&client(&[watched, server])).await;
        let polling = client(&[]);
        tokio::select! {
            outcome = polling.poll_at(quiet, held(), DEADLINE) => panic!("the poll ended: {outcome:?}"),
            counted = watched_pings.wait_for(|pings| *pings >= 3) => drop(counted.expect("the relay runs")),
        }
        assert_eq!(*quiet_pings.borrow(), before);
    });
}

#[test]
fn a_frozen_server_is_detected_by_a_subscriber_and_on_a_connection_that_was_idle() {
    run(async {
        let running = start(anywhere(), identity("mon.a"));
        let server = running.server.local_address();
        let (subscribed, first_relay) = freezable(server).await;
        let (called, second_relay) = freezable(server).await;
        let subscriber = client(&[subscribed, server]);
        let mut maps = subscribe(&subscriber).await;
        let caller = client(&[]);
        caller.call_at(called, echo(Bytes::new()), DEADLINE).await.expect("a reply");
        drop((first_relay, second_relay));
        let call = caller.call_at(called, echo(Bytes::new()), 2 * DETECTION_MAX);
        let detected = timeout(DETECTION_MAX, async { tokio::join!(maps.next(), call) }).await;
        let (share, reply) = detected.expect("the frozen server was not detected");
        assert_eq!(share, None);
        assert_eq!(reply.expect_err("frozen").kind, ErrorKind::Retry);
    });
}

#[test]
fn a_subscriber_begins_to_ping_when_it_learns_of_a_second_server() {
    run(async {
        let running = start(anywhere(), identity("mon.a"));
        let server = running.server.local_address();
        let (first, mut pings) = count_pings(server).await;
        let subscriber = client(&[first]);
        let mut maps = subscribe(&subscriber).await;
        let (share, ()) = tokio::join!(maps.next(), async { subscriber.follow([first, server]) });
        assert_eq!(share, None);
        let maps = subscribe(&subscriber).await;
        assert_eq!(maps.address(), first);
        let pinged = timeout(DETECTION_MAX, pings.wait_for(|pings| *pings > 0)).await;
        assert!(pinged.is_ok_and(|pings| pings.is_ok()));
    });
}

#[test]
fn a_frozen_client_does_not_block_a_shutdown() {
    run(async {
        let running = start(anywhere(), identity("mon.a"));
        let (address, relay) = freezable(running.server.local_address()).await;
        let _maps = subscribe(&client(&[address])).await;
        drop(relay);
        drop(running.stop);
        let stopped = timeout(DETECTION_MAX, running.server.stopped()).await;
        assert_eq!(stopped.expect("the server still waits for its client"), Ok(()));
    });
}
