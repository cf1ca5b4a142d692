//! `ika image feature …` and `ika image config …`

use block::ImageOption;
use clap::Subcommand;
use client::{Error, Result};
use serde_json::json;

use super::session::Session;
use crate::figures::{Side::Left, table};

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
}

#[derive(Debug, Subcommand)]
pub(super) enum ConfigCommand {
    /// Show a stored option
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
    #[command(visible_alias = "ls")]
    List {
        /// The image
        image: String,
    },
}

pub(super) async fn run(session: &Session, command: SettingsCommand) -> Result<()> {
    let (image, features, enabled) = match command {
        SettingsCommand::Config(ConfigLevel::Image(command)) => return configure(session, command).await,
        SettingsCommand::Feature(FeatureCommand::Enable { image, features }) => (image, features, true),
        SettingsCommand::Feature(FeatureCommand::Disable { image, features }) => (image, features, false),
    };
    session.open(&session.image_spec(&image)?).await?.update_features(&features, enabled).await
}

async fn configure(session: &Session, command: ConfigCommand) -> Result<()> {
    let open = async |image: &str| session.open(&session.image_spec(image)?).await;
    match command {
        ConfigCommand::Set { image, key, value } => open(&image).await?.option_set(&key, &value).await,
        ConfigCommand::Remove { image, key } => open(&image).await?.option_remove(&key).await,
        ConfigCommand::Get { image, key } => {
            let found =
                open(&image).await?.options().await?.into_iter().find(|option| option.is_stored && option.name == key);
            let value = found.ok_or_else(|| Error::not_found(format!("`{key}` is not set in image `{image}`")))?.value;
            session.console.show(|| format!("{value}\n"), || json!(value))
        }
        ConfigCommand::List { image } => {
            let options = open(&image).await?.options().await?;
            let source = |option: &ImageOption| if option.is_stored { "image" } else { "config" };
            let rows = options.iter().map(|it| vec![it.name.clone(), it.value.clone(), source(it).to_owned()]);
            let values = options.iter().map(|it| json!({ "name": it.name, "value": it.value, "source": source(it) }));
            session
                .console
                .show(|| table(&[("Name", Left), ("Value", Left), ("Source", Left)], rows), || values.collect())
        }
    }
}
