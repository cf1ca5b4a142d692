//! Retransmits the recovery and backfill messages that got no reply.

use types::Time;

use super::RecoveryHandler;
use crate::PeerId;

impl RecoveryHandler<'_> {
    /// Resends the pulls and pushes that were sent at or before a time: those of one peer, or all.
    pub(crate) fn resend_copies(&mut self, of: Option<PeerId>, sent_before: Time) {
        self.resend_salvages(sent_before);
        let is_meant = |osd: PeerId| of.is_none_or(|of| of == osd);
        let pulls = self.recovery.pulls.iter();
        let pulls: Vec<_> = pulls
            .filter(|(_, pull)| is_meant(pull.from) && pull.asked_at <= sent_before)
            .map(|(object, _)| object.clone())
            .collect();
        for object in pulls {
            self.ask_part(&object);
        }
        let pushes = self.recovery.pushes.iter();
        let pushes: Vec<_> = pushes
            .filter(|((_, target), push)| is_meant(*target) && push.sent_at <= sent_before)
            .map(|(key, _)| key.clone())
            .collect();
        for (object, target) in pushes {
            self.send_part(&object, target);
        }
    }

    /// Resends the backfill messages that were sent at or before a time.
    pub(crate) fn resend_backfills(&mut self, sent_before: Time) {
        for target in self.recovery.backfills.keys().copied().collect::<Vec<_>>() {
            self.resend_backfill(target, sent_before);
            self.mark_unfound(target);
        }
    }
}
