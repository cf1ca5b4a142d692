//! Monitor commands. Each takes effect at most once, however often it is resent and to whichever monitor.

mod words;

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use serde::de::DeserializeOwned;
use types::{
    Error, Result,
    error_text::{Feature, lacks},
};
use wire::{CommandAnswer, CommandId, CommandRequest, ControlRequest};

use crate::Cluster;

/// Named arguments as text; the monitors' command table validates them.
///
/// ```
/// # testing::run(async |pool| {
/// # let cluster = pool.cluster();
/// use client::CommandArguments;
///
/// let arguments = CommandArguments::from([("pool", "films")].map(|(name, value)| (name.into(), value.into())));
/// let answer = cluster.command("osd pool create", arguments, "").await?;
/// assert_eq!(answer.status, "pool 'films' created");
/// # Ok(())
/// # });
/// ```
pub type CommandArguments = BTreeMap<String, String>;

/// Gives commands their ids.
#[derive(Debug)]
pub(crate) struct Asker {
    /// Random bits of this process: commands exist before a client has a number.
    asker: u64,
    sequence: AtomicU64,
}

impl Asker {
    pub fn new(asker: u64) -> Self {
        Self { asker, sequence: AtomicU64::new(1) }
    }

    pub fn next(&self) -> CommandId {
        CommandId { asker: self.asker, sequence: self.sequence.fetch_add(1, Ordering::Relaxed) }
    }
}

impl Cluster {
    /// Executes a monitor command, such as `osd pool create` with `pool` = `demo`.
    ///
    /// The monitors split `prefix` at whitespace. Pass names from users in `arguments`, or use [`Self::command_line`].
    pub async fn command(
        &self,
        prefix: impl Into<String>,
        arguments: CommandArguments,
        input: impl Into<Bytes>,
    ) -> Result<CommandAnswer> {
        let id = self.asker().next();
        let request = CommandRequest { id, prefix: prefix.into(), arguments, input: input.into() };
        self.ask_monitors(ControlRequest::Command(request)).await?.into_answer()
    }

    /// Like [`Self::command`], with borrowed arguments and no input.
    #[doc(hidden)]
    pub async fn run_command(&self, prefix: &str, arguments: &[(&str, &str)]) -> Result<CommandAnswer> {
        self.ask_monitors(self.next_command_id().request(prefix, arguments, "")).await?.into_answer()
    }

    /// Executes a monitor command that is given as the words of a command line. Each word reaches the monitors as one
    /// argument, even if it is empty or contains spaces or quotes. After the word `--`, a value may begin with `--`.
    ///
    /// ```
    /// # testing::run(async |pool| {
    /// # let cluster = pool.cluster();
    /// cluster.command_line(&["log", "moved to Main  Street"], "").await?;
    /// let reply = cluster.command_line(&["log", "last", "20"], "").await?;
    /// assert!(String::from_utf8_lossy(&reply.output).contains("Main  Street"));
    /// # Ok(())
    /// # });
    /// ```
    pub async fn command_line(&self, words: &[impl AsRef<str>], input: impl Into<Bytes>) -> Result<CommandAnswer> {
        let (words, input): (Vec<&str>, Bytes) = (words.iter().map(AsRef::as_ref).collect(), input.into());
        let (prefix, arguments) = words::encode(&words);
        match self.command(prefix, arguments, input.clone()).await {
            Err(error) if lacks(&error, Feature::ExactWords) => {
                let commands = self.command_as("get_command_descriptions", CommandArguments::new()).await;
                let commands: Vec<_> =
                    commands.map_err(|error| error.context("pass a quoted argument to older monitors"))?;
                let (prefix, arguments) = words::by_name(&commands, &words)?;
                self.command(prefix, arguments, input).await
            }
            reply => reply,
        }
    }

    /// Executes a monitor command and deserializes its JSON output.
    pub async fn command_as<T: DeserializeOwned>(&self, prefix: &str, arguments: CommandArguments) -> Result<T> {
        let reply = self.command(prefix, arguments, Bytes::new()).await?;
        serde_json::from_slice(&reply.output)
            .map_err(|error| Error::internal(format!("cannot parse the reply to `{prefix}`: {error}")))
    }
}
