//! Commands about crash reports.

use crate::commands::{
    crash,
    table::{ArgumentKind::Integer, CommandSpec, TEXT, change, need, query, read, write},
};

pub(super) const COMMANDS: &[CommandSpec] = &[
    change("crash post", &[], write("crash"), "Store the crash report given with -i", crash::post),
    query("crash ls", &[], read("crash"), "List the crash reports", crash::ls),
    query("crash ls-new", &[], read("crash"), "List the crash reports that are not archived", crash::ls_new),
    query("crash info", &[need("id", TEXT)], read("crash"), "Show a crash report", crash::info),
    query("crash stat", &[], read("crash"), "Show the number of crash reports by age", crash::stat),
    change(
        "crash archive",
        &[need("id", TEXT)],
        write("crash"),
        "Archive a crash report, so that it no longer raises a health warning",
        crash::archive,
    ),
    change("crash archive-all", &[], write("crash"), "Archive all crash reports", crash::archive_all),
    change("crash rm", &[need("id", TEXT)], write("crash"), "Remove a crash report", crash::rm),
    change(
        "crash prune",
        &[need("keep", Integer { min: 0, max: 36_500 })],
        write("crash"),
        "Remove the crash reports that are older than the given number of days",
        crash::prune,
    ),
];
