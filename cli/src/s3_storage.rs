//! `ika s3 …`: storage classes, encryption keys, lifecycle and shared options.

use std::time::Duration;

use clap::ValueEnum;
use client::{Cluster, CommandArguments, CommandReply, Error, Result};
use map::{ConfigTarget, DeclaredOption};
use replies::{
    commands::{Syntax, find},
    config::Setting,
};
use s3::{Administration, EncryptionKey, SharedOptions};
use serde_json::json;

use crate::{
    arguments::s3_storage::{
        S3ClassCommand, S3KmsCommand, S3LifecycleCommand, S3MasterKeyCommand, S3Option, S3OptionCommand,
        S3StorageCommand,
    },
    console::Console,
    monitor::describe_commands,
};

const BACKUP_ADVICE: &str = "encrypted objects are lost without the master key; save it with `ika mon backup FILE`";

pub(crate) async fn run(
    s3: &Administration,
    cluster: &Cluster,
    command: S3StorageCommand,
    console: Console,
) -> Result<()> {
    match command {
        S3StorageCommand::StorageClass(command) => storage_class(s3, cluster, command, console).await,
        S3StorageCommand::Kms(command) => kms(s3, command, console).await,
        S3StorageCommand::MasterKey(command) => {
            let name = match command {
                S3MasterKeyCommand::Show => (s3.master_key_name().await?)
                    .ok_or_else(|| Error::not_found("there is no master key yet; the first named key creates it"))?,
                S3MasterKeyCommand::Rotate { vault, token_file, ca_file, no_vault } => {
                    let rotated = match vault.zip(token_file) {
                        Some(given) => {
                            let mut key = s3::VaultKey::default();
                            (key.url, key.token_file) = given;
                            key.authorities = ca_file.as_deref().map(client::read_pem_file).transpose()?;
                            s3.move_master_key(Some(key)).await
                        }
                        None if no_vault => s3.move_master_key(None).await,
                        None => s3.rotate_master_key().await,
                    };
                    rotated.inspect(|_| console.remark(BACKUP_ADVICE))?
                }
            };
            console.show(|| format!("{name}\n"), || json!({ "config_key": name }))
        }
        S3StorageCommand::Lifecycle(S3LifecycleCommand::Start) => {
            s3.start_lifecycle().await.inspect(|()| console.remark("the lifecycle rules of all buckets are due now"))
        }
        S3StorageCommand::Lifecycle(S3LifecycleCommand::UploadExpiry { days }) => {
            if let Some(days) = days {
                s3.set_upload_expiry_days(days).await?;
            }
            let days = s3.upload_expiry_days().await?;
            let when = if days == 0 { "only by lifecycle rules".to_owned() } else { format!("after {days} days") };
            console.show(|| format!("idle uploads are aborted {when}\n"), || json!({ "days": days }))
        }
        S3StorageCommand::Option(command) => option(s3, command, console).await,
        // `carry_out` runs the other form, before it opens S3.
        S3StorageCommand::Repair { data, .. } => Box::pin(crate::s3_unreferenced::run(s3, &data, console)).await,
    }
}

async fn storage_class(
    s3: &Administration,
    cluster: &Cluster,
    command: S3ClassCommand,
    console: Console,
) -> Result<()> {
    match command {
        S3ClassCommand::Ls => {
            let classes = s3.storage_classes().await?;
            let width = classes.iter().map(|(class, _)| class.len()).max().unwrap_or(0);
            console.show(
                || classes.iter().map(|(class, pool)| format!("{class:width$}  {pool}\n")).collect(),
                || classes.iter().map(|(class, pool)| json!({ "storage_class": class, "pool": pool })).collect(),
            )
        }
        S3ClassCommand::Set { class, pool } => (s3.set_storage_class(&class, &pool).await)
            .inspect(|()| console.remark(&format!("new objects of class {class} are stored in pool {pool}"))),
        S3ClassCommand::Move { class, pool } => {
            s3.set_storage_class(&class, &pool).await?;
            Box::pin(crate::s3_move::run(cluster, &backup::MoveSpec::of_class(&class), console)).await
        }
        S3ClassCommand::Rm { class } => (s3.remove_storage_class(&class).await)
            .inspect(|()| console.remark(&format!("removed the pool of class {class}; existing objects stay in it"))),
    }
}

