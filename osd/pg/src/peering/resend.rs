//! Retransmits the peering messages and monitor requests that got no reply.

use wire::PgBody;

use super::{PeeringHandler, Stage};
use crate::{Action, PeerId};

impl PeeringHandler<'_> {
    /// Resends to a peer whose connection was reset.
    pub(crate) fn resend_peering_to(&mut self, osd: PeerId) {
        if let Some(asked_at) = self.peering.queried.get_mut(&osd) {
            *asked_at = self.out.now;
            self.out.send(self.view, osd, PgBody::QueryInfo);
        }
        if self.peering.log_from.is_some_and(|(from, _)| from == osd) {
            self.peering.log_from = Some((osd, self.out.now));
            self.ask_log(osd);
        }
        if self.peering.stage == Stage::Activating {
            self.resend_activation(osd);
        }
    }

    /// Resends whatever the current stage waits for.
    pub(crate) fn resend_peering(&mut self) {
        match self.peering.stage {
            Stage::Waiting | Stage::Replica | Stage::Incomplete | Stage::Diverged | Stage::Active | Stage::Peered => {}
            Stage::GetInfo | Stage::Down => {
                let asked: Vec<PeerId> = self.peering.queried.keys().copied().collect();
                for osd in asked {
                    self.out.send(self.view, osd, PgBody::QueryInfo);
                }
            }
            Stage::WaitActing => self.resend_acting_wish(),
            Stage::GetLog => {
                if let Some((from, _)) = self.peering.log_from {
                    self.ask_log(from);
                }
            }
            Stage::WaitProof => self.want_up_thru(),
            Stage::Activating => {
                for osd in self.view.write_members() {
                    self.resend_activation(osd);
                }
                if self.peering.created_said {
                    self.out.act(Action::Created);
                }
            }
        }
    }

    /// Repeats the request for a pg_temp.
    pub(crate) fn resend_acting_wish(&mut self) {
        if let Some(wish) = &self.peering.acting_wanted {
            self.out.act(Action::WantPgTemp(wish.clone()));
        }
    }
}
