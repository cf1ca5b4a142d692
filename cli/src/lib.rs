//! The operators' commands: Ceph's grammar and JSON fields, rendered for humans or passed on for programs.
//!
//! Data goes to standard output, everything else to standard error. With `--format json` data is JSON, and so is the
//! error. What the process answers:
//!
//! | code | meaning |
//! | --- | --- |
//! | 0 | done |
//! | 1 | failed, or `osd verify` found differences |
//! | 2 | the command line or an argument is wrong |
//! | 3 | the named thing does not exist |
//! | 4 | it exists already, or a condition did not hold |
//! | 5 | denied |
//! | 6 | no space, or over quota |
//! | 7 | timed out; a write may have taken effect |
//! | 8 | stored bytes are damaged |
//!
//! Commands that answer a yes/no question, such as `osd safe-to-destroy`, use Ceph's codes: 0 for yes, 16 for no, 11 if
//! the answer is not known yet, and 2 if the OSD, monitor or key does not exist.
//!
//! Owns: the command line, the text that humans read, transfers between files and objects, the benchmark. Does not
//! know: which monitor commands exist (the monitors' table validates them), how anything travels.

mod affected;
mod arguments;
mod call;
mod cluster_file;
mod config;
mod config_search;
mod connection;
mod console;
mod daemon;
mod dashboard;
mod files;
mod fs;
mod image;
#[doc(hidden)]
pub mod inventory;
mod latency;
mod monitor;
mod object;
mod offline;
mod placement_group;
mod placement_tools;
mod progress;
mod protection_goal;
mod quorum;
mod rows;
mod run;
mod s3_gateway;
mod s3_move;
mod s3_storage;
mod s3_unreferenced;
mod tree;
mod verify;
mod waiting;

use cli_text::figures;

pub use affected::causes::{PgQuery, query as query_pg};
pub use arguments::{Format, command, parse_rate, parse_size};
pub use cli_text::{new_lines as new_log_entries, plain as format_reply, verdict_errno};
pub use config::HostSettings;
#[expect(deprecated, reason = "existing programs import this name from the crate root")]
pub use config_search::load_config_with_warnings;
pub use config_search::{ConfigFallback, find_config, load_config, set_config_fallback};
pub use console::{Console, exit_code, shell_quote, shell_word};
pub use offline::{ArgumentCheck, CommandTree, unknown_command};
pub use placement_tools::PlacementTool;
pub use progress::{Progress, Unit};
pub use quorum::unless_quorum_is_lost;
pub use rows::{COMMANDS_OF_GROUPS, KEY_COMMANDS};
pub use run::{run, run_with_checks, run_with_commands, run_with_host_settings, start_log};
#[doc(hidden)]
pub use {
    arguments::tree,
    connection::{Connection, StopCheck, set_stop_check},
    run::run_line,
    tree::{CommandLine, Declare, Effect, Runner},
};
