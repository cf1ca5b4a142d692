//! Guards a pool against removal while a closed image of another pool needs it (decision 0341).

use client::{Cluster, CommandArguments, Error, ErrorKind, Result};
use replies::{
    commands::{Description, Syntax, find},
    pool::PoolUse,
};
use types::ErrorCode;

use crate::{console::Console, monitor::describe_commands};

/// Refuses an `osd pool rm` without `--force` that would destroy data of another pool's image.
pub(crate) async fn check_removal(cluster: &Cluster, words: &[&str], console: Console) -> Result<()> {
    let commands = match describe_commands(cluster).await {
        // A key may permit the removal alone.
        Err(error) if error.kind == ErrorKind::Denied => {
            console.remark(&format!("warning: cannot check whether closed images need the pool: {error}"));
            return Ok(());
        }
        commands => commands?,
    };
    // Monitors that lack `--force` could not be made to override the refusal.
    let command = find(&commands, |row| &row.prefix, words).filter(|row| row.argument("force").is_some());
    // The monitors refuse a command that is invalid or not confirmed.
    let Some(Ok(given)) = command.map(|row| row.bind(words, Syntax::Request(0))) else { return Ok(()) };
    let is_set = |flag: &str| given.get(flag).is_some_and(|text| !matches!(text.as_str(), "false" | "no"));
    let Some(name) = given.get("pool").filter(|name| given.get("pool2") == Some(name)) else { return Ok(()) };
    if is_set("force") || !is_set("yes_i_really_really_mean_it") {
        return Ok(());
    }
    let Some(image) = find_dependent(cluster, name, console).await else { return Ok(()) };
    let user = announced_user(cluster, &commands, name).await?.unwrap_or(image);
    Err(Error::coded(ErrorCode::Busy, format!("pool '{name}' is in use by {user}; add --force to remove it anyway")))
}

/// Describes a service, an open image or an image of another pool that uses the pool `name`.
pub(crate) async fn find_user(cluster: &Cluster, name: &str, console: Console) -> Result<Option<String>> {
    match announced_user(cluster, &describe_commands(cluster).await?, name).await? {
        None => Ok(find_dependent(cluster, name, console).await),
        user => Ok(user),
    }
}

async fn announced_user(cluster: &Cluster, commands: &[Description], name: &str) -> Result<Option<String>> {
    const IN_USE: &str = "osd pool in-use";
    // Older monitors do not have the command.
    if !commands.iter().any(|row| row.prefix == IN_USE) {
        return Ok(None);
    }
    let PoolUse { user, .. } =
        cluster.command_as(IN_USE, CommandArguments::from([("pool".into(), name.to_owned())])).await?;
    Ok(user)
}

async fn find_dependent(cluster: &Cluster, name: &str, console: Console) -> Option<String> {
    let search = block::find_dependent(cluster, name).await;
    for warning in &search.warnings {
        console.remark(&format!("warning: {warning}"));
    }
    search.image
}
