//! Commands of the monitors: words out, an answer back, and the answer as humans read it.
//!
//! The answer is JSON with Ceph's field names. With `--format json` it is passed on as it is; otherwise the commands
//! that people look at most have a text of their own here, and all others are shown in a plain general form.

mod auth;
mod config;
mod crash;
mod health;
mod log;
mod osd;
mod pg;
mod pool;
mod progress;
mod status;
#[cfg(test)]
mod tests;
mod why;

use std::{
    fs,
    io::{IsTerminal, Read, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use client::{Cluster, CommandArguments, CommandReply, Error, Result};
use serde_json::Value;

use crate::{arguments::MonitorCommand, console::Console};

pub(crate) use log::watch;

/// Carries out the words.
pub(crate) async fn carry_out(cluster: &Cluster, command: &MonitorCommand, console: Console) -> Result<()> {
    if command.help {
        return help(cluster, &command.words, console).await;
    }
    if let [mon, backup, path] = command.words.as_slice()
        && (mon.as_str(), backup.as_str()) == ("mon", "backup")
    {
        return write_backup(cluster, Path::new(path), console).await;
    }
    let input = command.input.as_deref().map(read_input).transpose()?.unwrap_or_default();
    let is_auth = is_auth(&command.words);
    let (prefix, arguments) =
        if is_auth { auth::request(&command.words) } else { (command.words.join(" "), CommandArguments::new()) };
    let answer = cluster.command(prefix, arguments, input).await?;
    if let Some(path) = &command.output {
        if !answer.status.is_empty() {
            console.remark(&answer.status);
        }
        return if is_auth {
            write_keys(path, &command.words, &answer, console)
        } else {
            write_output(path, &answer.output)
        };
    }
    show(&command.words, &answer, console)
}

fn show(words: &[String], answer: &CommandReply, console: Console) -> Result<()> {
    if answer.output.is_empty() {
        if !answer.status.is_empty() {
            console.remark(&answer.status);
        }
        return Ok(());
    }
    let Ok(value) = serde_json::from_slice::<Value>(&answer.output) else {
        if std::io::stdout().is_terminal() {
            return Err(Error::invalid("the answer is binary; give -o FILE or send standard output elsewhere"));
        }
        return console.raw(&answer.output);
    };
    if console.format.is_json() {
        return console.json(&value);
    }
    if is_auth(words) && auth::is_join_token(words) {
        // Standard output is the token alone, for whoever hands it on.
        console.remark(&answer.status);
    }
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    console.data(&plain(&words, &answer.status, &value))
}

fn is_auth(words: &[String]) -> bool {
    words.first().is_some_and(|word| word == "auth")
}

/// The text of an answer.
fn plain(words: &[&str], status: &str, value: &Value) -> String {
    match words {
        ["auth", "ls" | "list"] => auth::list(value),
        ["auth", "get" | "export", ..] => auth::keyring(value),
        ["auth", "get-or-create" | "rotate", ..] => auth::key_only(value),
        ["auth", "join-token", ..] => scalar(&value["token"]),
        ["fsid"] => scalar(&value["fsid"]),
        ["osd", "new", ..] => scalar(&value["osdid"]),
        ["auth", "get-key" | "print-key" | "get-or-create-key", ..] => scalar(&value["key"]),
        ["status" | "-s"] => status::text(value),
        ["progress", ..] => progress::text(value),
        ["health"] => health::summary(value),
        ["why", ..] => why::text(value),
        ["health", "detail" | "--detail"] => health::detail(value),
        ["df", ..] => pool::df(value),
        ["osd", "tree", ..] => osd::tree(value),
        ["osd", "df", ..] => osd::df(value),
        ["osd", "perf"] => osd::perf(value),
        ["osd", "pool", "ls", "detail" | "--detail"] => pool::detail(value),
        ["osd", "pool", "get", ..] => pool::settings(value),
        ["osd", "pool", "autoscale-status"] => pool::autoscale(value),
        ["config", "dump"] | ["config", "get", _] => config::dump(value),
        ["config", "show", _] => config::show(value),
        ["config", "log", ..] => config::log(value),
        ["config", "help", _] => config::help(value),
        ["crash", "ls" | "ls-new"] => crash::list(value),
        ["pg", "dump", ..] => pg::dump(&value["pg_map"]["pg_stats"]),
        ["pg", "ls" | "ls-by-pool" | "ls-by-osd" | "ls-by-primary", ..] => pg::dump(&value["pg_stats"]),
        ["pg", "dump_stuck", ..] => pg::dump(&value["stuck_pg_stats"]),
        ["log", "last", ..] => log::lines(value),
        _ if !status.is_empty() => status.to_owned(),
        _ => general(value),
    }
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
fn scalar(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// A whole number; zero where there is none.
fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_default()
}

/// Usage of the commands that begin with the words.
async fn help(cluster: &Cluster, words: &[String], console: Console) -> Result<()> {
    let answer = cluster.command("get_command_descriptions", CommandArguments::new(), Vec::new()).await?;
    let table: Value = serde_json::from_slice(&answer.output)
        .map_err(|error| Error::internal(format!("the monitors' command table cannot be read: {error}")))?;
    let wanted = words.join(" ");
    let begins = |prefix: &str| prefix == wanted || prefix.starts_with(&format!("{wanted} "));
    let rows: Vec<&Value> = table
        .as_array()
        .into_iter()
        .flatten()
        .chain(table.as_object().into_iter().flat_map(|object| object.values()))
        .filter(|row| row["prefix"].as_str().is_some_and(begins))
        .collect();
    if rows.is_empty() {
        return Err(Error::not_found(format!("no command begins with `{wanted}`; see `ika get_command_descriptions`")));
    }
    if console.format.is_json() {
        return console.json(&Value::Array(rows.into_iter().cloned().collect()));
    }
    let line = |row: &&Value| format!("ika {}\n    {}\n", scalar(&row["usage"]), scalar(&row["help"]));
    console.data(&rows.iter().map(line).collect::<String>())
}

/// `ika mon backup FILE`: the file is new, whole on disk when this returns, and for nobody else to read.
async fn write_backup(cluster: &Cluster, path: &Path, console: Console) -> Result<()> {
    let answer = cluster.command("mon backup", CommandArguments::new(), Vec::new()).await?;
    let write = || {
        let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        file.write_all(&answer.output)?;
        file.sync_all()
    };
    write().map_err(|error| Error::invalid(format!("write the backup {}: {error}", path.display())))?;
    console.remark(&format!("{}, {} bytes, in {}", answer.status, answer.output.len(), path.display()));
    Ok(())
}

/// `-o FILE` of a command that shows keys: a keyring, or JSON where that is wanted, for nobody else to read.
fn write_keys(path: &Path, words: &[String], answer: &CommandReply, console: Console) -> Result<()> {
    let value = serde_json::from_slice(&answer.output).unwrap_or_default();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let text = if console.format.is_json() { format!("{value}\n") } else { plain(&words, "", &value) };
    auth::write_private(path, text.as_bytes())
        .map_err(|error| Error::invalid(format!("write {}: {error}", path.display())))
}

fn read_input(path: &Path) -> Result<Vec<u8>> {
    if path == Path::new("-") {
        let mut bytes = Vec::new();
        let read = std::io::stdin().lock().read_to_end(&mut bytes);
        return match read {
            Ok(_) => Ok(bytes),
            Err(error) => Err(Error::invalid(format!("read standard input: {error}"))),
        };
    }
    fs::read(path).map_err(|error| Error::invalid(format!("read {}: {error}", path.display())))
}

fn write_output(path: &Path, bytes: &[u8]) -> Result<()> {
    fs::write(path, bytes).map_err(|error| Error::invalid(format!("write {}: {error}", path.display())))
}
