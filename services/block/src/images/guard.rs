//! The guard that every front end applies before it sends a monitor command (decision 0341).
//!
//! It finds closed images by reading their headers, also in the trash. The command continues if a pool may not be read
//! or does not reply for 10 s. `osd pool in-use` and `Cluster::command` see only open images.

use client::{Cluster, CommandArguments, Error, ErrorKind, Result};
use replies::{
    commands::{ARGV, Description, Syntax, find},
    pool::PoolUse,
};
use types::ErrorCode;

use super::find_dependent;

/// Refuses an `osd pool rm` without `--force` that would destroy data of another pool's closed image. The command has
/// `words` and the `named` arguments. Returns warnings about what could not be checked.
pub async fn guard_command(
    cluster: &Cluster,
    words: &[impl AsRef<str>],
    named: &CommandArguments,
) -> Result<Vec<String>> {
    // The monitors refuse a command that is invalid or not confirmed.
    let argv: Vec<String> = named.get(ARGV).and_then(|array| serde_json::from_str(array).ok()).unwrap_or_default();
    let words: Vec<&str> = words.iter().map(AsRef::as_ref).chain(argv.iter().map(String::as_str)).collect();
    if !matches!(words[..], ["osd", "pool", "rm" | "delete", ..]) {
        return Ok(Vec::new());
    }
    let commands: Vec<Description> = match cluster.command_as("get_command_descriptions", CommandArguments::new()).await
    {
        // A key may permit the removal alone.
        Err(error) if error.kind == ErrorKind::Denied => {
            return Ok(vec![format!("cannot check whether closed images need the pool: {error}")]);
        }
        commands => commands?,
    };
    // Monitors that lack `--force` could not be made to override the refusal.
    let command = find(&commands, |row| &row.prefix, &words).filter(|row| row.argument("force").is_some());
    let mut given = command.and_then(|row| row.bind(&words, Syntax::Request(0)).ok());
    given
        .iter_mut()
        .for_each(|given| given.extend(named.iter().map(|(name, text)| (name.replace('-', "_"), text.clone()))));
    let given = given.unwrap_or_default();
    let is_set = |flag: &str| given.get(flag).is_some_and(|text| !matches!(text.as_str(), "false" | "no"));
    let is_guarded =
        |name: &&String| given.get("pool2") == Some(name) && is_set("yes_i_really_really_mean_it") && !is_set("force");
    let Some(name) = given.get("pool").filter(is_guarded) else { return Ok(Vec::new()) };
    // The pool may be newer than this client's map.
    cluster.confirmed_map().await?;
    let search = find_dependent(cluster, name).await;
    search.warnings.iter().for_each(|warning| tracing::info!("{warning}"));
    let Some(image) = search.image else { return Ok(search.warnings) };
    let user = announced_user(cluster, &commands, name).await?.unwrap_or(image);
    Err(Error::coded(ErrorCode::Busy, format!("pool '{name}' is in use by {user}; add --force to remove it anyway")))
}

/// The service or the open image that has told the monitors that it uses the pool. `commands` is their table.
pub async fn announced_user(cluster: &Cluster, commands: &[Description], pool: &str) -> Result<Option<String>> {
    const IN_USE: &str = "osd pool in-use";
    // Older monitors do not have the command.
    if !commands.iter().any(|row| row.prefix == IN_USE) {
        return Ok(None);
    }
    Ok(cluster.command_as::<PoolUse>(IN_USE, [("pool".into(), pool.to_owned())].into()).await?.user)
}
