//! What is wrong with an erasure-coded object, from the digests of its shards. A pure function.
//!
//! A shard is *good* if it passed its checksums and has the expected version. The other shards are rebuilt only if at
//! least k are good and the good ones do not contradict each other. If intact shards disagree, none is trusted: the
//! code can show that parity does not match data, but a majority does not prove which shard is wrong.

use osd_erasure::Layout;
use types::{LogVersion, ObjectId};
use wire::{InconsistencyFlags, InconsistentCopy, InconsistentObject, LogEntry, LogEntryKind, ObjectDigest};

use super::compare::{Copy, Cure, Verdict, compare_removed, describe, differences, intact};
use crate::{PeerId, backend::Backend};

fn decode_parity_digest(bytes: &[u8]) -> Option<[u32; 4]> {
    let words: Vec<u32> = bytes.as_chunks().0.iter().map(|word| u32::from_le_bytes(*word)).collect();
    words.try_into().ok()
}

/// Compares the shards of one object. `None` if all are intact and agree.
pub fn compare<'d>(
    layout: Layout,
    object: &ObjectId,
    newest: Option<&LogEntry>,
    copies: &[Copy<'_>],
    parity: impl Fn(PeerId) -> Option<&'d [u8]>,
) -> Option<Verdict> {
    if let Some(entry) = newest.filter(|entry| entry.kind == LogEntryKind::Delete) {
        return compare_removed(object, entry.version, copies);
    }
    let holds_omap = |peer: PeerId| Backend::Erasure(layout).holds_omap(peer.shard);
    let readable = || copies.iter().filter_map(|(peer, digest)| Some((*peer, intact(*digest)?)));
    let expected = newest.map(|entry| entry.version).or_else(|| readable().map(|(_, digest)| digest.version).max());
    let good: Vec<(PeerId, &ObjectDigest)> =
        readable().filter(|(_, digest)| Some(digest.version) == expected).collect();
    let holder = good.iter().find(|(peer, _)| holds_omap(*peer));
    let reference = holder.or(good.first()).map(|(_, digest)| *digest);

    let digest_at = |position| {
        let (peer, _) = good.iter().find(|(peer, _)| peer.shard.position() == Some(position))?;
        decode_parity_digest(parity(*peer)?)
    };
    let digests: Vec<_> = (0..layout.shards()).map(digest_at).collect();
    let mismatched = layout.mismatched_parity(&digests).unwrap_or_default();

    let (mut errors, mut listed, mut bad, mut agree) = (InconsistencyFlags::default(), Vec::new(), Vec::new(), true);
    for (peer, digest) in copies {
        // Shards have different data by design, and only some of them have the omap.
        let reference = reference.zip(*digest).map(|(reference, own)| ObjectDigest {
            data_crc: own.data_crc,
            omap_crc: if holds_omap(*peer) { reference.omap_crc } else { own.omap_crc },
            ..reference.clone()
        });
        let mut differs = differences(*digest, reference.as_ref());
        if peer.shard.position().is_some_and(|position| mismatched.contains(position)) {
            differs = differs.with(InconsistencyFlags::DATA_DIGEST_MISMATCH);
        }
        if good.iter().any(|(good, _)| good == peer) {
            agree &= differs.is_empty();
        } else {
            bad.push(*peer);
        }
        errors = errors.with(differs);
        let wrong = describe(*digest, reference.as_ref()).with(differs);
        listed.push(InconsistentCopy { osd: peer.osd, errors: wrong, digest: digest.cloned() });
    }
    if agree && bad.is_empty() {
        return None;
    }
    let proven = holder.filter(|_| agree && good.len() >= layout.data_shards()).map(|(peer, _)| peer.osd);
    let version = expected.unwrap_or(LogVersion::ZERO);
    let found = InconsistentObject { object: object.clone(), version, errors, proven, copies: listed };
    Some(Verdict { found, cure: proven.map(|_| Cure { bad, version, deleted: false }) })
}
