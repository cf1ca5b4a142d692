//! Updates whose first expectation is a guess (decision 0825). They need OSDs of release 7.

use serde::{Deserialize, Serialize};
use types::{Error, Result, limits};

use super::{
    attachments::{self, AttachedWrite, Attachment},
    extended::{self, ExtendedWrite, Update},
    format::encode,
    messages::Reply,
};
use crate::Call;

/// The input of `guessed_write`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum GuessedWrite {
    /// Applies an update, and optionally replaces the attachment of one key that the update sets. If the first
    /// expectation does not hold, the reply is `Reply::Entries` with the first entry of its range, provided that this
    /// fits the output of a write.
    Update(Update, Option<(Vec<u8>, Attachment)>),
}

pub(super) fn write(call: &mut Call<'_, '_>, GuessedWrite::Update(update, attachment): GuessedWrite) -> Result<Reply> {
    let range = update.expectations.first().map(|guess| (guess.from.clone(), guess.to.clone()));
    let (from, to) = range.ok_or_else(|| Error::invalid("invalid guess: expected an update with an expectation"))?;
    let wrong_guess = Reply::ConditionFailed(update.batch.conditions.len());
    let reply = match attachment {
        Some((key, attachment)) => attachments::write(call, AttachedWrite::Update(update, key, attachment))?,
        None => extended::write(call, ExtendedWrite::Update(update))?,
    };
    if reply != wrong_guess {
        return Ok(reply);
    }
    let entries = Vec::from_iter(extended::first_in(call, &from, &to)?.map(|(key, value)| (key, value.into())));
    let correction = Reply::Entries { entries, more: false, high: None };
    Ok(if encode(&correction).len() <= limits::CALL_OUTPUTS_REMEMBERED_BYTES_MAX { correction } else { reply })
}
