//! The leader's handling of typed control messages.

use types::{EntityName, Error, Release, Result, Time};
use wire::{ControlMessage, ControlReply, unknown_message};

use super::{Action, Leader, Token};
use crate::{health, model::state::State, planning::managers};

/// The origin of a typed message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sender {
    /// Names the message until it has a reply.
    pub token: Token,
    /// The authenticated sender.
    pub asker: EntityName,
    /// The sender's release.
    pub release: Option<Release>,
}

impl Leader {
    /// Like [`Self::handle`], for a typed message. [`Event`](super::Event) is exhaustive and cannot carry one.
    #[doc(hidden)]
    pub fn handle_message(
        &mut self,
        now: Time,
        wall_ms: u64,
        state: &State,
        sender: Sender,
        message: ControlMessage,
        actions: &mut Vec<Action>,
    ) {
        self.advance(now, wall_ms, state);
        if let Err(error) = self.accept_message(now, state, &sender, message, actions) {
            actions.push(Action::Answer { token: sender.token, reply: ControlReply::Failed(error) });
        }
        self.plan_if_due(now, state, actions);
    }

    fn accept_message(
        &mut self,
        now: Time,
        state: &State,
        sender: &Sender,
        message: ControlMessage,
        actions: &mut Vec<Action>,
    ) -> Result<()> {
        let map =
            state.map().ok_or_else(|| Error::retry("the cluster is still bootstrapping; try again in a moment"))?;
        sender.release.map_or(Ok(()), |release| state.check_release(&sender.asker, release))?;
        match message {
            ControlMessage::Report(report) => {
                state.check_map_access(&sender.asker)?;
                health::note_report(&mut self.memory.reports, now, state, &sender.asker, &report)?;
                actions.push(Action::Answer { token: sender.token, reply: ControlReply::Done });
                Ok(())
            }
            ControlMessage::Record { id, request } => {
                self.handle_record((now, state), sender.clone(), (id, request), actions);
                Ok(())
            }
            ControlMessage::Statistics(update) => {
                let reply = managers::note_update(now, &mut self.memory, map, &sender.asker, *update)?;
                self.attention |= self.memory.assessor.is_waiting();
                actions.push(Action::Answer { token: sender.token, reply: reply.into() });
                Ok(())
            }
            _ => Err(unknown_message()),
        }
    }
}
