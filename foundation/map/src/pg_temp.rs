//! Temporary acting sets in which one OSD serves several shards.
//!
//! After a remap, one OSD can hold the only complete copies of two shards of a PG. Readers of releases 1 and 2 refuse a
//! map whose `pg_temp` names an OSD twice. The table therefore has a hole at every position that repeats an OSD, and the
//! extension `pg_temp_repeats.1` fills those holes. Each of its records has 17 bytes, little-endian: the pool (8), the
//! PG's number (4), the position (1) and the OSD (4).
//!
//! Invariant: a record counts only while the table has a hole at its position and names its OSD at an earlier one.

use types::{OsdId, PgId, PoolId};

use crate::{Change, ClusterMap, EXTENSION_VALUE_BYTES_MAX, HOLE};

const REPEATS: &str = "pg_temp_repeats.1";
const RECORD_BYTES: usize = 17;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Repeat {
    pg: PgId,
    position: u8,
    osd: OsdId,
}

impl Repeat {
    fn decode(record: &[u8]) -> Option<Self> {
        let (pool, record) = record.split_first_chunk()?;
        let (seed, record) = record.split_first_chunk()?;
        let (position, osd) = record.split_first()?;
        let pg = PgId { pool: PoolId(u64::from_le_bytes(*pool)), seed: u32::from_le_bytes(*seed) };
        Some(Self { pg, position: *position, osd: OsdId(u32::from_le_bytes(osd.try_into().ok()?)) })
    }

    fn encode(self) -> Vec<u8> {
        let Self { pg, position, osd } = self;
        [&pg.pool.0.to_le_bytes()[..], &pg.seed.to_le_bytes(), &[position], &osd.0.to_le_bytes()].concat()
    }

    fn fits(self, members: &[OsdId]) -> bool {
        let position = usize::from(self.position);
        members.get(position) == Some(&HOLE) && members[..position].contains(&self.osd)
    }
}

impl ClusterMap {
    /// The temporary acting set of a PG, as it was requested. Unlike the entry in [`ClusterMap::pg_temp`], it can name
    /// an OSD more than once.
    pub fn pg_temp_of(&self, pg: PgId) -> Option<Vec<OsdId>> {
        let mut members = self.pg_temp.get(&pg)?.clone();
        if members.contains(&HOLE) {
            for repeat in self.repeats().filter(|repeat| repeat.pg == pg) {
                if repeat.fits(&members) {
                    members[usize::from(repeat.position)] = repeat.osd;
                }
            }
        }
        Some(members)
    }

    /// The changes that make `members` the temporary acting set of a PG, or remove the set if `members` is empty. Once
    /// the extension is full, at 3,855 records, further repeated positions stay holes.
    pub fn pg_temp_changes(&self, pg: PgId, members: &[OsdId]) -> Vec<Change> {
        let mut repeats: Vec<Repeat> = self.valid_repeats().filter(|repeat| repeat.pg != pg).collect();
        let mut distinct = Vec::with_capacity(members.len());
        for (position, osd) in (0..=u8::MAX).zip(members.iter().copied()) {
            let is_repeat = osd != HOLE && distinct.contains(&osd);
            if is_repeat && repeats.len() < EXTENSION_VALUE_BYTES_MAX / RECORD_BYTES {
                repeats.push(Repeat { pg, position, osd });
            }
            distinct.push(if is_repeat { HOLE } else { osd });
        }
        let wanted = (!distinct.is_empty()).then_some(distinct);
        let table = (self.pg_temp.get(&pg) != wanted.as_ref()).then_some(Change::PgTemp(pg, wanted));
        table.into_iter().chain(self.set_repeats(repeats)).collect()
    }

    /// The change that drops the records which no longer count, if there are any.
    pub(crate) fn prune_repeats(&self) -> Option<Change> {
        self.set_repeats(self.valid_repeats().collect())
    }

    fn repeats(&self) -> impl Iterator<Item = Repeat> {
        self.extensions.get(REPEATS).into_iter().flat_map(|bytes| bytes.chunks(RECORD_BYTES)).filter_map(Repeat::decode)
    }

    fn valid_repeats(&self) -> impl Iterator<Item = Repeat> {
        self.repeats().filter(|repeat| self.pg_temp.get(&repeat.pg).is_some_and(|members| repeat.fits(members)))
    }

    fn set_repeats(&self, mut repeats: Vec<Repeat>) -> Option<Change> {
        repeats.sort_unstable();
        let value = (!repeats.is_empty()).then(|| repeats.into_iter().flat_map(Repeat::encode).collect());
        (self.extensions.get(REPEATS) != value.as_ref()).then(|| Change::Extension { name: REPEATS.to_owned(), value })
    }
}
