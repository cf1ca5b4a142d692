//! `osd accept-rollback` (decision 0621).

use types::{Error, Result};

use super::{Arguments, CommandAnswer, Draft, View, answer_status};
use crate::{model::entry::encode_json, reports::rollbacks::load};

/// The OSD need not exist any more, because its record outlasts it.
pub(crate) fn accept(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let osd = arguments.osd("id");
    let (key, mut record) = load(view.state, draft, osd)?;
    if record.reported.is_empty() {
        return Err(Error::not_found(format!("no rollback of osd.{osd} is recorded; `ika health detail` lists them")));
    }
    record.unaccepted.clear();
    draft.set_key(key, Some(encode_json(&record)));
    Ok(answer_status(format!("accepted the rollback of osd.{osd}")))
}