async fn kms(s3: &Administration, command: S3KmsCommand, console: Console) -> Result<()> {
    let remark = match command {
        S3KmsCommand::Ls => {
            let keys = s3.encryption_keys().await?;
            let line = |key: &EncryptionKey| {
                let state = if key.is_enabled { "enabled" } else { "disabled" };
                format!("{}  {state}  version {}\n", key.name, key.versions)
            };
            let value = |key: &EncryptionKey| json!({ "name": key.name, "enabled": key.is_enabled, "versions": key.versions, "created_ms": key.created_ms });
            return console.show(|| keys.iter().map(line).collect(), || keys.iter().map(value).collect());
        }
        S3KmsCommand::Create { name } => {
            s3.create_encryption_key(&name).await.map(|()| format!("created key {name}; {BACKUP_ADVICE}"))
        }
        S3KmsCommand::Rotate { name } => s3.rotate_encryption_key(&name).await.map(|()| format!("rotated key {name}")),
        S3KmsCommand::Disable { name } => {
            s3.enable_encryption_key(&name, false).await.map(|()| format!("disabled key {name}"))
        }
        S3KmsCommand::Enable { name } => {
            s3.enable_encryption_key(&name, true).await.map(|()| format!("enabled key {name}"))
        }
    };
    remark.map(|remark| console.remark(&remark))
}

/// Executes `config ls`, and `config get`, `set` or `rm` on an option of the gateways. Returns `None` for every other
/// command, and for invalid syntax, which the monitors report.
pub(crate) async fn configure(cluster: &Cluster, words: &[&str]) -> Result<Option<CommandReply>> {
    if words == ["config", "ls"] {
        let mut names: Vec<String> = cluster.command_as("config ls", CommandArguments::new()).await?;
        names.extend(DeclaredOption::all().filter_map(|option| gateway_option(&option).map(|_| option.name.into())));
        return Ok(Some(CommandReply { status: String::new(), output: json!(names).to_string().into() }));
    }
    let by_name =
        |name: &str| DeclaredOption::by_name(name).and_then(|option| Some((option, gateway_option(&option)?)));
    // Other commands need neither the command table nor the permission to read it.
    if words.first() != Some(&"config") || words.iter().flat_map(|word| word.split('=')).find_map(by_name).is_none() {
        return Ok(None);
    }
    // The monitors' commands do not have this flag.
    let (flags, words): (Vec<&str>, Vec<&str>) = words.iter().partition(|word| **word == "--yes-i-really-mean-it");
    let table = describe_commands(cluster).await?;
    let Some(command) = find(&table, |row| &row.prefix, &words) else { return Ok(None) };
    let Ok(arguments) = command.bind(&words, Syntax::Exact) else { return Ok(None) };
    let option = arguments.get("name").or(arguments.get("key")).and_then(|name| by_name(name));
    let (Some(who), Some((option, field))) = (arguments.get("who"), option) else { return Ok(None) };
    let (name, target) = (option.name, who.parse::<ConfigTarget>()?);
    let status = match (command.prefix.as_str(), arguments.get("value")) {
        ("config get", _) => {
            let value = match Administration::open_existing(cluster.clone()).await? {
                Some(s3) => option.canonical(&option_text(&s3.options().await?, field))?,
                None => option.default_text(),
            };
            return Ok(Some(CommandReply { output: json!(value).to_string().into(), status: value }));
        }
        ("config set", Some(value)) => {
            option.check_target(&target)?;
            let value = option.canonical(value)?;
            set_option(&Administration::open(cluster.clone()).await?, field, &value, !flags.is_empty()).await?;
            format!("set {name} to {value} for {target}")
        }
        ("config rm", _) => {
            option.check_target(&target)?;
            if let Some(s3) = Administration::open_existing(cluster.clone()).await? {
                set_option(&s3, field, &option.default_text(), false).await?;
            }
            format!("removed {name} for {target}")
        }
        _ => return Ok(None),
    };
    Ok(Some(CommandReply { status, output: Vec::new().into() }))
}

