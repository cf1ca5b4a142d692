//! Executes a changing command, with `--dry-run` and the availability guard if the command can change placement.

use types::{EntityKind, EntityName, Error, Result};

use super::{
    Arguments, CommandAnswer, Draft, Handler, View, dry_run,
    table::{CONFIRM, CommandSpec, DRY_RUN, DryRun},
};
use crate::{
    model::availability,
    planning::{pins, shared_devices},
};

/// The result of a changing command.
pub(crate) enum Executed {
    /// The draft holds the command's changes.
    Applied(CommandAnswer),
    /// `--dry-run`: the draft is unchanged.
    DryRun(CommandAnswer),
}

/// Adds the command's changes to the draft. After an error, the caller must roll the draft back.
pub(crate) fn execute(
    spec: &CommandSpec,
    view: &View<'_>,
    draft: &mut Draft,
    arguments: &Arguments,
) -> Result<Executed> {
    let Handler::Change(change) = spec.handler else {
        return Err(Error::internal(format!("`{}` is read-only and cannot be executed as a change", spec.prefix)));
    };
    let change = |view: &View<'_>, draft: &mut Draft, arguments: &Arguments| {
        let checkpoint = draft.checkpoint();
        let answer = change(view, draft, arguments)?;
        shared_devices::check_changes(view, draft, &checkpoint).map(|()| answer)
    };
    let is_dry_run = arguments.is_confirmed(DRY_RUN.name);
    if spec.dry_run == DryRun::Reported && is_dry_run {
        let checkpoint = draft.checkpoint();
        let report = change(view, draft, arguments)?;
        draft.roll_back(checkpoint);
        return Ok(Executed::DryRun(report));
    }
    if matches!(spec.dry_run, DryRun::No | DryRun::Reported) || (arguments.is_confirmed(CONFIRM.name) && !is_dry_run) {
        return change(view, draft, arguments).map(Executed::Applied);
    }
    let (checkpoint, before) = (draft.checkpoint(), draft.map().clone());
    let answer = change(view, draft, arguments)?;
    pins::plan_broken_upmaps(draft, &before)?;
    let changes = draft.changes_since(&checkpoint);
    let outages = availability::outages(&before, draft.map(), changes, view.settings.pool_default_size())?;
    if is_dry_run {
        let explanation = (spec.dry_run == DryRun::Explained).then_some(answer.status.as_str());
        let report = dry_run::answer(view, &before, draft, &outages, explanation)?;
        draft.roll_back(checkpoint);
        return Ok(Executed::DryRun(report));
    }
    if outages.is_empty() {
        return Ok(Executed::Applied(answer));
    }
    Err(Error::invalid(format!(
        "this change would block client I/O: {}; add --yes-i-really-mean-it to make it anyway",
        availability::describe(&outages)
    )))
}

/// Whether daemons send this command so often that logging it would push the audit entries out of the cluster log.
pub(crate) fn is_routine(spec: &CommandSpec, sender: &EntityName, arguments: &Arguments) -> bool {
    match spec.prefix {
        "config-key set" => !records::kind_of(arguments.text("key")).is_audited,
        // The entry itself names the user of the dashboard.
        "log" => sender.kind == EntityKind::Mgr,
        // The balancer logs one summary for each round.
        "osd pg-upmap-items" | "osd rm-pg-upmap-items" | "osd pg-upmap-primary" => sender.kind == EntityKind::Mgr,
        _ => false,
    }
}
