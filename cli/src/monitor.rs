//! Commands of the monitors: words out, an answer back, and the answer as humans read it.
//!
//! The answer is JSON with Ceph's field names. With `--format json` it is passed on as it is; otherwise `cli_text`
//! formats it.

pub(crate) mod auth;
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

use crate::{call::Call, console::Console, offline, s3_gateway};

pub(crate) use log::watch;

/// Sends the command to the monitors, and prints their reply.
pub(crate) async fn forward(call: &Call<'_>) -> Result<ExitCode> {
    // A failure to connect is no answer to a question.
    call.cluster().await?;
    let question = Question::of(&call.words);
    let reply = match send(call).await {
        Ok(reply) => reply,
        Err(error) => {
            let usual = call.console.fail(&error);
            return Ok(question.and_then(|_| verdict::exit_code_of(&error)).map_or(usual, ExitCode::from));
        }
    };
    let printed = print(call, &reply).await;
    match question.map_or(0, |question| question.exit_code(&reply.output)) {
        0 => printed.map(|()| ExitCode::SUCCESS),
        // A closed pipe normally counts as success, but it must not turn a no into a yes.
        code => {
            if let Err(error) = printed {
                let _ = call.console.fail(&error);
            }
            Ok(ExitCode::from(code))
        }
    }
}

/// Sends the command with the input of `-i`, unless a guard refuses it.
pub(crate) async fn send(call: &Call<'_>) -> Result<CommandReply> {
    let cluster = call.cluster().await?;
    let input = call.options.input.as_deref().map(client::read_input).transpose()?.unwrap_or_default();
    for warning in Box::pin(block::guard_command(cluster, &call.words, &CommandArguments::new())).await? {
        call.console.remark(&format!("warning: {warning}"));
    }
    match cluster.command_line(&call.words, input).await {
        Err(error) => Err(explain(call, cluster, error).await),
        reply => reply,
    }
}

/// Prints a reply, or writes it to the file of `-o`.
pub(crate) async fn print(call: &Call<'_>, reply: &CommandReply) -> Result<()> {
    match &call.options.output {
        Some(path) => write_reply(call.cluster().await?, path, &call.words, reply, call.console).await,
        None => show(&call.words, reply, call.console),
    }
}

pub(crate) async fn status(call: &Call<'_>) -> Result<()> {
    let mut reply = send(call).await?;
    if let Ok(mut status) = serde_json::from_slice::<Value>(&reply.output)
        && backup::Status::add_to(call.cluster().await?, &mut status).await
    {
        reply.output = status.to_string().into();
    }
    print(call, &reply).await
}

pub(crate) async fn health(call: &Call<'_>) -> Result<()> {
    match call.arguments() {
        Ok(["--probe"]) => s3_gateway::probe(call.options.connection.connect().await?, call.console).await,
        _ => print(call, &send(call).await?).await,
    }
}

pub(crate) async fn describe_commands(cluster: &Cluster) -> Result<Vec<Description>> {
    cluster.command_as("get_command_descriptions", CommandArguments::new()).await
}

/// Replaces the monitors' refusal of an unknown command, because they cannot suggest the program's own commands.
async fn explain(call: &Call<'_>, cluster: &Cluster, error: Error) -> Error {
    let all = call.program.commands.filter(|_| error.kind == ErrorKind::Invalid);
    let Some(Err(unknown)) = all.map(|all| offline::check(&all(), &call.words)) else { return error };
    // The monitors also accept several words in one argument, or say why they do not.
    let words: Vec<&str> = call.words.iter().flat_map(|word| word.split_whitespace()).collect();
    match describe_commands(cluster).await {
        Ok(table) if find(&table, |row| &row.prefix, &words).is_none() => unknown,
        _ => error,
    }
}

/// On a terminal, redraws `top` until the user interrupts it. Each sample takes a second.
pub(crate) async fn top(call: &Call<'_>) -> Result<()> {
    const CLEAR_SCREEN: &[u8] = b"\x1b[H\x1b[2J";
    let (cluster, words, console) = (call.cluster().await?, &call.words, call.console);
    if console.format.is_json() || call.options.output.is_some() || !std::io::stdout().is_terminal() {
        return print(call, &send(call).await?).await;
    }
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
            _ = &mut interrupted => return Ok(()),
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
pub(crate) async fn help(call: &Call<'_>, cluster: &Cluster) -> Result<()> {
    let (words, commands, console) = (&call.words, call.program.commands, call.console);
    // JSON output keeps each row as the monitors sent it.
    let table: Vec<Value> = cluster.command_as("get_command_descriptions", CommandArguments::new()).await?;
    let wanted = words.join(" ");
    let begins = |prefix: &str| prefix == wanted || prefix.starts_with(&format!("{wanted} "));
    let (mut rows, mut described, mut lines) = (Vec::new(), Vec::new(), String::new());
    for row in table {
        let Description { prefix, usage, help, .. } = parse(&row)?;
        if begins(&prefix) {
            lines += &format!("ika {usage}\n    {help}\n");
            described.push(prefix);
            rows.push(row);
        }
    }
    if rows.is_empty() {
        if let Some(all) = commands.filter(|_| !console.format.is_json()) {
            return console.data(&offline::help(&all(), words)?);
        }
        return Err(Error::not_found(format!("no command begins with `{wanted}`; `ika help` lists all commands")));
    }
    let further = || commands.map(|all| offline::further_commands(&all(), words, &described)).unwrap_or_default();
    console.show(|| lines + further().as_str(), || Value::Array(rows))
}

/// `ika mon backup FILE`: the file is new, whole on disk when this returns, and for nobody else to read.
pub(crate) async fn write_backup(call: &Call<'_>) -> Result<()> {
    let Ok([path]) = call.arguments().map(|[path]| [Path::new(path)]) else {
        return print(call, &send(call).await?).await;
    };
    let (cluster, console) = (call.cluster().await?, call.console);
    let answer = cluster.command("mon backup", CommandArguments::new(), Vec::new()).await?;
    if path == Path::new("-") {
        return console.raw(&answer.output);
    }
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
    if path == Path::new("-") {
        return console.raw(&bytes);
    }
    // A client may lack the permission to list commands; its file is private, too.
    let table = describe_commands(cluster).await.unwrap_or_default();
    let written =
        if is_public(&table, words) { std::fs::write(path, bytes) } else { auth::write_private(path, &bytes) };
    written.map_err(|error| Error::invalid(format!("cannot write {}: {error}", path.display())))
}

/// Whether the command table says that the command requires no `x` permission. Older monitors do not say.
fn is_public(table: &[Description], words: &[&str]) -> bool {
    let is_private = words.first().is_some_and(|first| crate::arguments::PRIVATE_FAMILIES.contains(first));
    !is_private && find(table, |row| &row.prefix, words).is_some_and(|row| matches!(row.perm.as_str(), "r" | "rw"))
}
