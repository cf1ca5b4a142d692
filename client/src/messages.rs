//! Typed control messages, for the daemons and commands of ika itself.

use telemetry::clock::boot_clock_now;
use types::{Result, Time};
use wire::{CommandId, ConditionReport, ControlMessage, MessageReply, is_unknown_message};

use crate::{Cluster, monitors::Monitors};

impl Cluster {
    /// Sends a message to the monitors, and repeats it until they reply. Monitors that do not know the message give an
    /// error for which [`is_unknown_message`](crate::is_unknown_message) holds.
    #[doc(hidden)]
    pub async fn send_message(&self, message: ControlMessage) -> Result<MessageReply> {
        self.ask_monitors(message).await?.try_into()
    }

    /// A new id for a message that must take effect at most once.
    #[doc(hidden)]
    pub fn next_command_id(&self) -> CommandId {
        self.asker().next()
    }

    /// Raises the health check `code` for `subject`. An empty `detail` withdraws the report.
    #[doc(hidden)]
    pub async fn report_condition(&self, code: &str, subject: &str, detail: &str) -> Result<()> {
        let deadline = self.monitor_timeout().map(|timeout| boot_clock_now() + timeout);
        Box::pin(report(self.monitors(), ConditionReport::new(code, subject, detail), deadline)).await
    }
}

/// Sends a report. Older monitors get it as a command, if they have one for it.
pub(crate) async fn report(monitors: &Monitors, report: ConditionReport, deadline: Option<Time>) -> Result<()> {
    let command = report.to_command();
    match (monitors.send(ControlMessage::Report(report).into(), deadline).await, command) {
        (Err(error), Some(command)) if is_unknown_message(&error) => monitors.ask(command, deadline).await.map(drop),
        (reply, _) => reply.map(drop),
    }
}
