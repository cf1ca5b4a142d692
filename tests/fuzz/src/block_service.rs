//! What block clients send: NBD connections, and the diff and export streams.

use block_transfer::format::StreamReader;
use nbd::untrusted::{Agreement, Negotiation, Request, Step, TlsState};

/// Everything that a client sends on one connection: its flags, options, and requests once an export is open.
pub(crate) fn nbd_connection(bytes: &[u8]) {
    let Some((flags, mut bytes)) = bytes.split_first_chunk() else { return };
    let Ok(mut negotiation) = Negotiation::new(u32::from_be_bytes(*flags), TlsState::Unavailable) else { return };
    loop {
        let Some((header, rest)) = bytes.split_first_chunk() else { return };
        let Ok((option, length)) = Negotiation::decode_header(header) else { return };
        let Some((data, rest)) = rest.split_at_checked(length) else { return };
        bytes = rest;
        match negotiation.handle(option, data) {
            Ok(Step::Open(_)) => break,
            Ok(Step::StartTls(_)) => panic!("TLS starts without a certificate"),
            Ok(Step::Reply(_) | Step::List) => {}
            Ok(Step::Abort(_)) | Err(_) => return,
        }
    }
    let agreement =
        Agreement { size: 1 << 20, is_read_only: false, has_structured_replies: true, has_block_status: true };
    while let Some((header, rest)) = bytes.split_first_chunk() {
        let Ok(request) = Request::decode(header) else { return };
        let is_valid = request.command(&agreement).is_ok();
        assert!(!is_valid || u64::from(request.payload_bytes()) <= agreement.size, "a write past the end is valid");
        let Some(rest) = rest.get(request.payload_bytes() as usize..) else { return };
        bytes = rest;
    }
}

/// An export file, or diffs one after the other.
pub(crate) fn image_stream(bytes: &[u8]) {
    let mut reader = StreamReader::new(bytes);
    futures::executor::block_on(async {
        if bytes.starts_with(b"rbd image") && reader.export_header().await.is_err() {
            return;
        }
        while let Ok(header) = reader.diff_header().await {
            loop {
                match reader.change().await {
                    Ok(Some(change)) => assert!(header.size.is_none_or(|size| change.range().end <= size)),
                    Ok(None) => break,
                    Err(_) => return,
                }
            }
        }
    });
}
