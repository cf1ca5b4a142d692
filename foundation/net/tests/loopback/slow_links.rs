//! Sessions over a link that is slow.

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use net::data::{Session, connect};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
};
use wire::{Message, SubOp};

use crate::{
    anywhere, at, identity, run,
    sessions::{listener, next, op, ping},
};

/// A relay for one connection, which carries at most 2 MB/s towards the server.
async fn slow_relay(server: SocketAddr) -> SocketAddr {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.set_recv_buffer_size(64 << 10).expect("a small queue");
    socket.bind(anywhere()).expect("bound");
    let proxy = socket.listen(1).expect("listening");
    let address = proxy.local_addr().expect("an address");
    tokio::spawn(async move {
        let (mut from_client, mut to_client) = proxy.accept().await.expect("accepted").0.into_split();
        let (mut from_server, mut to_server) = TcpStream::connect(server).await.expect("connected").into_split();
        tokio::spawn(async move { tokio::io::copy(&mut from_server, &mut to_client).await });
        let mut piece = vec![0; 20_000];
        while let Ok(length @ 1..) = from_client.read(&mut piece).await {
            if to_server.write_all(&piece[..length]).await.is_err() {
                return;
            }
            platform::pause(Duration::from_millis(10)).await;
        }
    });
    address
}

fn append(sequence: u64, pg: u32, bytes: usize) -> Message {
    let data: Bytes = (0..bytes).map(|at| (at / 251).to_le_bytes()[0]).collect();
    let mut message = op(sequence, SubOp::Append(data));
    if let Message::ClientOp(op) = &mut message {
        op.pg.seed = pg;
    }
    message
}

/// A session whose connector has learned that its link is slow.
async fn slow_pair() -> (Session, Session) {
    let mut listener = listener().await;
    let (client, relay) = (identity("client.admin"), at(slow_relay(listener.local_address()).await));
    let (near, far) = tokio::join!(connect(&client, &relay), listener.accept());
    let (mut near, mut far) = (near.expect("connected"), far.expect("accepted"));
    assert_eq!((near.sender.since_delayed(), far.sender.since_delayed()), (None, None));
    let first = append(1, 0, 1 << 20);
    near.sender.try_send(&first).expect("queued");
    assert!(next(&mut far).await == first);
    far.sender.try_send(&ping(1)).expect("queued");
    assert_eq!(next(&mut near).await, ping(1));
    assert!(near.sender.since_delayed().is_some() && far.sender.since_delayed().is_some());
    (near, far)
}

#[test]
fn on_a_slow_link_heartbeats_and_small_requests_pass_the_payloads_of_other_pgs() {
    run(async {
        let (near, mut far) = slow_pair().await;
        let [large, behind, second, other] = [(2, 0, 2_000_003), (3, 0, 10), (4, 1, 200_000), (5, 2, 10)]
            .map(|(sequence, pg, bytes)| append(sequence, pg, bytes));
        near.sender.try_send(&large).expect("queued");
        // The writer begins with the payload.
        tokio::task::yield_now().await;
        for message in [&behind, &second, &other, &ping(2)] {
            near.sender.try_send(message).expect("queued");
        }
        for (position, expected) in [ping(2), other, large, behind, second].into_iter().enumerate() {
            assert!(next(&mut far).await == expected, "message {position}");
        }
    });
}

#[test]
fn an_announced_delay_reaches_the_peer() {
    run(async {
        let (mut near, far) = crate::pair(&mut listener().await, "client.admin").await;
        far.sender.announce_delay();
        far.sender.try_send(&ping(1)).expect("queued");
        assert_eq!(next(&mut near).await, ping(1));
        assert!(near.sender.since_delayed().is_some());
        assert_eq!(far.sender.since_delayed(), None);
    });
}
