//! `ika image feature …` and `ika image config …`

use block::{ImageOption, OptionSource};
use clap::Subcommand;
use client::{Error, Result};
use serde_json::json;

use super::session::Session;
use crate::{
    Declare,
    Effect::Reads,
    figures::{Side::Left, table},
};

#[derive(Debug, Subcommand)]
pub(super) enum SettingsCommand {
    /// Change an image's features
    #[command(subcommand)]
    Feature(FeatureCommand),
    /// Manage configuration options
    #[command(subcommand)]
    Config(ConfigLevel),
}

#[derive(Debug, Subcommand)]
pub(super) enum FeatureCommand {
    /// Enable features
    Enable {
        /// The image
        image: String,
        /// Any of exclusive-lock, object-map, fast-diff and deep-flatten
        #[arg(required = true, value_delimiter = ',')]
        features: Vec<String>,
    },
    /// Disable features; without exclusive-lock, several clients write at once
    Disable {
        /// The image
        image: String,
        /// Any of exclusive-lock, object-map, fast-diff and deep-flatten
        #[arg(required = true, value_delimiter = ',')]
        features: Vec<String>,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum ConfigLevel {
    /// Manage the options that are stored in an image
    #[command(subcommand)]
    Image(ConfigCommand),
    /// Manage the options for all images of a pool
    #[command(subcommand)]
    Pool(PoolConfigCommand),
}

#[derive(Debug, Subcommand)]
pub(super) enum PoolConfigCommand {
    /// Show a stored option
    #[command(effect = Reads)]
    Get {
        /// The pool
        #[arg(value_name = "POOL")]
        pool_name: String,
        /// The option, such as rbd_qos_iops_limit or rbd_default_data_pool
        key: String,
    },
    /// Store an option
    Set {
        /// The pool
        #[arg(value_name = "POOL")]
        pool_name: String,
        /// The option, such as rbd_qos_iops_limit or rbd_default_data_pool
        key: String,
        /// Its value
        value: String,
    },
    /// Remove a stored option
    #[command(visible_alias = "rm")]
    Remove {
        /// The pool
        #[arg(value_name = "POOL")]
        pool_name: String,
        /// The option, such as rbd_qos_iops_limit or rbd_default_data_pool
        key: String,
    },
    /// List the I/O limits and the stored options
    #[command(effect = Reads, visible_alias = "ls")]
    List {
        /// The pool
        #[arg(value_name = "POOL")]
        pool_name: String,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum ConfigCommand {
    /// Show a stored option
    #[command(effect = Reads)]
    Get {
        /// The image
        image: String,
        /// The option, such as rbd_qos_iops_limit
        key: String,
    },
    /// Store an option
    Set {
        /// The image
        image: String,
        /// The option, such as rbd_qos_iops_limit
        key: String,
        /// Its value
        value: String,
    },
    /// Remove a stored option
    #[command(visible_alias = "rm")]
    Remove {
        /// The image
        image: String,
        /// The option, such as rbd_qos_iops_limit
        key: String,
    },
    /// List the I/O limits and the stored options
    #[command(effect = Reads, visible_alias = "ls")]
    List {
        /// The image
        image: String,
    },
}

pub(super) async fn run(session: &Session, command: SettingsCommand) -> Result<()> {
    let (image, features, enabled) = match command {
        SettingsCommand::Config(ConfigLevel::Image(command)) => return configure(session, command).await,
        SettingsCommand::Config(ConfigLevel::Pool(command)) => return configure_pool(session, command).await,
        SettingsCommand::Feature(FeatureCommand::Enable { image, features }) => (image, features, true),
        SettingsCommand::Feature(FeatureCommand::Disable { image, features }) => (image, features, false),
    };
    session.open(&session.image_spec(&image)?).await?.update_features(&features, enabled).await
}

async fn configure(session: &Session, command: ConfigCommand) -> Result<()> {
    let open = async |image: &str| session.open(&session.image_spec(image)?).await;
    let options = async |image: &str| session.open_read_only(&session.image_spec(image)?).await?.options().await;
    match command {
        ConfigCommand::Set { image, key, value } => open(&image).await?.option_set(&key, &value).await,
        ConfigCommand::Remove { image, key } => open(&image).await?.option_remove(&key).await,
        ConfigCommand::Get { image, key } => show(session, options(&image).await?, OptionSource::Image, &image, &key),
        ConfigCommand::List { image } => list(session, &options(&image).await?),
    }
}

async fn configure_pool(session: &Session, command: PoolConfigCommand) -> Result<()> {
    use PoolConfigCommand::{Get, List, Remove, Set};
    let (Get { pool_name, .. } | Set { pool_name, .. } | Remove { pool_name, .. } | List { pool_name }) = &command;
    if !session.pool_spec(Some(pool_name)).1.is_empty() {
        return Err(Error::invalid("options apply to a whole pool: expected no namespace"));
    }
    let images = session.pool(Some(pool_name)).await?;
    match &command {
        Set { key, value, .. } => images.pool_option_set(key, value).await,
        Remove { key, .. } => images.pool_option_remove(key).await,
        Get { key, .. } => show(session, images.pool_options().await?, OptionSource::Pool, pool_name, key),
        List { .. } => list(session, &images.pool_options().await?),
    }
}

fn source_name(source: OptionSource) -> &'static str {
    match source {
        OptionSource::Image => "image",
        OptionSource::Pool => "pool",
        _ => "config",
    }
}

fn show(session: &Session, options: Vec<ImageOption>, source: OptionSource, owner: &str, key: &str) -> Result<()> {
    let found = options.into_iter().find(|option| option.source == source && option.name == key);
    let value = found
        .ok_or_else(|| Error::not_found(format!("`{key}` is not set in {} `{owner}`", source_name(source))))?
        .value;
    session.console.show(|| format!("{value}\n"), || json!(value))
}

fn list(session: &Session, options: &[ImageOption]) -> Result<()> {
    let rows = options.iter().map(|it| vec![it.name.clone(), it.value.clone(), source_name(it.source).to_owned()]);
    let values =
        options.iter().map(|it| json!({ "name": it.name, "value": it.value, "source": source_name(it.source) }));
    session.console.show(|| table(&[("Name", Left), ("Value", Left), ("Source", Left)], rows), || values.collect())
}
