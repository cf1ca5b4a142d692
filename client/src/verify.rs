//! Comparing replicas: the same objects, by digest, on every member of each placement group.
//!
//! The question goes past the data path, to each member's own store, so it finds what reads through primaries
//! cannot. Shards of an erasure-coded PG differ in their data, so their parity digests are compared instead.
//! Members that are written meanwhile differ for a moment; such a group is asked again.

use std::{collections::BTreeMap, fmt, time::Duration};

use types::{Cursor, Error, ErrorKind, LogVersion, ObjectId, OsdId, PgId, Result, ShardId, limits};
use wire::{ObjectDigest, VerifyRequest};

use crate::{Cluster, driver::closed};

/// How often a group whose members differ, or that changes its members, is asked again before that is the verdict.
const ROUNDS_MAX: usize = 5;
/// Between rounds, so that writes under way reach all members.
const ROUND_PAUSE: Duration = Duration::from_millis(300);

/// A difference between the replicas of a placement group (PG).
///
/// ```
/// # testing::run(async |pool| {
/// # let pg = client::PgId { pool: pool.id(), seed: 0 };
/// for difference in pool.cluster().verify_pg(pg).await?.differences {
///     eprintln!("{difference}");
/// }
/// # Ok(())
/// # });
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// The object's name in the store, or `None` if the difference concerns the whole PG.
    pub object: Option<String>,
    /// A description of the state on each acting OSD.
    pub members: Vec<(OsdId, String)>,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:", self.object.as_deref().unwrap_or("the placement group"))?;
        for (index, (osd, what)) in self.members.iter().enumerate() {
            write!(f, "{} osd.{osd} {what}", if index == 0 { "" } else { ";" })?;
        }
        Ok(())
    }
}

/// The result of comparing the replicas of a placement group.
///
/// ```
/// # testing::run(async |pool| {
/// pool.object("greeting").write_full("hello").await?;
/// let pg = client::PgId { pool: pool.id(), seed: 0 };
/// let verdict = pool.cluster().verify_pg(pg).await?;
/// assert!(verdict.differences.is_empty(), "all replicas are equal");
/// # Ok(())
/// # });
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PgVerdict {
    /// The PG that was checked.
    pub pg: PgId,
    /// The acting OSDs that were compared.
    pub members: Vec<OsdId>,
    /// The number of objects on the first acting OSD.
    pub objects: u64,
    /// The total size of these objects, in bytes.
    pub bytes: u64,
    /// The differences found; empty if all replicas are equal.
    pub differences: Vec<Difference>,
}

/// One member's whole answer.
struct Copy {
    shard: ShardId,
    holds_omap: bool,
    /// By object, in erasure-coded pools. The XOR of the digests of all shards is zero if the parity is right.
    parity_digests: BTreeMap<ObjectId, Vec<u8>>,
    present: bool,
    last_update: LogVersion,
    objects: BTreeMap<ObjectId, ObjectDigest>,
}

impl Copy {
    fn absent(shard: ShardId, holds_omap: bool) -> Self {
        let (objects, parity_digests) = (BTreeMap::new(), BTreeMap::new());
        Self { shard, holds_omap, parity_digests, present: false, last_update: LogVersion::ZERO, objects }
    }

    /// Whether this copy of an object agrees with the first member's in all that both must have.
    fn agrees(&self, own: &ObjectDigest, first: &ObjectDigest) -> bool {
        (own.version, own.size, own.xattrs_crc) == (first.version, first.size, first.xattrs_crc)
            && (self.shard != ShardId::WHOLE || own.data_crc == first.data_crc)
            && (!self.holds_omap || own.omap_crc == first.omap_crc)
    }
}

impl Cluster {
    /// Compares the PG's objects, by digest, on every OSD of its acting set.
    pub async fn verify_pg(&self, pg: PgId) -> Result<PgVerdict> {
        let mut verdict = Err(Error::retry(format!("placement group {pg} has no acting OSDs")));
        for round in 0..ROUNDS_MAX {
            if round > 0 {
                platform::pause(ROUND_PAUSE).await;
            }
            verdict = self.verify_pg_once(pg).await;
            match &verdict {
                Ok(verdict) if verdict.differences.is_empty() => break,
                Err(error) if error.kind != ErrorKind::Retry => break,
                _ => {}
            }
        }
        verdict
    }

