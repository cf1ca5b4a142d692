//! `ika alert`

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{Args, Subcommand};
use cli::{Declare, Effect::Reads};
use client::{Result, read_pem_input, read_text_input};
use mgr_alerts::{Alerts, Destination, Kind, Listed};
use serde_json::json;

use crate::{
    arguments::Family,
    invocation::Invocation,
    text::{or_dash, table},
};

/// `ika alert`
pub type AlertCommand = Family<AlertVerb>;

#[derive(Debug, Subcommand)]
pub enum AlertVerb {
    /// Add a destination that is told when a health check appears, worsens and clears, or that gets a periodic ping
    Add(Box<Add>),
    /// List the destinations and whether they work, without their secrets
    #[command(effect = Reads)]
    Ls,
    /// Send a test from the active manager, and wait for the result
    Test(Named),
    /// Remove a destination and its secrets
    Rm(Named),
}

#[derive(Debug, Args)]
pub struct Named {
    /// The destination's name
    #[arg(value_name = "NAME")]
    destination: String,
}

#[derive(Debug, Args)]
pub struct Add {
    #[command(flatten)]
    named: Named,
    /// An HTTP or HTTPS URL; for mail smtp://HOST with STARTTLS, smtps://HOST or smtp+plain://HOST; `-` reads it from
    /// standard input
    url: String,
    /// Send as webhook, slack, ntfy, mail or ping [default: by the URL, or else webhook]
    #[arg(long, value_name = "KIND")]
    kind: Option<Kind>,
    /// Send mail to these addresses
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    to: Vec<String>,
    /// Send mail from this address [default: the first recipient]
    #[arg(long, value_name = "ADDRESS")]
    from: Option<String>,
    /// Sign in as this user
    #[arg(long, value_name = "USER", requires = "password_file")]
    user: Option<String>,
    /// Read the user's password, or else a bearer token, from this file, or from standard input for `-`
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Trust only the certificate authorities in this PEM file
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Report a health check once it has lasted this long [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = types::parse_duration)]
    delay: Option<Duration>,
    /// Ping at this interval [default: 1m]
    #[arg(long, value_name = "DURATION", value_parser = types::parse_duration)]
    every: Option<Duration>,
    /// Change the destination if it exists
    #[arg(long)]
    replace: bool,
}

fn read_line(file: &Path) -> Result<String> {
    Ok(read_text_input(file)?.trim_end_matches(['\r', '\n']).to_owned())
}

impl Add {
    fn destination(&self) -> Result<Destination> {
        let url = if self.url == "-" { read_line(Path::new("-"))? } else { self.url.clone() };
        let mut destination = Destination::new(&url, self.kind);
        (destination.to, destination.from, destination.user) = (self.to.clone(), self.from.clone(), self.user.clone());
        destination.password = self.password_file.as_deref().map(read_line).transpose()?;
        destination.authorities = self.ca_file.as_deref().map(read_pem_input).transpose()?;
        (destination.delay, destination.every) = (self.delay, self.every);
        Ok(destination)
    }
}

pub(crate) async fn run(call: &Invocation<'_>, verb: &AlertVerb) -> Result<()> {
    let alerts = Alerts(call.cluster().await?);
    let (name, text) = match verb {
        AlertVerb::Ls => return show(call, &alerts.list().await?),
        AlertVerb::Add(add) => {
            let name = &add.named.destination;
            alerts.add(name, add.destination()?, add.replace).await?;
            (name, format!("Added the destination {name}. Check it with `ika alert test {name}`."))
        }
        AlertVerb::Test(Named { destination: name }) => {
            alerts.test(name).await?;
            (name, format!("The destination {name} has accepted a test."))
        }
        AlertVerb::Rm(Named { destination: name }) => {
            alerts.remove(name).await?;
            (name, format!("Removed the destination {name}."))
        }
    };
    call.console.show(|| text, || json!({ "name": name }))
}

fn show(call: &Invocation<'_>, listed: &[Listed]) -> Result<()> {
    let row = |Listed { name, kind, server, to, state, error, .. }: &Listed| {
        let (kind, to) = (kind.map(|kind| kind.name().to_owned()), (!to.is_empty()).then(|| to.join(",")));
        [name.clone(), or_dash(kind), server.clone(), or_dash(to), (*state).to_owned(), or_dash(error.clone())]
    };
    call.console
        .show(|| table(["NAME", "KIND", "SERVER", "TO", "STATE", "ERROR"], listed.iter().map(row)), || json!(listed))
}
