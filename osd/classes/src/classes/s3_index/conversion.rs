//! What a shard does while its bucket is copied to an ordered index. Needs OSDs of release 3.
//!
//! ```text
//! t          the newest attempt to convert the bucket, and whether the attempt is running
//! d<key>     the attempt has not yet seen the latest change of this object key
//! ```
//! A frozen shard has a header with an unknown version, so every release refuses to read or change it. Attempts are
//! numbered, and a step of an older attempt has no effect.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use types::{Error, Result};

use super::{Change, SHARD_KEY, decode, encode};
use crate::Call;

/// The method that takes a [`Conversion`] and returns whether the step took effect.
pub const CONVERT: &str = "convert";
/// The omap prefix of the keys that changed during an attempt.
pub const CHANGED_PREFIX: &[u8] = b"d";
/// The first byte of a frozen shard's header. The original header follows it.
pub const FROZEN: u8 = 2;

const ATTEMPT_KEY: &[u8] = b"t";

/// A step of the attempt with this number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Conversion {
    /// Ends all earlier attempts, and records the keys that change from now on.
    Track(u64),
    /// Refuses all reads and changes.
    Freeze(u64),
    /// Ends this and all earlier attempts. The shard serves requests again.
    Cancel(u64),
}

fn attempt(call: &Call<'_, '_>) -> Result<(u64, bool)> {
    call.omap_value(ATTEMPT_KEY)?.map_or(Ok((0, false)), |bytes| decode(&bytes))
}

pub(super) fn convert(call: &mut Call<'_, '_>, step: Conversion) -> Result<bool> {
    let header =
        call.omap_value(SHARD_KEY)?.ok_or_else(|| Error::not_found("the bucket index shard does not exist"))?;
    let original = header.strip_prefix(&[FROZEN]).unwrap_or(&header);
    let (newest, is_running) = attempt(call)?;
    let state = match step {
        Conversion::Freeze(number) if (number, true) == (newest, is_running) => {
            return call.omap_set_one(SHARD_KEY, [&[FROZEN], original].concat()).map(|()| true);
        }
        Conversion::Track(number) if number > newest => (number, true),
        Conversion::Cancel(number) if number >= newest => (number, false),
        _ => return Ok(false),
    };
    call.omap_set_one(SHARD_KEY, original.to_vec())?;
    call.omap_set_one(ATTEMPT_KEY, encode(&state))?;
    call.omap_remove_range(CHANGED_PREFIX, &[CHANGED_PREFIX[0] + 1])?;
    Ok(true)
}

/// The marks that a running attempt needs for a change.
pub(super) fn marks(call: &Call<'_, '_>, change: &Change) -> Result<Vec<(Vec<u8>, Bytes)>> {
    if !attempt(call)?.1 {
        return Ok(Vec::new());
    }
    let keys = match change {
        Change::Put { key, .. }
        | Change::PutPart { key, .. }
        | Change::Complete { key, .. }
        | Change::Abort { key, .. } => vec![key],
        Change::Begin(upload) => vec![&upload.key],
        Change::Delete { keys } => keys.iter().map(|(key, _)| key).collect(),
        Change::Make | Change::Close(_) | Change::Open(_) => Vec::new(),
    };
    let keys = keys.into_iter().filter(|key| key.len() <= super::KEY_BYTES_MAX);
    Ok(keys.map(|key| ([CHANGED_PREFIX, key].concat(), Bytes::new())).collect())
}