    async fn verify_pg_once(&self, pg: PgId) -> Result<PgVerdict> {
        let map = self.map();
        let pool = map.map().pools.get(&pg.pool).filter(|pool| pg.seed < pool.pg_num);
        let pool = pool.ok_or_else(|| Error::not_found(format!("placement group {pg} does not exist")))?;
        let placement = map.place(pg);
        let members: Vec<OsdId> = placement.acting_osds().collect();
        if members.is_empty() {
            return Err(Error::retry(format!("placement group {pg} has no acting OSDs that are up")));
        }
        let asked = placement.acting.iter().enumerate().filter_map(|(position, osd)| {
            let shard = if pool.erasure().is_some() { ShardId::at(position) } else { ShardId::WHOLE };
            Some(self.copy_of((*osd)?, pg, Copy::absent(shard, pool.holds_omap(position))))
        });
        let copies = futures::future::try_join_all(asked).await?;
        let mut differences = compare(&members, &copies);
        if pool.erasure().is_some() && members.len() == pool.size as usize && differences.is_empty() {
            differences = compare_parity(&members, &copies);
        }
        if members.len() < usize::try_from(pool.size).unwrap_or(usize::MAX) {
            let missing = format!("is one of {} acting OSDs, but the pool's size is {}", members.len(), pool.size);
            differences.push(Difference { object: None, members: vec![(members[0], missing)] });
        }
        let first = &copies[0].objects;
        let bytes = first.values().map(|digest| digest.size).sum();
        Ok(PgVerdict { pg, members, objects: first.len() as u64, bytes, differences })
    }

    async fn copy_of(&self, osd: OsdId, pg: PgId, mut copy: Copy) -> Result<Copy> {
        let mut begin = Some(Cursor::Start);
        while let Some(cursor) = begin {
            let objects_max = u32::try_from(limits::SCAN_PAGE_OBJECTS).unwrap_or(u32::MAX);
            let request = VerifyRequest {
                sequence: 0,
                epoch: self.map().epoch(),
                pg,
                begin: cursor,
                objects_max,
                shard: copy.shard,
            };
            let page = self.submitter().driver.verify(osd, request).await;
            let page = page.map_err(|_| closed())??;
            copy.present = page.present;
            copy.last_update = page.last_update;
            copy.parity_digests
                .extend(page.objects.iter().map(|digest| digest.object.clone()).zip(page.parity_digests));
            copy.objects.extend(page.objects.into_iter().map(|digest| (digest.object.clone(), digest)));
            begin = page.next;
        }
        Ok(copy)
    }
}

fn compare(members: &[OsdId], copies: &[Copy]) -> Vec<Difference> {
    let mut differences = Vec::new();
    let whole = |copy: &Copy| match copy.present {
        true => format!("at version {}", copy.last_update),
        false => "has no replica".to_owned(),
    };
    let same = |copy: &Copy| (copy.present, copy.last_update) == (copies[0].present, copies[0].last_update);
    if !copies[0].present || !copies.iter().all(same) {
        let members = members.iter().zip(copies).map(|(osd, copy)| (*osd, whole(copy))).collect();
        differences.push(Difference { object: None, members });
    }
    let mut objects: Vec<&ObjectId> = copies.iter().flat_map(|copy| copy.objects.keys()).collect();
    objects.sort();
    objects.dedup();
    for object in objects {
        let digests: Vec<Option<&ObjectDigest>> = copies.iter().map(|copy| copy.objects.get(object)).collect();
        let is_right = |(copy, digest): (&Copy, &Option<&ObjectDigest>)| {
            digest.zip(digests[0]).is_some_and(|(own, first)| own.damage.is_none() && copy.agrees(own, first))
        };
        if copies.iter().zip(&digests).all(is_right) {
            continue;
        }
        let members = members.iter().zip(digests).map(|(osd, digest)| (*osd, show(digest))).collect();
        differences.push(Difference { object: Some(object.to_string()), members });
    }
    differences
}

