//! Chooses the text for the reply of a monitor command. Commands without a text of their own get a general form.

use replies::{
    auth::{JoinToken, Key},
    cluster::Fsid,
    fs::MdsStat,
    osd::NewOsd,
    pg::{PgDump, PgList, StuckPgs},
};
use serde::de::DeserializeOwned;
use serde_json::Value;
use types::{Error, Result};

use crate::{
    auth, config, crash, daemon, fs, health, log, osd, osd_lists, pg, planning, pool, progress, status,
    verdict::Question, why,
};

/// The errno value with which Ceph says no to a yes-or-no command such as `osd ok-to-stop`, given the command's JSON
/// output. Zero for a yes, and for all other commands.
pub fn verdict_errno(words: &[&str], output: &[u8]) -> u8 {
    Question::of(words).map_or(0, |question| question.exit_code(output))
}

/// Formats the JSON output of the command `words` as plain text. Output of an unexpected shape is shown as JSON.
pub fn plain(words: &[&str], status: &str, value: &Value) -> String {
    // librados calls this. Programs for Ceph read the lines of these dumps, which `ika` prints in its own form.
    let text = match words {
        ["osd", "dump"] => osd_lists::dump(value),
        ["pg", "dump"] | ["pg", "dump", "all"] => Ok(pg::ceph_dump(&value["pg_map"])),
        ["pg", "dump", "pgs"] => Ok(pg::ceph_dump(value)),
        _ => text(words, status, value),
    };
    text.unwrap_or_else(|_| general(value))
}

/// Reads a reply as the type that its command has.
pub fn parse<T: DeserializeOwned>(reply: &Value) -> Result<T> {
    T::deserialize(reply)
        .map_err(|error| Error::internal(format!("cannot parse the reply: {error}; --format json shows it")))
}

/// Formats the JSON output of the command `words` as plain text, and refuses output of an unexpected shape.
pub fn text(words: &[&str], status: &str, value: &Value) -> Result<String> {
    Ok(match words {
        ["auth", "ls" | "list"] => auth::list(&parse(value)?),
        ["auth", "get" | "export", ..] => auth::keyring(&parse::<Vec<_>>(value)?),
        ["auth", "get-or-create" | "get-or-create-pending" | "enroll" | "rotate", ..] | ["fs", "authorize", ..] => {
            auth::key_only(&parse::<Vec<_>>(value)?)
        }
        ["auth", "join-token", ..] => parse::<JoinToken>(value)?.token,
        ["fs", "ls"] => fs::list(&parse::<Vec<_>>(value)?),
        ["fs", "status", ..] => fs::status(parse(value)?),
        ["mds", "stat"] => fs::summary(&parse::<MdsStat>(value)?.fsmap).unwrap_or_else(|| "no daemons".to_owned()),
        ["fsid"] => parse::<Fsid>(value)?.fsid,
        ["osd", "new", ..] => parse::<NewOsd>(value)?.osdid.to_string(),
        ["auth", "get-key" | "print-key" | "get-or-create-key", ..] => parse::<Key>(value)?.key,
        ["status" | "-s"] => {
            let (survives, backup) = (value["protection"]["survives"].as_str(), value["backup"]["summary"].as_str());
            status::text(&parse(value)?, survives, backup, pool::usable_space(value).as_deref())
        }
        ["progress", ..] => progress::text(&parse(value)?),
        ["what-if", ..] => planning::what_if(&parse(value)?),
        ["durability", ..] => planning::durability(&parse(value)?),
        ["forecast"] => planning::forecast(parse(value)?),
        ["balancer", "eval"] => planning::balance(&parse(value)?),
        ["top", ..] => planning::top(parse(value)?),
        ["tell", _, line @ ..] => daemon::plain(&line.join(" "), value),
        ["health"] => health::summary(&parse(value)?),
        ["why", ..] => why::text(&parse::<Vec<_>>(value)?),
        ["health", "detail" | "--detail"] => health::detail(&parse(value)?),
        ["df", ..] => pool::df(parse(value)?, pool::usable_space(value).as_deref()),
        ["osd", "tree", ..] => osd::tree(&parse(value)?),
        ["osd", "lspools"] => osd_lists::pools(value),
        ["osd", "status"] => osd_lists::status(value),
        ["osd", "blocked-by"] => osd_lists::blocked_by(value),
        ["osd", "df", .., method] if method.ends_with("tree") => osd_lists::df_tree(value),
        ["osd", "df", ..] => osd::df(parse(value)?),
        ["osd", "blocklist", "ls"] => osd::blocklist(&parse::<Vec<_>>(value)?) + status,
        ["osd", "perf"] => osd::perf(&parse(value)?),
        ["osd", "pool", "ls", "detail" | "--detail"] => pool::detail(&parse::<Vec<_>>(value)?),
        ["osd", "pool", "get", ..] => pool::settings(&parse(value)?),
        ["osd", "erasure-code-profile", "get", ..] => pool::profile(&parse(value)?),
        ["osd", "pool", "autoscale-status"] => pool::autoscale(parse(value)?),
        ["config", "dump"] | ["config", "get", _] => config::dump(parse(value)?),
        ["config", "show", _] => config::show(parse(value)?),
        ["config", "log", ..] => config::log(parse(value)?),
        ["config", "help", _] => config::help(&parse(value)?),
        ["crash", "ls" | "ls-new"] => crash::list(parse(value)?),
        ["pg", "dump", .., "pgs_brief"] => pg::brief(parse::<PgList>(value)?.pg_stats),
        ["pg", "dump", ..] if value["pg_stats"].is_array() => pg::dump(parse::<PgList>(value)?.pg_stats),
        ["pg", "dump", _, ..] if value["pg_map"].is_null() => general(value),
        ["pg", "dump", ..] => pg::dump(parse::<PgDump>(value)?.pg_map.pg_stats),
        ["pg", "ls" | "ls-by-pool" | "ls-by-osd" | "ls-by-primary", ..] => pg::dump(parse::<PgList>(value)?.pg_stats),
        ["pg", "dump_stuck", ..] => pg::dump(parse::<StuckPgs>(value)?.stuck_pg_stats),
        ["log", "last", ..] => log::lines(&parse::<Vec<_>>(value)?),
        _ if !status.is_empty() => status.to_owned(),
        _ => general(value),
    })
}

/// Lists a line each; other things as JSON for humans.
fn general(value: &Value) -> String {
    match value {
        Value::Array(items) if items.iter().all(is_scalar) => items.iter().map(|item| scalar(item) + "\n").collect(),
        value if is_scalar(value) => scalar(value),
        value => serde_json::to_string_pretty(value).expect("a value has a text"),
    }
}

fn is_scalar(value: &Value) -> bool {
    !value.is_array() && !value.is_object()
}

/// Text without quotes; numbers and the rest as JSON.
pub(crate) fn scalar(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// A dash stands for a value that is not known.
pub(crate) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}
