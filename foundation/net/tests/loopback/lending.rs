//! Large payloads whose pages an OSD lends to the kernel: to whom, and for how long.

use buffers::AlignedBuffer;
use bytes::Bytes;
use net::{
    ClientAccess, Identity,
    data::{Listener, connect},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};
use wire::{Message, SubOpResult};

use crate::{
    anywhere, at,
    authentication::Osd,
    identity, pair, pass_handshake, run,
    sessions::{by_both_ways, listener, next, next_frame, ping, reply, tapped},
};

const MIB: usize = 1 << 20;

/// As a store has read it, and where. Each test has lengths of its own, since all share what is free.
fn payload(length: usize, first: u8) -> (Bytes, usize) {
    let mut buffer = AlignedBuffer::recycled(length);
    buffer.chunks_mut(1000).zip((0..=u8::MAX).cycle().skip(first.into())).for_each(|(part, byte)| part.fill(byte));
    let bytes = buffer.freeze_with(Vec::new()).slice(..length);
    let address = bytes.as_ptr().addr();
    (bytes, address)
}

fn answer(pieces: &[Bytes]) -> Message {
    reply(1, pieces.iter().cloned().map(SubOpResult::Data).collect())
}

fn wants_receipt(frame: &[u8]) -> bool {
    frame[10..12] == [1, 0]
}

#[test]
fn lent_and_copied_pieces_arrive_in_their_order() {
    by_both_ways(async |mut listener| {
        let (mut client, server) = pair(&mut listener, "client.admin").await;
        let (large, _) = payload(3 * MIB + 5, 0);
        let (small, own) = (large.slice(7..5000), Bytes::from(large.to_vec()));
        let pieces = [large.clone(), small, large.slice(MIB + 3..), large.slice(1..), own];
        let messages: Vec<Message> = (0..pieces.len()).map(|first| answer(&pieces[first..])).collect();
        messages.iter().for_each(|message| server.sender.try_send(message).expect("room"));
        for message in messages {
            assert!(next(&mut client).await == message);
        }
    });
}

#[test]
fn memory_is_used_again_after_the_receipt_and_not_before() {
    const LENGTH: usize = 7 * MIB / 4;
    run(async {
        let (mut client, mut server, mut client_side, mut server_side) = tapped(&mut listener().await).await;
        let (bytes, address) = payload(LENGTH, 0);
        server.sender.try_send(&answer(&[bytes])).expect("room");
        let frame = next_frame(&mut server_side).await;
        assert!(wants_receipt(&frame));
        let (other, other_address) = payload(LENGTH, 0);
        assert_ne!(other_address, address, "it is written, and still lent");
        let (written, received) = tokio::join!(client_side.write_all(&frame), next(&mut client));
        written.expect("passed on");
        client.sender.try_send(&ping(1)).expect("room");
        let pass_back = async {
            loop {
                server_side.write_all(&next_frame(&mut client_side).await).await.expect("passed on");
            }
        };
        tokio::select! { () = pass_back => {}, heard = next(&mut server) => assert_eq!(heard, ping(1)) }
        assert_eq!(payload(LENGTH, 0).1, address);
        assert!(received == answer(&[other]));
    });
}

/// What a closed session has left in the kernel is still delivered.
#[test]
fn a_payload_without_a_receipt_stays_what_it_was_when_its_session_is_gone() {
    run(async {
        let (_client, mut server, _client_side, mut server_side) = tapped(&mut listener().await).await;
        server.sender.try_send(&answer(&[payload(MIB, 0).0])).expect("room");
        server.sender.close("enough");
        let mut sent = vec![0; MIB - 10_000];
        server_side.read_exact(&mut sent).await.expect("all but the end");
        assert!(server.receiver.next().await.is_none());
        let _later = [payload(MIB, 1), payload(MIB, 1)];
        server_side.read_to_end(&mut sent).await.expect("the rest");
        let body_bytes = usize::from(sent[12]);
        assert!(wants_receipt(&sent) && sent[32 + body_bytes..].starts_with(&payload(MIB, 0).0));
    });
}

/// Whether what the listener sends to this peer is lent.
async fn is_lent(listener: &mut Listener, own: &Identity) -> bool {
    let proxy = TcpListener::bind(anywhere()).await.expect("bound");
    let (wanted, address) = (at(proxy.local_addr().expect("an address")), listener.local_address());
    let (connected, accepted, (_client_side, mut server_side)) =
        tokio::join!(connect(own, &wanted), listener.accept(), pass_handshake(&proxy, address));
    let (_client, server) = (connected.expect("connected"), accepted.expect("accepted"));
    server.sender.try_send(&answer(&[payload(5 * MIB / 4, 0).0])).expect("room");
    wants_receipt(&next_frame(&mut server_side).await)
}

#[test]
fn only_osds_lend_and_only_to_whoever_may_read_everything() {
    run(async {
        let mut osd = Osd::start();
        assert!(is_lent(&mut osd.listener, &identity("osd.1")).await);
        for (capabilities, expected) in
            [("allow *", true), ("allow r", true), ("allow * pool=a", false), ("allow w", false), ("", false)]
        {
            let client = osd.give_ticket_for("client.a", capabilities);
            assert_eq!(is_lent(&mut osd.listener, &client).await, expected, "{capabilities}");
        }
        let mut other = Listener::bind(anywhere(), identity("mgr.a"), ClientAccess::ClusterKey).expect("bound");
        assert!(!is_lent(&mut other, &identity("osd.1")).await);
    });
}
