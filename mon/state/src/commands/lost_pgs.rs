//! Records the loss of PGs, and the operator's acceptance (decision 0630).

use types::{Error, PgId, Release, Result};

use super::{Arguments, CommandAnswer, Draft, View, answer_status};

/// Records the loss of a PG if all daemons know such records.
pub(super) fn record(draft: &mut Draft, pg: PgId) -> Result<()> {
    if !draft.map().daemons_support(Release::SIXTH) {
        return Ok(());
    }
    let change = draft.map().record_lost_pg(pg, draft.time.now_ms());
    draft.change(change)
}

pub(super) fn record_objects(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let pg = arguments.pg("pgid");
    if draft.map().pools.get(&pg.pool).is_none_or(|pool| pg.seed >= pool.pg_num) {
        return Err(Error::not_found(format!("pg {pg} does not exist")));
    }
    if !draft.map().daemons_support(Release::SIXTH) {
        return Err(Error::invalid(format!(
            "cannot record the loss of pg {pg} before the upgrade to release 6 is complete"
        )));
    }
    record(draft, pg)?;
    Ok(answer_status(format!("recorded that pg {pg} has lost objects")))
}

pub(super) fn accept(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let pg = arguments.pg("pgid");
    if draft.map().lost_pgs().all(|lost| lost.pg != pg) {
        return Ok(answer_status(format!("pg {pg} has no unaccepted loss")));
    }
    if !arguments.is_confirmed("yes_i_really_mean_it") {
        return Err(Error::invalid(format!(
            "the parts of files and images that were lost with pg {pg} would read as zeros; save the output of \
             `ika affected`, and add --yes-i-really-mean-it"
        )));
    }
    let change = draft.map().accept_lost_pgs(|lost| lost.pg == pg);
    draft.change(change)?;
    Ok(answer_status(format!("accepted the loss of pg {pg}")))
}
