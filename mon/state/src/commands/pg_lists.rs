//! Placement groups by pool, OSD and state: Ceph's `pg ls` and its like.

use replies::pg::{Pg, StuckPgs};
use types::{Error, OsdId, Result};
use wire::PgStateFlags;

use super::{Arguments, CommandAnswer, View, answer_json, pg};

/// What a row must be to be shown.
struct Filter<'a> {
    pool: Option<u64>,
    states: Vec<&'a str>,
}

impl<'a> Filter<'a> {
    /// `[POOL] [STATES...]`: the number of a pool, then states that a group must all be in.
    fn of(words: &'a [String]) -> Result<Self> {
        let pool = words.first().and_then(|word| word.parse().ok());
        let states: Vec<&str> = words.iter().skip(usize::from(pool.is_some())).map(String::as_str).collect();
        let is_known = |state: &str| state == "unknown" || PgStateFlags::names().any(|(name, _)| name == state);
        match states.iter().find(|state| !is_known(state)) {
            Some(state) => {
                let names: Vec<&str> = PgStateFlags::names().map(|(name, _)| name).collect();
                Err(Error::invalid(format!("invalid PG state `{state}`: expected one of {}", names.join(", "))))
            }
            None => Ok(Self { pool, states }),
        }
    }

    fn lets_pass(&self, row: &Pg) -> bool {
        let pool = row.pgid.split('.').next().and_then(|pool| pool.parse().ok());
        self.pool.is_none_or(|wanted| pool == Some(wanted)) && self.states.iter().all(|state| row.has_state(state))
    }
}

fn list(view: &View<'_>, is_wanted: impl Fn(&Pg) -> bool) -> CommandAnswer {
    super::pg_dump::list(view, pg::all_rows(view).into_iter().filter(is_wanted).collect())
}

pub(super) fn ls(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let filter = Filter::of(arguments.words("states"))?;
    Ok(list(view, |row| filter.lets_pass(row)))
}

pub(super) fn ls_by_osd(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let (OsdId(osd), filter) = (arguments.osd("osd"), Filter::of(arguments.words("states"))?);
    Ok(list(view, |row| (row.up.contains(&osd) || row.acting.contains(&osd)) && filter.lets_pass(row)))
}

pub(super) fn ls_by_primary(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let (OsdId(osd), filter) = (arguments.osd("osd"), Filter::of(arguments.words("states"))?);
    Ok(list(view, |row| row.acting_primary == i64::from(osd) && filter.lets_pass(row)))
}

/// Ceph: `inactive`, `unclean`, `undersized`, `degraded` or `stale`; `unclean` when nothing is said. Unlike Ceph: those that are
/// so now, for however long.
pub(super) fn dump_stuck(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let wanted = arguments.text_if("stuckops").unwrap_or("unclean");
    let is_stuck = |row: &Pg| match wanted {
        "inactive" => !row.has_state("active"),
        "unclean" => !row.has_state("clean"),
        // Nobody reports on it.
        "stale" => row.has_state("stale") || row.has_state("unknown"),
        state => row.has_state(state),
    };
    let stuck_pg_stats = pg::all_rows(view).into_iter().filter(is_stuck).collect();
    Ok(answer_json(&StuckPgs { pg_ready: view.fresh_digest().is_some(), stuck_pg_stats }))
}
