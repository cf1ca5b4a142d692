//! The decoders of the repository's files, for fuzzing. Encryption would keep a fuzzer out, so they get the plaintext.

use crate::{
    Manifest, Tree,
    damage::DamageFile,
    index::{Index, IndexFile},
    keys::{Config, KeyFile},
    lock::LockFile,
    pack::{decode_header, encode_header, header_range},
    repository::from_json,
};
use backup_cipher::Cipher;

/// Runs every decoder on `bytes`, and panics if a decoded value does not survive being encoded again.
pub fn decode(bytes: &[u8]) {
    if let Ok(tree) = Tree::decode(bytes) {
        let names = |tree: Tree| tree.into_nodes().into_iter().map(|node| (node.name, node.mtime)).collect::<Vec<_>>();
        assert_eq!(Tree::decode(&tree.encode()).map(names), Ok(names(tree)));
    }
    if let Ok(blobs) = decode_header(bytes) {
        assert_eq!(encode_header(&blobs), bytes);
    }
    if let Ok(range) = header_range(bytes.len() as u64, bytes) {
        assert!(range.end < bytes.len() as u64);
    }
    let (cipher, mut index) = (Cipher::new(&[7; 64]), Index::default());
    for pack in from_json::<IndexFile>(bytes).unwrap_or_default().packs {
        index.add(&pack);
        for blob in &pack.blobs {
            assert!(index.has(blob.kind, blob.id) == Ok(true) && pack.size() > blob.length.into());
            assert!(blob.open(&cipher, bytes, 0).is_err());
        }
    }
    drop(from_json::<KeyFile>(bytes).and_then(|key| key.parameters()));
    drop(from_json::<Manifest>(bytes).map(|manifest| (manifest.time.milliseconds(), manifest.time.to_string())));
    drop((from_json::<LockFile>(bytes), from_json::<Config>(bytes), from_json::<DamageFile>(bytes)));
}
