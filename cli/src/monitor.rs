//! Commands of the monitors: words out, an answer back, and the answer as humans read it.
//!
//! The answer is JSON with Ceph's field names. With `--format json` it is passed on as it is; otherwise `cli_text`
//! formats it.

mod auth;
mod log;
#[cfg(test)]
mod tests;

use std::{
    io::{IsTerminal, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
    process::ExitCode,
};

use cli_text::{
    parse, text,
    verdict::{self, Question},
};
use client::{Cluster, CommandArguments, CommandReply, Error, ErrorKind, Result};
use replies::commands::{Description, find};
use serde_json::Value;

use crate::{
    arguments::MonitorCommand,
    config::{self, HostSettings},
    console::Console,
    dependent_images,
    offline::{self, CommandTree},
    protection_goal,
};

pub(crate) use log::watch;

/// The `auth` commands that this program carries out in several steps, with their help texts.
pub const KEY_COMMANDS: &[(&str, &str)] = &[
    ("auth migrate", "Give every daemon its own key, and replace the cluster key and the key of client.admin"),
    ("auth rotate-cluster-key", "Replace the key that the monitors share"),
];

/// Executes a monitor command and prints its reply.
pub(crate) async fn carry_out(
    cluster: &Cluster,
    command: &MonitorCommand,
    commands: Option<CommandTree>,
    host: Option<&dyn HostSettings>,
    console: Console,
) -> Result<ExitCode> {
    let words: Vec<&str> = command.words.iter().map(String::as_str).collect();
    if let Some((name, text)) = KEY_COMMANDS.iter().find(|(name, _)| words == name.split(' ').collect::<Vec<_>>()) {
        match *name {
            _ if command.help => console.data(&format!("{text}\n\nUsage: ika {name}"))?,
            "auth migrate" => cluster.migrate_to_daemon_keys(|line| console.remark(line)).await?,
            _ => cluster.rotate_cluster_key().await.map(|()| console.remark("the monitors have a new cluster key"))?,
        }
        return Ok(ExitCode::SUCCESS);
    }
    if command.help {
        return help(cluster, &command.words, commands, console).await.map(|()| ExitCode::SUCCESS);
    }
    if let ["mon", "backup", path] = words[..] {
        return write_backup(cluster, Path::new(path), console).await.map(|()| ExitCode::SUCCESS);
    }
    if let (["auth", "rotate", entity], Some(path)) = (&words[..], &command.output)
        && !console.format.is_json()
        && auth::rotate_own_key(cluster, entity, path).await?
    {
        console.remark(&format!("{entity} has a new key"));
        return Ok(ExitCode::SUCCESS);
    }
    if words.first() == Some(&"top")
        && !console.format.is_json()
        && command.output.is_none()
        && std::io::stdout().is_terminal()
    {
        return follow_top(cluster, &words, console).await;
    }
    let input = command.input.as_deref().map(client::read_input).transpose()?.unwrap_or_default();
    let question = Question::of(&words);
    let sets_goal = words.starts_with(&["protection", "set"]);
    if sets_goal {
        Box::pin(protection_goal::check(cluster, &words)).await?;
        Box::pin(protection_goal::provide_job_pool(cluster, &words)).await?;
    }
    if matches!(words[..], ["osd", "pool", "rm" | "delete", ..]) {
        Box::pin(dependent_images::check_removal(cluster, &words, console)).await?;
    }
    let reply = match Box::pin(crate::s3_storage::configure(cluster, &words)).await? {
        Some(reply) => Ok(reply),
        None if words.starts_with(&["fs", "subvolume", "rm"]) => {
            console
                .wait_for("the metadata server", Box::pin(crate::fs::remove_subvolume(cluster, &words, console)))
                .await
        }
        None => cluster.command_line(&words, input).await,
    };
    let reply = match reply {
        Ok(reply) if words == ["status"] => with_backup_status(cluster, reply).await,
        Ok(reply) => Box::pin(config::complete(cluster, command, host, reply, console)).await?,
        Err(error) => {
            let error = explain(cluster, &command.words, commands, error).await;
            let usual = console.fail(&error);
            return Ok(question.and_then(|_| verdict::exit_code_of(&error)).map_or(usual, ExitCode::from));
        }
    };
    let printed = match &command.output {
        Some(path) => write_reply(cluster, path, &words, &reply, console).await,
        None => show(&words, &reply, console),
    };
    if printed.is_err() && command.output.is_some() && matches!(words[..], ["auth", "rotate", ..]) {
        console.remark("the old key is no longer valid; store this one:");
        show(&words, &reply, console)?;
    }
    // Only a dry run has output.
    if sets_goal && reply.output.is_empty() {
        Box::pin(protection_goal::move_data(cluster, console)).await?;
    }
    match question.map_or(0, |question| question.exit_code(&reply.output)) {
        0 => printed.map(|()| ExitCode::SUCCESS),
        // A closed pipe normally counts as success, but it must not turn a no into a yes.
        code => {
            if let Err(error) = printed {
                let _ = console.fail(&error);
            }
            Ok(ExitCode::from(code))
        }
    }
}

async fn with_backup_status(cluster: &Cluster, mut reply: CommandReply) -> CommandReply {
    if let Ok(mut status) = serde_json::from_slice::<Value>(&reply.output)
        && backup::Status::add_to(cluster, &mut status).await
    {
        reply.output = status.to_string().into();
    }
    reply
}

pub(crate) async fn describe_commands(cluster: &Cluster) -> Result<Vec<Description>> {
    cluster.command_as("get_command_descriptions", CommandArguments::new()).await
}

/// Replaces the monitors' refusal of an unknown command, because they cannot suggest the program's own commands.
async fn explain(cluster: &Cluster, words: &[String], commands: Option<CommandTree>, error: Error) -> Error {
    let all = commands.filter(|_| error.kind == ErrorKind::Invalid);
    let Some(Err(unknown)) = all.map(|all| offline::check(&all(), words)) else { return error };
    // The monitors also accept several words in one argument, or say why they do not.
    let words: Vec<&str> = words.iter().flat_map(|word| word.split_whitespace()).collect();
    match describe_commands(cluster).await {
        Ok(table) if find(&table, |row| &row.prefix, &words).is_none() => unknown,
        _ => error,
    }
}

/// Redraws `top` until the user interrupts it. Each sample takes a second.
async fn follow_top(cluster: &Cluster, words: &[&str], console: Console) -> Result<ExitCode> {
    const CLEAR_SCREEN: &[u8] = b"\x1b[H\x1b[2J";
    let mut interval = tokio::time::interval(std::time::Duration::from_secs(2));
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut interrupted = std::pin::pin!(tokio::signal::ctrl_c());
    loop {
        let sample = async {
            interval.tick().await;
            cluster.command_line(words, "").await
        };
        let reply = tokio::select! {
            reply = sample => reply?,
            _ = &mut interrupted => return Ok(ExitCode::SUCCESS),
        };
        console.raw(CLEAR_SCREEN)?;
        show(words, &reply, console)?;
    }
}

fn show(words: &[&str], answer: &CommandReply, console: Console) -> Result<()> {
    if answer.output.is_empty() {
        if !answer.status.is_empty() {
            console.remark(&answer.status);
        }
        return Ok(());
    }
    let Ok(value) = serde_json::from_slice::<Value>(&answer.output) else {
        if std::io::stdout().is_terminal() && words != ["config", "generate-minimal-conf"] {
            return Err(Error::invalid("the output is binary; use -o FILE or redirect standard output"));
        }
        return console.raw(&answer.output);
    };
    if console.format.is_json() {
        return console.json(&value);
    }
    if matches!(words, ["auth", "join-token", ..]) {
        // Standard output is the token alone, for whoever hands it on.
        console.remark(&answer.status);
    }
    console.data(&text(words, &answer.status, &value)?)
}

/// Usage of the commands that begin with the words.
async fn help(cluster: &Cluster, words: &[String], commands: Option<CommandTree>, console: Console) -> Result<()> {
    // JSON output keeps each row as the monitors sent it.
    let table: Vec<Value> = cluster.command_as("get_command_descriptions", CommandArguments::new()).await?;
    let wanted = words.join(" ");
    let begins = |prefix: &str| prefix == wanted || prefix.starts_with(&format!("{wanted} "));
    let (mut rows, mut lines) = (Vec::new(), String::new());
    for row in table {
        let Description { prefix, usage, help, .. } = parse(&row)?;
        if begins(&prefix) {
            lines += &format!("ika {usage}\n    {help}\n");
            rows.push(row);
        }
    }
    if rows.is_empty() {
        if let Some(all) = commands.filter(|_| !console.format.is_json()) {
            return console.data(&offline::help(&all(), words)?);
        }
        return Err(Error::not_found(format!("no command begins with `{wanted}`; `ika help` lists all commands")));
    }
    console.show(|| lines, || Value::Array(rows))
}

/// `ika mon backup FILE`: the file is new, whole on disk when this returns, and for nobody else to read.
async fn write_backup(cluster: &Cluster, path: &Path, console: Console) -> Result<()> {
    let answer = cluster.command("mon backup", CommandArguments::new(), Vec::new()).await?;
    let write = || {
        let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        file.write_all(&answer.output)?;
        file.sync_all()
    };
    write().map_err(|error| Error::invalid(format!("cannot write the backup {}: {error}", path.display())))?;
    console.remark(&format!("{}, {} bytes, in {}", answer.status, answer.output.len(), path.display()));
    Ok(())
}

/// `-o FILE`. Only the owner may read the file, unless the monitors declare that the reply holds no secrets.
async fn write_reply(
    cluster: &Cluster,
    path: &Path,
    words: &[&str],
    reply: &CommandReply,
    console: Console,
) -> Result<()> {
    if !reply.status.is_empty() {
        console.remark(&reply.status);
    }
    let bytes = match (words, serde_json::from_slice::<Value>(&reply.output)) {
        // The file is a keyring, a key or a token unless JSON was requested.
        (["auth", ..] | ["fs", "authorize", ..], Ok(value)) if !console.format.is_json() => {
            text(words, "", &value)?.into_bytes()
        }
        (["auth", ..], Ok(value)) => format!("{value}\n").into_bytes(),
        _ => reply.output.to_vec(),
    };
    // A client may lack the permission to list commands; its file is private, too.
    let table = describe_commands(cluster).await.unwrap_or_default();
    let written =
        if is_public(&table, words) { std::fs::write(path, bytes) } else { auth::write_private(path, &bytes) };
    written.map_err(|error| Error::invalid(format!("cannot write {}: {error}", path.display())))
}

/// Whether the command table says that the command requires no `x` permission. Older monitors do not say.
///
/// Some services require `x` only for certain keys or entries, and their other replies name users and hosts.
fn is_public(table: &[Description], words: &[&str]) -> bool {
    let is_private = matches!(words, ["config-key" | "log" | "report" | "crash" | "tell" | "why", ..]);
    !is_private && find(table, |row| &row.prefix, words).is_some_and(|row| matches!(row.perm.as_str(), "r" | "rw"))
}

#[cfg(test)]
#[test]
fn only_a_reply_without_secrets_or_names_is_public() {
    let row = |prefix: &str, perm: &str| {
        let row = serde_json::json!({ "prefix": prefix, "usage": "", "help": "", "changes": false, "arguments": [], "perm": perm });
        serde_json::from_value::<Description>(row).unwrap()
    };
    let table = [
        row("osd getmap", "r"),
        row("auth get", "rx"),
        row("config-key get", "r"),
        row("log last", "r"),
        row("report", "r"),
    ];
    let public = table.each_ref().map(|row| is_public(&table, &row.prefix.split(' ').collect::<Vec<_>>()));
    assert_eq!(public, [true, false, false, false, false]);
}
