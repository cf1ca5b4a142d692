//! Decides whether the salvaged copy of a stopped OSD's database may replace it, and names what is lost (decision 0610).

use osd_state::{PG_KEY_PREFIX, StoredOsd, map_key_range};
use store::{Salvage, StoreOptions};
use types::{Cursor, Error, ObjectId, PgRange, Result};

use crate::StorePaths;

/// Losses that a refusal lists. An accepted salvage lists all.
const LISTED_MAX: usize = 20;

/// Whether a repair may give up objects and omap entries, which clients then cannot tell from deleted ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Losses {
    /// The repair fails and names them.
    Refused,
    /// The repair proceeds and names them.
    Accepted,
}

/// Repairs the files of a stopped OSD's database, or else salvages it. Returns a line for each repair and each loss.
pub fn repair_database(paths: &StorePaths, options: &StoreOptions, losses: Losses) -> Result<Vec<String>> {
    let mut repairs = Vec::new();
    let Some(salvage) = Salvage::begin(&paths.device, &paths.db, options, &mut repairs)? else { return Ok(repairs) };
    let lost = list_losses(&salvage)?;
    if losses == Losses::Refused && !lost.is_empty() {
        let (listed, rest) = lost.split_at(lost.len().min(LISTED_MAX));
        let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
        return Err(Error::damaged(format!(
            "the database has lost {}{more}. If other OSDs have this data, replace this OSD. Otherwise repeat the \
             command with --accept-loss",
            listed.join(", ")
        )));
    }
    repairs.extend(lost.iter().map(|loss| format!("gave up {loss}")));
    repairs.extend(salvage.finish()?);
    Ok(repairs)
}

fn list_losses(salvage: &Salvage) -> Result<Vec<String>> {
    let maps = StoredOsd::new(salvage.list_config(map_key_range())?, Vec::new())?.maps()?;
    let mut lost = Vec::new();
    for (key, _) in salvage.list_config(PG_KEY_PREFIX)? {
        let pg = StoredOsd::pg_of_key(&key)?;
        // With a part of its info, log or missing set, a replica could pass for complete, or for empty.
        if salvage.may_lack(&ObjectId::pg_meta(pg.stored()))? {
            return Err(Error::damaged(format!(
                "the database has lost the state of PG {pg}, and cannot be salvaged; replace this OSD"
            )));
        }
        let Some(pool) = maps.as_ref().and_then(|(_, map)| map.pools.get(&pg.pg.pool)) else { continue };
        // The source of an unfinished merge lies beyond `pg_num`.
        let range = PgRange::of(pg.stored(), pool.pg_num.max(pg.pg.seed + 1));
        if salvage.may_lack_objects(&range.begin(), &range.end()) {
            lost.push(format!("unknown objects of PG {pg}"));
        }
    }
    if lost.is_empty() && salvage.may_lack_objects(&Cursor::Start, &Cursor::End) {
        lost.push("unknown objects outside the current PGs".to_owned());
    }
    lost.extend(salvage.incomplete_omaps().iter().map(|object| format!("omap entries of object {object}")));
    // The salvage frees the blocks that only these files refer to, although the files may become readable again.
    lost.extend(salvage.unreadable_files().iter().map(|name| format!("entries of the unreadable file {name}")));
    Ok(lost)
}
