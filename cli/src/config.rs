//! `ika config` for the settings that the monitors do not store, and `config help` without a cluster.
//!
//! | Scope | Stored in | Target |
//! | --- | --- | --- |
//! | `daemon` | the cluster map | any |
//! | `cluster` | the cluster map | `global` |
//! | `s3` | the S3 meta pool | `global` |
//! | `host` | `ika.toml` of this host | a role, or a daemon of this host |

mod host;

use std::time::Duration;

use cli_text::figures::{Side::Left, table};
use client::{CommandReply, Config, Error, Result};
use map::{DeclaredOption, OptionScope, Takes};
use replies::config::OptionHelp;
use serde::Serialize;
use serde_json::{Value, json};

use crate::{call::Call, console::Console, monitor, s3_storage};
use host::HostOption;
pub use host::HostSettings;

/// How long `config dump` waits for the S3 pools. It must also work while PGs are down.
const S3_WAIT_MAX: Duration = Duration::from_secs(5);

/// A row of `config help`.
#[derive(Debug, Serialize)]
struct Description {
    #[serde(flatten)]
    help: OptionHelp,
    /// The kinds of daemon that read the option.
    readers: Vec<&'static str>,
    scope: &'static str,
}

impl Description {
    fn of(option: DeclaredOption) -> Self {
        let (scope, readers) = match option.scope {
            OptionScope::Daemon(option) => ("daemon", option.readers().iter().map(|kind| kind.name()).collect()),
            OptionScope::Gateways => ("s3", vec!["s3"]),
            _ if option.name == map::IDLE_DISK_SLEEP => ("cluster", vec!["s3", "agent"]),
            _ => ("cluster", vec!["osd"]),
        };
        let help = OptionHelp {
            name: option.name.to_owned(),
            kind: option.kind().to_owned(),
            accepts: option.expectation(),
            default: option.default_text(),
            desc: option.effect.to_owned(),
            can_update_at_runtime: option.takes == Takes::AtOnce,
            since: option.since.to_owned(),
        };
        Self { help, readers, scope }
    }
}

/// Runs `ika config`.
pub(crate) async fn run(call: &Call<'_>) -> Result<()> {
    if let Some(outcome) = run_locally(call) {
        return outcome;
    }
    let reply = match Box::pin(s3_storage::configure(call.cluster().await?, &call.words)).await? {
        Some(reply) => reply,
        None => monitor::send(call).await?,
    };
    monitor::print(call, &complete(call, reply).await?).await
}

/// Executes the `config` commands that need no monitor. Returns `None` for all other commands.
fn run_locally(call: &Call<'_>) -> Option<Result<()>> {
    let (connection, host, console) = (&call.options.connection, call.program.host, call.console);
    let ([_, verb, arguments @ ..], None) = (&call.words[..], &call.options.output) else { return None };
    let options = HostOption::all(host);
    let all = || DeclaredOption::all().map(Description::of).chain(options.iter().map(HostOption::describe));
    match (*verb, arguments) {
        ("help", []) => Some(list(&all().collect::<Vec<_>>(), console)),
        ("help", [name]) if !name.starts_with('-') => {
            let wanted = name.replace(['-', ' '], "_");
            match all().find(|option| option.help.name == wanted) {
                Some(option) => Some(show(&call.words, &json!(option), console)),
                // The monitors suggest a name, and those of a later release may know this one.
                None if Config::find(connection.config.as_deref()).is_ok() => None,
                None => {
                    Some(Err(Error::invalid(format!("unknown option `{name}`; `ika config help` lists the options"))))
                }
            }
        }
        ("set" | "get" | "rm", [target, rest @ ..]) => {
            let name = rest.first()?;
            if HostOption::find(&options, name).is_none() {
                return host::unknown_option(&options, target, name).map(Err);
            }
            let host = host?;
            let run = |config: Config| host::execute(host, &options, &config.folder, [*verb, *target], rest, console);
            Some(connection.load_config().and_then(run))
        }
        _ => None,
    }
}

fn show(words: &[&str], value: &Value, console: Console) -> Result<()> {
    if console.format.is_json() { console.json(value) } else { console.data(&cli_text::text(words, "", value)?) }
}

fn list(options: &[Description], console: Console) -> Result<()> {
    let head = [("OPTION", Left), ("SCOPE", Left), ("DESCRIPTION", Left)];
    let row = |option: &Description| {
        let help = &option.help;
        vec![help.name.clone(), option.scope.to_owned(), help.desc.clone()]
    };
    console.show(|| table(&head, options.iter().map(row)), || json!(options))
}

/// Adds the settings of S3 and of this host to the reply to `config ls` or `config dump`. A source that cannot be read
/// gets a warning.
async fn complete(call: &Call<'_>, reply: CommandReply) -> Result<CommandReply> {
    let (cluster, host, console) = (call.cluster().await?, call.program.host, call.console);
    let mut more: Vec<Value> = Vec::new();
    if call.words == ["config", "ls"] {
        more.extend(HostOption::all(host).iter().map(|option| json!(option.name)));
    } else if call.words == ["config", "dump"] {
        let late = |_| Error::retry("its pools do not reply");
        let of_s3 =
            tokio::time::timeout(S3_WAIT_MAX, s3_storage::changed_options(cluster)).await.map_err(late).flatten();
        let of_host =
            host.map_or(Ok(Vec::new()), |host| host::settings(host, &call.options.connection.load_config()?.folder));
        for (source, settings) in [("S3", of_s3), ("this host", of_host)] {
            match settings {
                Ok(settings) => more.extend(settings.iter().map(|setting| json!(setting))),
                Err(error) => console.remark(&format!("warning: the options of {source} are omitted: {error}")),
            }
        }
    }
    if more.is_empty() {
        return Ok(reply);
    }
    let mut rows: Vec<Value> = serde_json::from_slice(&reply.output)
        .map_err(|error| Error::internal(format!("cannot parse the reply: {error}")))?;
    rows.extend(more);
    Ok(CommandReply { output: json!(rows).to_string().into(), ..reply })
}
