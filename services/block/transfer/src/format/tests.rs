//! Golden bytes of the stream formats, and the refusal of damaged streams.

use client::Result;
use futures::executor::block_on;

use super::*;
use crate::Change;

const DIFF_V1: &[u8] = b"rbd diff v1\n\
    f\x01\0\0\0a\
    t\x01\0\0\0b\
    s\0\x10\0\0\0\0\0\0\
    w\x08\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0hi\
    z\x10\0\0\0\0\0\0\0\x20\0\0\0\0\0\0\0\
    e";

const EXPORT: &[u8] = b"rbd image v2\n\
    O\x08\0\0\0\0\0\0\0\x16\0\0\0\0\0\0\0\
    T\x08\0\0\0\0\0\0\0\x3d\0\0\0\0\0\0\0\
    U\x08\0\0\0\0\0\0\0\0\0\x40\0\0\0\0\0\
    C\x08\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\
    M\x0a\0\0\0\0\0\0\0\x01\0\0\0k\x01\0\0\0v\
    Erbd image diffs v2\n\x01\0\0\0\0\0\0\0\
    rbd diff v2\n\
    f\x05\0\0\0\0\0\0\0\x01\0\0\0a\
    t\x05\0\0\0\0\0\0\0\x01\0\0\0b\
    p\x01\0\0\0\0\0\0\0\0\
    s\x08\0\0\0\0\0\0\0\0\x10\0\0\0\0\0\0\
    w\x12\0\0\0\0\0\0\0\x08\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0hi\
    z\x10\0\0\0\0\0\0\0\x10\0\0\0\0\0\0\0\x20\0\0\0\0\0\0\0\
    e";

type Content = (Option<ExportHeader>, DiffHeader, Vec<Change>);

fn sample(version: Version) -> Content {
    let metadata = [("k".to_owned(), "v".to_owned())].into();
    let export = (version == Version::V2).then_some(ExportHeader { object_size: Some(4 << 20), metadata, diffs: 1 });
    let (from_snapshot, to_snapshot) = (Some("a".to_owned()), Some("b".to_owned()));
    let header = DiffHeader { from_snapshot, to_snapshot, is_protected: false, size: Some(4096) };
    (export, header, vec![Change::Write { offset: 8, data: "hi".into() }, Change::Zero(16..48)])
}

fn write((export, header, changes): &Content, version: Version) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = StreamWriter::new(&mut bytes, version);
    block_on(async {
        if let Some(export) = export {
            writer.export_header(export, 0b11_1101).await.unwrap();
        }
        writer.diff_header(header).await.unwrap();
        for change in changes {
            writer.change(change).await.unwrap();
        }
        writer.diff_end().await.unwrap();
    });
    bytes
}

fn read(bytes: &[u8], version: Version) -> Result<Content> {
    let mut reader = StreamReader::new(bytes);
    block_on(async {
        let export = if version == Version::V2 { Some(reader.export_header().await?) } else { None };
        let (header, mut changes) = (reader.diff_header().await?, Vec::new());
        while let Some(change) = reader.change().await? {
            changes.push(change);
        }
        reader.expect_end().await.map(|()| (export, header, changes))
    })
}

fn replaced(bytes: &[u8], from: &[u8], to: &[u8]) -> Vec<u8> {
    let at = bytes.windows(from.len()).position(|window| window == from).unwrap();
    [&bytes[..at], to, &bytes[at + from.len()..]].concat()
}

#[test]
fn streams_have_the_documented_bytes_and_every_truncation_is_refused() {
    for (version, golden) in [(Version::V1, DIFF_V1), (Version::V2, EXPORT)] {
        assert_eq!(write(&sample(version), version), golden);
        assert_eq!(read(golden, version), Ok(sample(version)));
        for length in 0..golden.len() {
            let message = read(&golden[..length], version).unwrap_err().message;
            assert_eq!(message, format!("invalid stream at byte {length}: the stream is truncated"));
        }
    }
}

#[test]
fn version_2_skips_unknown_records_and_accepts_a_misdeclared_protection_record() {
    for stream in [replaced(EXPORT, b"p\x01", b"p\x08"), replaced(EXPORT, b"hi", b"hi?\x02\0\0\0\0\0\0\0xy")] {
        assert_eq!(read(&stream, Version::V2), Ok(sample(Version::V2)));
    }
}

#[test]
fn malformed_streams_name_their_defect() {
    let cases = [
        (Version::V1, replaced(DIFF_V1, b"diff v1", b"diff v3"), "banner"),
        (Version::V1, replaced(DIFF_V1, b"s\0\x10", b"s\x20\0"), "32 bytes at offset 16 are past the end"),
        (Version::V1, replaced(DIFF_V1, b"hi", b"hi?"), "unknown record `?`"),
        (Version::V1, replaced(DIFF_V1, b"hi", b"hif\x01\0\0\0a"), "follows a data record"),
        (Version::V1, replaced(DIFF_V1, b"f\x01\0", b"f\x01\x10"), "the limit is 4096"),
        (Version::V1, [DIFF_V1, DIFF_V1].concat(), "data follows the end record"),
        (Version::V2, replaced(EXPORT, b"w\x12", b"w\x13"), "declares 19 bytes and has 18"),
        (Version::V2, replaced(EXPORT, b"\x16", b"\x40"), "the order is 64"),
    ];
    for (version, stream, defect) in cases {
        let message = read(&stream, version).unwrap_err().message;
        assert!(message.contains(defect), "{message}");
    }
}
