//! Tests the path to an OSD with a packet of the full size in each direction, without a key and without a session.
//!
//! A connection alone proves too little, because a link with a wrong MTU passes its small packets.

use std::io;

use nix::sys::socket::{getsockopt, sockopt};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::{
    Refusal, RefusalReason,
    greeting::{BLOCK_BYTES, Block},
};

/// Begins a probe, in the place of a greeting's magic number. The probe's length follows in two bytes.
const MAGIC: [u8; 8] = *b"\x89ika??\x1a\n";
/// More than a jumbo frame. Only a loopback interface has larger packets.
const BYTES_MAX: u16 = 16 << 10;

/// If a connection's first block begins a probe, returns the packet that precedes the [`refusal`].
pub(super) fn echo(block: &Block) -> Option<Vec<u8>> {
    let length = u16::from_le_bytes(*block.strip_prefix(&MAGIC)?.first_chunk()?);
    Some(vec![0; length.min(BYTES_MAX).into()])
}

/// Ends a probe. The listener neither logs nor counts this refusal.
pub(super) fn refusal() -> Refusal {
    Refusal::new(RefusalReason::Malformed, "a probe opens no session")
}

/// Returns when the listener at the other end has replied to a full packet. The caller must limit the time.
///
/// A listener before release 7 replies with a small packet, and logs the probe as a refused connection.
///
/// # Errors
/// The connection ended without a reply.
pub async fn probe(mut stream: TcpStream) -> io::Result<()> {
    let length = u16::try_from(getsockopt(&stream, sockopt::TcpMaxSeg)?).map_or(BYTES_MAX, |size| size.min(BYTES_MAX));
    let mut packet = [&MAGIC[..], &length.to_le_bytes()].concat();
    packet.resize(BLOCK_BYTES.max(length.into()), 0);
    stream.write_all(&packet).await?;
    stream.read_exact(&mut [0; BLOCK_BYTES]).await.map(drop)
}
