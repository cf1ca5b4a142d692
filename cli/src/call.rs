//! One command with the monitors' grammar: its words, and its connection, which opens at the first use.

use std::{pin::pin, process::ExitCode, time::Duration};

use client::{Cluster, Config, Error, Result};
use replies::commands::find;
use tokio::{sync::OnceCell, time::timeout};

use crate::{
    ArgumentCheck, CommandTree, Console, HostSettings,
    arguments::WordOptions,
    connection::{START_WAIT, STATUS_START_WAIT},
    monitor, offline, quorum, rows,
};

/// How long a command that this program does not know waits for monitors that might know it.
const UNKNOWN_COMMAND_WAIT: Duration = Duration::from_secs(3);
/// How long `--help` waits for the monitors before it prints this program's own text.
const HELP_WAIT: Duration = Duration::from_secs(8);

/// What the program around this crate contributes.
#[derive(Clone, Copy)]
pub(crate) struct Program<'a> {
    pub commands: Option<CommandTree>,
    pub check: ArgumentCheck,
    pub host: Option<&'a dyn HostSettings>,
}

pub(crate) struct Call<'a> {
    pub program: Program<'a>,
    pub options: WordOptions,
    pub words: Vec<&'a str>,
    pub console: Console,
    row: Option<&'static rows::Row>,
    connected: OnceCell<(Config, Cluster)>,
}

impl<'a> Call<'a> {
    pub fn new(program: Program<'a>, options: WordOptions, words: &'a [String]) -> Self {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let (console, row) = (options.connection.console(), find(rows::all(), |row| row.words, &words));
        Self { program, options, words, console, row, connected: OnceCell::new() }
    }

    pub async fn run(&self) -> Result<ExitCode> {
        let work = async {
            match self.row {
                _ if self.options.help => self.help().await.map(|()| ExitCode::SUCCESS),
                Some(row) => (row.run)(self).await,
                None => monitor::forward(self).await,
            }
        };
        let config = || self.connected.get().map(|(config, _)| config);
        quorum::unless_lost(config, self.options.connection.timeout, work).await
    }

    /// The words after the name of the row, which must be `COUNT`.
    pub fn arguments<const COUNT: usize>(&self) -> Result<[&'a str; COUNT]> {
        let (name, arguments) = self.row.map_or(("", ""), |row| (row.words, row.arguments));
        let usage: String = arguments.split_whitespace().map(|argument| format!(" <{argument}>")).collect();
        let given = self.words[name.split_whitespace().count()..].try_into();
        given.map_err(|_| Error::invalid(format!("invalid arguments: expected `{name}{usage}`")))
    }

    /// Connects at the first call. If that is slow or fails, a mistyped command is the more useful error.
    pub async fn cluster(&self) -> Result<&Cluster> {
        let check = || self.program.commands.map_or(Ok(()), |all| offline::check(&all(), &self.words));
        let mut connecting = pin!(self.connect());
        let connected = match timeout(UNKNOWN_COMMAND_WAIT, &mut connecting).await {
            Ok(connected) => connected,
            Err(_) => check().map(|()| connecting)?.await,
        };
        connected
            .or_else(|error| check().and(offline::check_arguments(self.program.check, &self.words)).and(Err(error)))
    }

    async fn connect(&self) -> Result<&Cluster> {
        let connect = async || {
            let config = self.options.connection.load_config()?;
            let is_status = self.row.is_some_and(|row| row.words == "status");
            let start_wait = if is_status { STATUS_START_WAIT } else { START_WAIT };
            self.options.connection.connect_to(&config, start_wait).await.map(|cluster| (config, cluster))
        };
        Ok(&self.connected.get_or_try_init(connect).await?.1)
    }

    /// Prefers the monitors' description of their commands, because they may run a newer release.
    async fn help(&self) -> Result<()> {
        let own = match self.program.commands {
            all if self.row.is_some_and(|row| row.own.is_some()) => all.unwrap_or(crate::tree),
            Some(all) if !self.console.format.is_json() => match timeout(HELP_WAIT, self.connect()).await {
                Ok(Ok(cluster)) => return monitor::help(self, cluster).await,
                _ => all,
            },
            _ => return monitor::help(self, self.connect().await?).await,
        };
        self.console.data(&offline::help(&own(), &self.words)?)
    }
}
