//! Keeps the lost omap entries of an object from reading as absent (decision 0720).

use types::{Error, ObjectId};
use wire::{LOST_OMAP_XATTR, OpFailure, SubOp};

use crate::write::ObjectState;

fn depends_on_omap(step: &SubOp) -> bool {
    matches!(
        step,
        SubOp::OmapGet { .. }
            | SubOp::OmapGetKeys(_)
            | SubOp::OmapGetRange { .. }
            | SubOp::OmapGetNames { .. }
            | SubOp::CompareOmap { .. }
            | SubOp::Call { .. }
    )
}

/// Fails an operation that depends on an incomplete omap, unless it shows that its client knows of the loss.
pub(crate) fn check_omap_is_whole(object: &ObjectId, state: &ObjectState, steps: &[SubOp]) -> Result<(), OpFailure> {
    let mark = LOST_OMAP_XATTR.as_bytes();
    let is_marked = state.existing.as_ref().is_some_and(|existing| existing.meta.xattrs.contains_key(mark));
    let names_mark = |step: &SubOp| matches!(step, SubOp::GetXattr(name) | SubOp::RemoveXattr(name) if name == mark);
    if !is_marked || !steps.iter().any(depends_on_omap) || steps.iter().any(names_mark) {
        return Ok(());
    }
    let error = Error::damaged(format!(
        "object `{}` has lost omap entries in a salvage; run `ika image pool repair POOL`, `ika s3 repair` or \
         `ika fs check FS --repair` if it belongs to such a service, and else `ika affected --forget-lost`, or remove \
         its xattr `{LOST_OMAP_XATTR}`",
        object.name
    ));
    // Callers take the failure of a comparison's step for a mismatch.
    Err(OpFailure { error, step: None })
}