/// The objects whose parity does not match their data. `copies` are all shards of a PG, and have the same objects.
fn compare_parity(members: &[OsdId], copies: &[Copy]) -> Vec<Difference> {
    let difference = |object: &ObjectId| {
        let digests: Vec<&[u8]> =
            copies.iter().map(|copy| copy.parity_digests.get(object).map_or(&[][..], Vec::as_slice)).collect();
        let is_complete = digests.iter().all(|digest| !digest.is_empty() && digest.len() == digests[0].len());
        let cancels = |at: usize| digests.iter().fold(0, |sum, digest| sum ^ digest[at]) == 0;
        if is_complete && (0..digests[0].len()).all(cancels) {
            return None;
        }
        let show = |(osd, digest): (&OsdId, &[u8])| (*osd, format!("has parity digest [{}]", hex::encode(digest)));
        Some(Difference { object: Some(object.to_string()), members: members.iter().zip(digests).map(show).collect() })
    };
    copies[0].objects.keys().filter_map(difference).collect()
}

fn show(digest: Option<&ObjectDigest>) -> String {
    match digest {
        None => "is missing the object".to_owned(),
        Some(ObjectDigest { damage: Some(damage), .. }) => format!("cannot read the object: {damage}"),
        Some(digest) => format!(
            "version {} size {} data {:08x} xattrs {:08x} omap {:08x}",
            digest.version, digest.size, digest.data_crc, digest.xattrs_crc, digest.omap_crc
        ),
    }
}

#[cfg(test)]
mod tests {
    use types::{ObjectName, PoolId};

    use super::*;

    fn copy(objects: &[(&str, u32)]) -> Copy {
        let digest = |(name, data_crc): &(&str, u32)| {
            let object = ObjectId::head(PoolId(1), 7, ObjectName::new(name));
            let digest = ObjectDigest {
                object: object.clone(),
                version: LogVersion::ZERO,
                size: 3,
                data_crc: *data_crc,
                xattrs_crc: 0,
                omap_crc: 0,
                damage: None,
            };
            (object, digest)
        };
        Copy { present: true, objects: objects.iter().map(digest).collect(), ..Copy::absent(ShardId::WHOLE, true) }
    }

    #[test]
    fn shards_may_differ_in_data_and_omap_but_their_parity_digests_must_cancel() {
        let members = [OsdId(0), OsdId(1), OsdId(2)];
        let shards = |digests: [&[u8]; 3]| {
            [0, 1, 2].map(|position: u8| {
                let mut shard = copy(&[("a", position.into())]);
                (shard.shard, shard.holds_omap) = (ShardId::at(position.into()), position < 2);
                for (object, digest) in &mut shard.objects {
                    digest.omap_crc = shard.holds_omap.into();
                    shard.parity_digests.insert(object.clone(), digests[usize::from(position)].to_vec());
                }
                shard
            })
        };
        let mut good = shards([&[1, 4], &[2, 4], &[3, 0]]);
        assert_eq!((compare(&members, &good), compare_parity(&members, &good)), (vec![], vec![]));
        assert_eq!(compare_parity(&members, &shards([&[1, 4], &[2, 4], &[3, 1]])).len(), 1);
        assert_eq!(compare_parity(&members, &shards([&[], &[], &[]])).len(), 1, "no digest proves nothing");
        good[1].objects.values_mut().for_each(|digest| digest.omap_crc = 9);
        assert_eq!(compare(&members, &good).len(), 1);
    }

    #[test]
    fn equal_copies_have_no_differences_and_every_other_kind_is_named() {
        let members = [OsdId(0), OsdId(2)];
        assert_eq!(compare(&members, &[copy(&[("a", 1), ("b", 2)]), copy(&[("a", 1), ("b", 2)])]), []);
        let found = compare(&members, &[copy(&[("a", 1), ("b", 2)]), copy(&[("a", 9), ("c", 3)])]);
        let found: Vec<String> = found.iter().map(Difference::to_string).collect();
        assert_eq!(found.len(), 3);
        assert!(found[0].contains(":a: osd.0 version 0'0 size 3 data 00000001"), "{}", found[0]);
        assert!(found[1].ends_with("osd.2 is missing the object"), "{}", found[1]);
        assert!(found[2].contains("osd.0 is missing the object"), "{}", found[2]);

        let mut damaged = copy(&[("a", 1)]);
        damaged.objects.values_mut().for_each(|digest| digest.damage = Some("bad block".into()));
        let equally_bad = compare(&members, &[damaged, copy(&[("a", 1)])]);
        assert!(equally_bad[0].to_string().contains("cannot read the object: bad block"));
        let absent = Copy { present: false, ..copy(&[]) };
        assert!(compare(&members, &[copy(&[]), absent])[0].to_string().contains("osd.2 has no replica"));
    }
}
