//! Placement groups by pool, OSD and state: Ceph's `pg ls` and its like.

use serde_json::{Value, json};
use types::{Error, OsdId, Result};
use wire::{CommandAnswer, PgStateFlags};

use super::{
    Arguments, pg,
    view::{View, answer_json},
};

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

    fn lets_pass(&self, row: &Value) -> bool {
        let is_in = |state: &&str| has_state(row, state);
        let pool = row["pgid"].as_str().and_then(|pgid| pgid.split('.').next()?.parse().ok());
        self.pool.is_none_or(|wanted| pool == Some(wanted)) && self.states.iter().all(is_in)
    }
}

fn has_state(row: &Value, state: &str) -> bool {
    row["state"].as_str().is_some_and(|all| all.split('+').any(|one| one == state))
}

fn shown(view: &View<'_>, name: &str, is_wanted: impl Fn(&Value) -> bool) -> CommandAnswer {
    let mut rows = pg::all_rows(view);
    rows.retain(|row| is_wanted(row));
    answer_json(&json!({ "pg_ready": view.fresh_digest().is_some(), name: rows }))
}

pub(super) fn ls(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let filter = Filter::of(arguments.words("states"))?;
    Ok(shown(view, "pg_stats", |row| filter.lets_pass(row)))
}

pub(super) fn ls_by_osd(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let (osd, filter) = (arguments.osd("osd"), Filter::of(arguments.words("states"))?);
    let holds = |set: &Value| set.as_array().is_some_and(|set| set.contains(&json!(osd)));
    Ok(shown(view, "pg_stats", |row| (holds(&row["up"]) || holds(&row["acting"])) && filter.lets_pass(row)))
}

pub(super) fn ls_by_primary(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let (OsdId(osd), filter) = (arguments.osd("osd"), Filter::of(arguments.words("states"))?);
    Ok(shown(view, "pg_stats", |row| row["acting_primary"] == osd && filter.lets_pass(row)))
}

/// Ceph: `inactive`, `unclean`, `undersized`, `degraded` or `stale`; `unclean` when nothing is said. Unlike Ceph: those that are
/// so now, for however long.
pub(super) fn dump_stuck(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let wanted = arguments.text_if("stuckops").unwrap_or("unclean");
    let is_stuck = |row: &Value| match wanted {
        "inactive" => !has_state(row, "active"),
        "unclean" => !has_state(row, "clean"),
        // Nobody reports on it.
        "stale" => has_state(row, "stale") || has_state(row, "unknown"),
        state => has_state(row, state),
    };
    Ok(shown(view, "stuck_pg_stats", is_stuck))
}
