//! Sessions that nobody in between can read, nor change.

use std::{io, net::SocketAddr};

use net::{
    ClientAccess, RefusalReason,
    data::{ConnectError, Listener, Session, connect},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional},
    net::{TcpListener, TcpStream, UnixListener, UnixStream, tcp},
};
use wire::SubOp;

use crate::{anywhere, at, identity, pair, pass_handshake, run, sessions::op};

const SECRET: &[u8] = b"nobody reads this on the way";

/// Passes on what comes; what that was.
async fn tap(mut from: tcp::OwnedReadHalf, mut to: tcp::OwnedWriteHalf) -> Vec<u8> {
    let (mut heard, mut begin) = (Vec::new(), 0);
    while from.read_buf(&mut heard).await.is_ok_and(|bytes| bytes > 0) && to.write_all(&heard[begin..]).await.is_ok() {
        begin = heard.len();
    }
    heard
}

/// What somebody hears who sits between a client that writes the secret and the OSD that reads it.
async fn overheard(listener: &mut Listener) -> (bool, Vec<u8>) {
    let proxy = TcpListener::bind(anywhere()).await.expect("bound");
    let (own, wanted) = (identity("client.admin"), at(proxy.local_addr().expect("an address")));
    let address = listener.local_address();
    let relay = async {
        let (client, _) = proxy.accept().await.expect("accepted");
        let (from_client, to_client) = client.into_split();
        let (from_server, to_server) = TcpStream::connect(address).await.expect("connected").into_split();
        let (heard, _) = tokio::join!(tap(from_client, to_server), tap(from_server, to_client));
        heard
    };
    let talk = async {
        let (client, server) = tokio::join!(connect(&own, &wanted), listener.accept());
        let (client, mut server) = (client.expect("connected"), server.expect("accepted"));
        assert_eq!(client.is_encrypted, server.is_encrypted);
        let message = op(1, SubOp::WriteFull(SECRET.repeat(1000).into()));
        client.sender.try_send(&message).expect("room");
        assert_eq!(server.receiver.next().await.expect("a message").expect("whole"), message);
        client.is_encrypted
    };
    let (is_encrypted, heard) = tokio::join!(talk, relay);
    (is_encrypted, heard)
}

#[test]
fn who_must_come_encrypted_does_and_is_not_overheard() {
    run(async {
        let mut listener = Listener::bind(anywhere(), identity("osd.3"), ClientAccess::ClusterKey).expect("bound");
        let has_secret = |heard: &[u8]| heard.windows(SECRET.len()).any(|window| window == SECRET);
        let (is_encrypted, heard) = overheard(&mut listener).await;
        assert!(!is_encrypted && has_secret(&heard), "in clear, unless somebody wants more");
        let encryption = listener.encryption();
        encryption.require(true, false);
        let (is_encrypted, heard) = overheard(&mut listener).await;
        assert!(is_encrypted && !has_secret(&heard));
        let is_encrypted = |(one, other): (Session, Session)| one.is_encrypted && other.is_encrypted;
        assert!(!is_encrypted(pair(&mut listener, "osd.4").await), "clients only");
        encryption.require(false, true);
        assert!(is_encrypted(pair(&mut listener, "osd.4").await));
        assert!(!is_encrypted(pair(&mut listener, "client.admin").await));
    });
}

fn local_name(address: SocketAddr) -> String {
    format!("\0ika/{address}")
}

async fn listener_that_requires_encryption() -> Listener {
    let mut listener = Listener::bind(anywhere(), identity("osd.3"), ClientAccess::ClusterKey).expect("bound");
    listener.listen_beside().expect("the name is free");
    listener.encryption().require(true, true);
    listener
}

#[test]
fn a_session_between_two_local_sockets_needs_no_cipher() {
    run(async {
        let mut listener = listener_that_requires_encryption().await;
        for name in ["client.admin", "osd.4"] {
            for session in <[Session; 2]>::from(pair(&mut listener, name).await) {
                assert!(!session.is_encrypted && session.is_confidential(), "{name}");
            }
        }
        assert_eq!(listener.visitors().counts().encrypted, 0);
    });
}

#[test]
fn a_relay_between_the_network_and_a_local_socket_gets_an_encrypted_session() {
    run(async {
        let mut listener = listener_that_requires_encryption().await;
        let address = listener.local_address();
        for is_connector_local in [false, true] {
            let proxy = TcpListener::bind(anywhere()).await.expect("bound");
            let proxy_address = proxy.local_addr().expect("an address");
            let local_proxy = is_connector_local.then(|| UnixListener::bind(local_name(proxy_address)).expect("bound"));
            tokio::spawn(async move {
                if let Some(local_proxy) = local_proxy {
                    let mut server = TcpStream::connect(address).await?;
                    copy_bidirectional(&mut local_proxy.accept().await?.0, &mut server).await
                } else {
                    let mut server = UnixStream::connect(local_name(address)).await?;
                    copy_bidirectional(&mut proxy.accept().await?.0, &mut server).await
                }
            });
            let own = identity("client.admin");
            let wanted = at(proxy_address);
            let (client, server) = tokio::join!(connect(&own, &wanted), listener.accept());
            assert!(client.expect("connected").is_encrypted && server.expect("accepted").is_encrypted);
        }
    });
}

