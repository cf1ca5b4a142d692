//! Clients and unauthenticated connections cannot use up a listener's descriptors or keep daemons out.

use bytes::Bytes;
use net::{
    ClientAccess, ConnectionLimits, RefusalReason,
    control::ControlClient,
    data::{ConnectError, Listener, connect},
};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::{
    PATIENCE, anywhere, at,
    control::{echo, start},
    identity, pair, run,
};

const LIMITS: ConnectionLimits = ConnectionLimits { unauthenticated: 2, clients: 1 };

fn listener() -> Listener {
    let listener = Listener::bind(anywhere(), identity("osd.3"), ClientAccess::ClusterKey).expect("bound");
    listener.set_connection_limits(LIMITS);
    listener
}

#[test]
fn listening_raises_the_open_file_limit() {
    run(async {
        let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).expect("a limit");
        let wanted = hard.min(1 << 20);
        setrlimit(Resource::RLIMIT_NOFILE, wanted - 1, hard).expect("lowered");
        net::listen(anywhere()).expect("bound");
        assert_eq!(getrlimit(Resource::RLIMIT_NOFILE), Ok((wanted, hard)));
    });
}

#[test]
fn an_osd_refuses_clients_above_the_limit_and_still_admits_peers() {
    run(async {
        let mut listener = listener();
        let first = pair(&mut listener, "client.first").await;
        let (second, address) = (identity("client.second"), at(listener.local_address()));
        let outcome = tokio::select! {
            outcome = connect(&second, &address) => outcome,
            _ = listener.accept() => panic!("admitted above the limit"),
        };
        let Err(ConnectError::Mismatch(refusal)) = outcome else { panic!("{outcome:?} is not a refusal") };
        assert_eq!(refusal.reason, RefusalReason::Busy, "{refusal}");
        let _peers = [pair(&mut listener, "osd.1").await, pair(&mut listener, "osd.2").await];

        drop(first);
        let retry = async { while connect(&second, &address).await.is_err() {} };
        let ((), accepted) = tokio::join!(retry, listener.accept());
        assert_eq!(accepted.expect("the slot is free again").peer.entity, second.entity);
    });
}

#[test]
fn idle_connections_are_evicted_for_a_peer() {
    run(async {
        let mut listener = listener();
        let mut idle = Vec::new();
        for _ in 0..4 {
            idle.push(TcpStream::connect(listener.local_address()).await.expect("connected"));
        }
        // Waiting for the idle connections' deadlines would take longer than a peer's connect timeout.
        let _peer = pair(&mut listener, "osd.1").await;
        assert!(idle[0].read_u8().await.is_err());
    });
}

#[test]
fn a_monitor_refuses_clients_above_the_limit_and_evicts_idle_connections() {
    run(async {
        let running = start(anywhere(), identity("mon.a"));
        running.server.set_connection_limits(LIMITS);
        let address = running.server.local_address();
        let caller = |name| ControlClient::new(identity(name), vec![address]);
        let call = async |caller: &ControlClient| caller.call_at(address, echo(Bytes::new()), PATIENCE).await;

        let mut idle = Vec::new();
        for _ in 0..4 {
            let mut stream = TcpStream::connect(address).await.expect("connected");
            stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.expect("written");
            idle.push(stream);
        }
        let first = caller("client.first");
        call(&first).await.expect("admitted");
        let refused = call(&caller("client.second")).await.expect_err("above the limit");
        assert!(refused.message.contains("limit of 1 client connections"), "{refused}");
        call(&caller("mon.b")).await.expect("daemons are not limited");

        drop(first);
        caller("client.second").call(echo(Bytes::new()), PATIENCE).await.expect("the slot is free again");
    });
}

#[test]
fn a_refused_connection_names_its_cause_once() {
    run(async {
        // Bound but not listening: no other process can take the port.
        let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
        socket.bind(anywhere()).expect("bound");
        let address = socket.local_addr().expect("an address");
        let caller = ControlClient::new(identity("client.admin"), vec![address]);
        let error = caller.call_at(address, echo(Bytes::new()), PATIENCE).await.expect_err("refused");
        assert_eq!(error.message, format!("cannot reach {address}: Connection refused (os error 111)"));
    });
}
