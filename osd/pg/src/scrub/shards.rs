//! What is wrong with an erasure-coded object, from the digests of its shards. A pure function.
//!
//! A shard is *good* if it passed its checksums and has the expected version. The other shards are rebuilt only if at
//! least k are good and the good ones do not contradict each other. If intact shards disagree, none is trusted: the
//! code can show that parity does not match data, but a majority does not prove which shard is wrong.

use osd_erasure::Layout;
use types::{LogVersion, ObjectId};
use wire::{InconsistencyFlags, InconsistentCopy, InconsistentObject, LogEntry, LogEntryKind, ObjectDigest};

use super::compare::{Copy, Cure, Verdict, compare_removed, describe, differences, intact};
use crate::{PeerId, erasure};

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
    let holds_omap = |peer: PeerId| peer.shard.position().is_some_and(|position| erasure::holds_omap(layout, position));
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

#[cfg(test)]
mod tests {
    use types::{Epoch, ObjectName, OsdId, PoolId, ShardId};

    use super::*;

    /// Compares a 2+2 object after a change to its shards' digests and parity digests.
    fn verdict(change: impl Fn(&mut [Option<ObjectDigest>], &mut [Vec<u8>])) -> Option<Verdict> {
        let object = ObjectId::head(PoolId(1), 7, ObjectName::new("object"));
        let version = LogVersion::new(Epoch(1), 1);
        let digest = |data_crc| {
            // Shard 3 has no omap.
            let (object, omap_crc) = (object.clone(), u32::from(data_crc < 3));
            Some(ObjectDigest { object, version, size: 9, data_crc, xattrs_crc: 5, omap_crc, damage: None })
        };
        let mut digests: Vec<_> = (0..4).map(digest).collect();
        let mut parity: Vec<Vec<u8>> = [1, 2, 3, 3].map(|byte| vec![byte; 16]).into();
        change(&mut digests, &mut parity);
        let peers = (0..4).map(|position| PeerId { osd: OsdId(0), shard: ShardId::at(position) });
        let copies: Vec<Copy<'_>> = peers.zip(digests.iter().map(Option::as_ref)).collect();
        let layout = Layout::new(2, 2, 4096).expect("a valid layout");
        compare(layout, &object, None, &copies, |peer| Some(&parity[peer.shard.position()?][..]))
    }

    fn repaired(verdict: Option<Verdict>) -> Option<Vec<i8>> {
        Some(verdict.expect("an inconsistency").cure?.bad.iter().map(|peer| peer.shard.0).collect())
    }

    #[test]
    fn up_to_m_lost_shards_are_repaired() {
        assert_eq!(verdict(|_, _| {}), None);
        assert_eq!(repaired(verdict(|digests, _| digests[..2].fill(None))), Some(vec![0, 1]));
        assert_eq!(repaired(verdict(|digests, _| digests[1..].fill(None))), None);
    }

    #[test]
    fn intact_shards_that_disagree_are_reported_and_not_repaired() {
        let parity = verdict(|_, parity| parity[3].fill(9));
        assert_eq!(parity.as_ref().map(|verdict| verdict.found.errors), Some(InconsistencyFlags::DATA_DIGEST_MISMATCH));
        assert_eq!(repaired(parity), None);
        let omap = verdict(|digests, _| digests[2].iter_mut().for_each(|digest| digest.omap_crc = 8));
        assert_eq!(repaired(omap), None);
    }
}