/// The options of the gateways that differ from their defaults, as rows of `config dump`.
pub(crate) async fn changed_options(cluster: &Cluster) -> Result<Vec<Setting>> {
    let Some(s3) = Administration::open_existing(cluster.clone()).await? else { return Ok(Vec::new()) };
    let stored = s3.options().await?;
    let mut rows = Vec::new();
    for option in DeclaredOption::all() {
        let Some(field) = gateway_option(&option) else { continue };
        let value = option.canonical(&option_text(&stored, field))?;
        if value != option.default_text() {
            let name = option.name.to_owned();
            rows.push(Setting {
                section: "global".to_owned(),
                mask: String::new(),
                name,
                value,
                can_update_at_runtime: true,
            });
        }
    }
    Ok(rows)
}

fn gateway_option(option: &DeclaredOption) -> Option<S3Option> {
    S3Option::from_str(option.name.strip_prefix("s3_")?, false).ok()
}

fn option_text(options: &SharedOptions, name: S3Option) -> String {
    match name {
        S3Option::IndexLeafKeys => options.index_leaf_keys.to_string(),
        S3Option::InlineObjectBytes => options.inline_object_bytes.to_string(),
        S3Option::InlinePoolBytes => {
            options.inline_pool_bytes.map_or_else(|| "auto".to_owned(), |bytes| bytes.to_string())
        }
        S3Option::LifecycleDay => format!("{}ms", options.lifecycle_day.as_millis()),
    }
}

async fn set_option(s3: &Administration, name: S3Option, value: &str, is_confirmed: bool) -> Result<SharedOptions> {
    let mut options = s3.options().await?;
    match name {
        S3Option::IndexLeafKeys => {
            let invalid = || Error::invalid(format!("invalid index_leaf_keys `{value}`: expected a positive integer"));
            options.index_leaf_keys = value.parse().map_err(|_| invalid())?;
        }
        S3Option::InlineObjectBytes => options.inline_object_bytes = types::parse_size(value)?,
        S3Option::InlinePoolBytes => {
            options.inline_pool_bytes = (value != "auto").then(|| types::parse_size(value)).transpose()?;
        }
        S3Option::LifecycleDay => {
            options.lifecycle_day = types::parse_duration(value)?;
            if options.lifecycle_day < Duration::from_secs(86_400) && !is_confirmed {
                return Err(Error::invalid(
                    "a shorter day makes the rules of all buckets delete objects early; \
                         pass --yes-i-really-mean-it on a test cluster",
                ));
            }
        }
    }
    s3.set_options(&options).await?;
    Ok(options)
}

async fn option(s3: &Administration, command: S3OptionCommand, console: Console) -> Result<()> {
    let options = match command {
        S3OptionCommand::Ls => s3.options().await?,
        S3OptionCommand::Set { name, value, yes_i_really_mean_it } => {
            set_option(s3, name, &value, yes_i_really_mean_it).await?
        }
    };
    let (keys, seconds) = (options.index_leaf_keys, options.lifecycle_day.as_secs_f64());
    let (object, pool) = (options.inline_object_bytes, options.inline_pool_bytes);
    console.show(
        || {
            let pool = option_text(&options, S3Option::InlinePoolBytes);
            format!(
                "index_leaf_keys      {keys}\ninline_object_bytes  {object}\ninline_pool_bytes    {pool}\n\
                 lifecycle_day        {seconds}s\n"
            )
        },
        || {
            json!({
                "index_leaf_keys": keys,
                "inline_object_bytes": object,
                "inline_pool_bytes": pool,
                "lifecycle_day_seconds": seconds,
            })
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_option_table_has_exactly_the_options_of_the_gateways() {
        for option in DeclaredOption::all() {
            assert_eq!(
                gateway_option(&option).is_some(),
                option.scope == map::OptionScope::Gateways,
                "{}",
                option.name
            );
        }
        let declared = DeclaredOption::all().filter_map(|option| gateway_option(&option));
        assert_eq!(declared.count(), S3Option::value_variants().len());
    }
}