#[test]
fn a_relay_that_declares_the_connector_local_is_refused() {
    run(async {
        let mut listener = listener_that_requires_encryption().await;
        let address = listener.local_address();
        let proxy = TcpListener::bind(anywhere()).await.expect("bound");
        let own = identity("client.admin");
        let wanted = at(proxy.local_addr().expect("an address"));
        tokio::spawn(async move {
            let (mut client, _) = proxy.accept().await?;
            let mut greeting = [0; 256];
            client.read_exact(&mut greeting).await?;
            greeting[16] |= 16;
            let checksum = crc32fast::hash(&greeting[..252]);
            greeting[252..].copy_from_slice(&checksum.to_le_bytes());
            let mut server = UnixStream::connect(local_name(address)).await?;
            server.write_all(&greeting).await?;
            copy_bidirectional(&mut client, &mut server).await
        });
        let outcome = tokio::select! {
            outcome = connect(&own, &wanted) => outcome,
            session = listener.accept() => panic!("accepted {session:?}"),
        };
        assert!(matches!(outcome, Err(ConnectError::Mismatch(refusal)) if refusal.reason == RefusalReason::WrongKey));
    });
}

/// What somebody makes of a record.
type Meddle = fn(Vec<u8>) -> Vec<u8>;

/// Passes the handshake on as it is, and then each record of the encrypted stream as `meddle` has it, if it is a long one: only
/// messages are.
async fn pass_records(mut from: tcp::OwnedReadHalf, mut to: tcp::OwnedWriteHalf, meddle: Meddle) -> io::Result<()> {
    let mut block = [0; 256];
    for _ in 0..2 {
        from.read_exact(&mut block).await?;
        to.write_all(&block).await?;
    }
    loop {
        let mut record = vec![0; 5];
        from.read_exact(&mut record).await?;
        let length = usize::from(u16::from_be_bytes([record[3], record[4]]));
        record.resize(5 + length, 0);
        from.read_exact(&mut record[5..]).await?;
        to.write_all(&if length > 4096 { meddle(record) } else { record }).await?;
    }
}

#[test]
fn what_is_changed_repeated_or_left_out_of_an_encrypted_session_ends_it() {
    let changes: [(&str, Meddle); 3] = [
        ("changed", |mut record| {
            record[1000] ^= 1;
            record
        }),
        ("repeated", |record| record.repeat(2)),
        ("left out", |_| Vec::new()),
    ];
    run(async {
        let mut listener = Listener::bind(anywhere(), identity("osd.3"), ClientAccess::ClusterKey).expect("bound");
        listener.encryption().require(true, true);
        for (what, change) in changes {
            let proxy = TcpListener::bind(anywhere()).await.expect("bound");
            let (own, wanted) = (identity("client.admin"), at(proxy.local_addr().expect("an address")));
            let address = listener.local_address();
            tokio::spawn(async move {
                let (from_client, to_client) = proxy.accept().await.expect("accepted").0.into_split();
                let (from_server, to_server) = TcpStream::connect(address).await.expect("connected").into_split();
                tokio::join!(pass_records(from_client, to_server, change), tap(from_server, to_client))
            });
            let (client, server) = tokio::join!(connect(&own, &wanted), listener.accept());
            let (client, mut server) = (client.expect("connected"), server.expect("accepted"));
            // Two records long, so that something follows the first.
            client.sender.try_send(&op(1, SubOp::WriteFull(SECRET.repeat(1000).into()))).expect("room");
            let error = server.receiver.next().await.expect("an end").expect_err("with an error");
            assert!(error.message.contains("cannot decrypt"), "{what}: {error}");
            assert!(server.receiver.next().await.is_none());
        }
        assert_eq!(listener.visitors().counts().forged, 3);
    });
}

#[test]
fn who_must_come_encrypted_and_goes_on_in_clear_is_not_let_in() {
    run(async {
        let mut listener = Listener::bind(anywhere(), identity("osd.3"), ClientAccess::ClusterKey).expect("bound");
        listener.encryption().require(true, true);
        let proxy = TcpListener::bind(anywhere()).await.expect("bound");
        let (own, wanted) = (identity("client.admin"), at(proxy.local_addr().expect("an address")));
        let address = listener.local_address();
        // Both prove themselves; then somebody speaks for the client as if nothing had been agreed.
        let relay = async {
            let (_client, mut server) = pass_handshake(&proxy, address).await;
            server.write_all(&[0; 64]).await.expect("to the server");
            // A reset is an end as well.
            let _ = server.read_to_end(&mut Vec::new()).await;
        };
        tokio::select! {
            (_, ()) = async { tokio::join!(connect(&own, &wanted), relay) } => {}
            accepted = listener.accept() => panic!("let in: {:?}", accepted.expect("a session").peer),
        }
        let counts = listener.visitors().counts();
        assert_eq!((counts.accepted, counts.broken), (0, 1));
    });
}
