//! The handshake's blocks and the data plane's frames.

use bytes::Bytes;
use net::untrusted::{
    FRAME_HEADER_BYTES, HANDSHAKE_BLOCK_BYTES, check_frame_header, check_handshake_block, read_tls_records,
};

use crate::message::check_message;

/// One block of the handshake, cut or filled to its size, as it is and with its checksum made right.
pub(crate) fn handshake(bytes: &[u8]) {
    let mut block = [0; HANDSHAKE_BLOCK_BYTES];
    let length = bytes.len().min(block.len());
    block[..length].copy_from_slice(&bytes[..length]);
    let as_it_is = check_handshake_block(&block);
    let crc_at = HANDSHAKE_BLOCK_BYTES - 4;
    let crc = crc32fast::hash(&block[..crc_at]);
    block[crc_at..].copy_from_slice(&crc.to_le_bytes());
    for outcome in [as_it_is, check_handshake_block(&block)] {
        if let Err(refusal) = outcome {
            assert!(!refusal.message.is_empty());
        }
    }
}

/// A stream of frames. Checksums and sequence numbers are the receiver's own tests' matter; lengths and contents are tried.
pub(crate) fn frames(mut bytes: &[u8]) {
    while let Some((head, rest)) = bytes.split_first_chunk::<FRAME_HEADER_BYTES>() {
        let Ok(header) = check_frame_header(head) else { return };
        let Some((body, rest)) = rest.split_at_checked(header.body_bytes) else { return };
        let Some((payload, rest)) = rest.split_at_checked(header.payload_bytes) else { return };
        check_message(header.kind, body, Bytes::copy_from_slice(payload));
        bytes = rest;
    }
}

/// Two bytes choose the sizes of the reads. Each line is the type and content of a record; the last is sent unsealed.
pub(crate) fn tls_records(bytes: &[u8]) {
    const APPLICATION_DATA: u8 = 23;
    const CONTENT_BYTES_MAX: usize = 1 << 14;
    let Some((&[step, room], rest)) = bytes.split_first_chunk() else { return };
    let mut lines = rest.split(|byte| *byte == b'\n');
    let tail = lines.next_back().unwrap_or_default();
    let records: Vec<_> = lines.filter_map(|line| Some((*line.first()?, &line[1..]))).take(64).collect();
    let data = read_tls_records(&records, tail, usize::from(step) + 1, usize::from(room) * 100);
    assert!(data == read_tls_records(&records, &[], usize::MAX, 20_000), "the sizes or the tail change the data");
    let valid = records.iter().take_while(|(content_type, _)| *content_type == APPLICATION_DATA);
    let sent: Vec<u8> = valid.flat_map(|(_, content)| content.iter().take(CONTENT_BYTES_MAX)).copied().collect();
    assert!(data.starts_with(&sent), "authentic data is lost");
}
