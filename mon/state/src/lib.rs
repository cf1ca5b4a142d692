//! The monitors' logic: requests and reports in, entries of a replicated log out; the same on every monitor.
//!
//! Owns: what every monitor holds ([`State`]), what an entry does to it ([`Entry`]), how the leader plans entries
//! ([`Leader`]), all commands, health. Does not know: the consensus library, sockets, clocks, disks; the shell `mon`
//! and the simulator drive it.
//!
//! A request's way: [`Leader::handle`] queues or answers it -> [`Action::Propose`] -> agreed on -> [`State::apply`] on
//! every monitor -> [`Event::Applied`] -> [`Action::Answer`].
//!
//! Invariants
//! 1. Only results are replicated, never commands (docs/internals/invariants.md#replicated-results): equal entries on
//!    equal states make equal bytes.
//! 2. A command takes effect at most once (docs/internals/invariants.md#at-most-once-commands).
//! 3. Reports live in the leader's memory alone (docs/internals/invariants.md#volatile-reports).

mod commands;
mod health;
mod leader;
mod model;
mod planning;
mod reports;

pub use commands::{
    ArgumentDescription, ArgumentForm, CommandDescription, MONITORS_MAX, awaited_sequence, check_arguments,
    command_descriptions, manager_request, needs_census,
};
#[doc(hidden)]
pub use commands::{OVERRIDES, commands_with_effects};
pub use leader::{
    Action, Checks, Event, Leader, QUEUE_MAX, REQUEST_BYTES_PER_ENTRY_MAX, REQUESTS_PER_ENTRY_MAX, RecordWatch, Sender,
    Token,
};
pub use model::answers::{ANSWER_BYTES_MAX, ANSWERS_PER_ASKER_MAX, ASKERS_MAX};
pub use model::backup::{EPOCHS_AHEAD, MapGap, Rebuild, rebuild};
pub use model::clock::Vitals;
pub use model::credentials::Secrets;
pub use model::entry::{Entry, LogLevel, LogLine, MapStep, decode_entry, encode_entry};
pub use model::roster::{Founding, Learner, Members, MembershipStep, Roster};
pub use model::state::{
    Applied, INCREMENTS_BYTES_MAX, INCREMENTS_KEPT_MAX, INCREMENTS_KEPT_MIN, KEYS_MAX, Outcome, State,
};
pub use planning::memory::Quorum;
pub use reports::releases::{Census, MonitorReport};

#[cfg(test)]
mod tests;
