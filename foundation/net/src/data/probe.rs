//! Tests the path to an OSD with one packet of the full size, without a key and without a session.
//!
//! A connection alone proves too little, because a link with a wrong MTU passes its small packets.

use std::{io, net::SocketAddr};

use nix::sys::socket::{getsockopt, sockopt};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::{Refusal, RefusalReason, greeting::BLOCK_BYTES};

/// Begins a probe, in the place of a greeting's magic number.
pub(super) const MAGIC: [u8; 8] = *b"\x89ika??\x1a\n";
/// More than a jumbo frame. Only a loopback interface has larger packets.
const BYTES_MAX: usize = 16 << 10;

/// The reply to a probe. The listener neither logs nor counts it.
pub(super) fn reply() -> Refusal {
    Refusal::new(RefusalReason::Malformed, "a probe opens no session")
}

/// Returns when the listener at `address` has replied to a full packet. The caller must limit the time.
///
/// A listener before release 7 replies too, but logs the probe as a refused connection.
///
/// # Errors
/// The connection was refused, or ended without a reply.
pub async fn probe(address: SocketAddr) -> io::Result<()> {
    let mut stream = TcpStream::connect(address).await?;
    let segment_bytes = usize::try_from(getsockopt(&stream, sockopt::TcpMaxSeg)?).map_err(io::Error::other)?;
    let mut packet = MAGIC.to_vec();
    packet.resize(segment_bytes.clamp(BLOCK_BYTES, BYTES_MAX), 0);
    stream.write_all(&packet).await?;
    stream.read_exact(&mut [0; BLOCK_BYTES]).await.map(drop)
}
