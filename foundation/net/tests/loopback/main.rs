//! Sessions and control calls over real sockets of one machine, on ports that the kernel chooses.

mod authentication;
mod control;
mod encryption;
mod handshake;
mod lending;
mod limits;
mod liveness;
mod offload;
mod sessions;
mod slow_links;

use std::{net::SocketAddr, time::Duration};

use net::{
    ClusterKey, Identity, PeerAddress,
    data::{Listener, Session, connect},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use types::{BootNonce, ClusterId, EntityName, Uuid};

/// Longer than anything here takes on a loaded machine, shorter than the patience of whoever waits for a hung test.
const PATIENCE: Duration = Duration::from_secs(60);

fn anywhere() -> SocketAddr {
    "127.0.0.1:0".parse().expect("an address")
}

fn name(text: &str) -> EntityName {
    text.parse().expect("a name")
}

fn identity(text: &str) -> Identity {
    Identity {
        cluster: ClusterId(Uuid([1; 16])),
        entity: name(text),
        nonce: BootNonce(1000 + text.len() as u64),
        credential: ClusterKey::new([2; 32]).into(),
    }
}

fn at(address: SocketAddr) -> PeerAddress {
    PeerAddress { entity: None, address, nonce: None }
}

/// Runs a test in one thread, as daemons do, and fails it when it hangs.
fn run<F: Future<Output = ()>>(test: F) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async { tokio::time::timeout(PATIENCE, test).await.expect("the test hangs") });
}

/// Both ends of a session.
async fn pair(listener: &mut Listener, client: &str) -> (Session, Session) {
    let (client, wanted) = (identity(client), at(listener.local_address()));
    let (connected, accepted) = tokio::join!(connect(&client, &wanted), listener.accept());
    (connected.expect("connected"), accepted.expect("accepted"))
}

/// Passes the handshake on between whoever comes to the proxy and the server, and hands over both connections.
async fn pass_handshake(proxy: &TcpListener, server: SocketAddr) -> (TcpStream, TcpStream) {
    let (mut client, _) = proxy.accept().await.expect("accepted");
    let mut server = TcpStream::connect(server).await.expect("connected");
    let mut block = [0; 256];
    for step in 0..2 {
        client.read_exact(&mut block).await.expect("from the client");
        server.write_all(&block).await.expect("to the server");
        if step == 0 {
            let ticket_bytes = u16::from_le_bytes([block[240], block[241]]);
            tokio::io::copy(&mut (&mut client).take(ticket_bytes.into()), &mut server).await.expect("the ticket");
        }
        server.read_exact(&mut block).await.expect("from the server");
        client.write_all(&block).await.expect("to the client");
    }
    (client, server)
}

/// The address of somebody who passes on to the server what comes, and back. `meddle` sees each piece and may change it; it is
/// also told whether the server says it.
async fn relay(server: SocketAddr, meddle: impl FnMut(bool, &mut [u8]) + Clone + Send + 'static) -> SocketAddr {
    let proxy = TcpListener::bind(anywhere()).await.expect("bound");
    let address = proxy.local_addr().expect("an address");
    tokio::spawn(async move {
        loop {
            let (from_client, to_client) = proxy.accept().await.expect("accepted").0.into_split();
            let (from_server, to_server) = TcpStream::connect(server).await.expect("connected").into_split();
            for (is_answer, mut from, mut to) in [(false, from_client, to_server), (true, from_server, to_client)] {
                let mut meddle = meddle.clone();
                tokio::spawn(async move {
                    let mut piece = vec![0; 64 << 10];
                    while let Ok(length @ 1..) = from.read(&mut piece).await {
                        meddle(is_answer, &mut piece[..length]);
                        if to.write_all(&piece[..length]).await.is_err() {
                            return;
                        }
                    }
                });
            }
        }
    });
    address
}
