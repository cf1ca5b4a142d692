//! The invariants of an index's headers, checked after every write.
//!
//! A client can send any request and can overwrite the objects of an index. A header that is invalid by itself is
//! therefore an error. Only rules that the class keeps for every input and every stored state are assertions.

use types::{Error, Result};

use super::format::{Header, Leaf, Root, State};

/// The next value of a version, an epoch or an id.
pub(super) fn increment(counter: u64) -> Result<u64> {
    counter.checked_add(1).ok_or_else(|| Error::damaged("a counter of an index is exhausted"))
}

/// Refuses a leaf whose state contradicts its range or its size.
pub(super) fn check_leaf(leaf: &Leaf) -> Result<()> {
    let is_below = |key: &Vec<u8>, bound: &Option<Vec<u8>>| bound.as_ref().is_none_or(|bound| key < bound);
    let fault = match &leaf.state {
        State::Copying(split) if !is_below(&split.at, &leaf.high) => "its split key is outside its range",
        State::Linked { right_high, .. } if !leaf.high.as_ref().is_some_and(|high| is_below(high, right_high)) => {
            "its right neighbour has no range"
        }
        State::Frozen if leaf.usage.keys > 0 => "it is frozen and has entries",
        State::Frozen if leaf.high.is_none() => "it is frozen and has no right neighbour",
        _ => return Ok(()),
    };
    Err(Error::damaged(format!("an index leaf is inconsistent: {fault}")))
}

/// Asserts that one successful call may have changed the header `old` into `new`.
pub(super) fn assert_step(old: &Header, new: &Header) {
    match (old, new) {
        (Header::Root(old), Header::Root(new)) => assert_root_step(old, new),
        (Header::Leaf(old), Header::Leaf(new)) => assert_leaf_step(old, new),
        _ => panic!("an object of an index never changes its kind"),
    }
}

fn assert_root_step(old: &Root, new: &Root) {
    assert_eq!((old.instance, old.settings), (new.instance, new.settings), "an index's parameters are fixed");
    assert!(new.next_leaf >= old.next_leaf, "leaf ids are never reused");
    assert!(!old.closed || old == new, "a closed index gets no new leaves and stays closed");
}

fn assert_leaf_step(old: &Leaf, new: &Leaf) {
    assert_eq!(old.settings, new.settings, "an index's parameters are fixed");
    assert!(new.version >= old.version, "a late transfer never replaces a newer one");
    assert!(new.epoch >= old.epoch, "a fenced spare leaf stays fenced");
    match (&old.state, &new.state) {
        // An import sets the range and the size.
        (State::Hidden(source), State::Hidden(same)) => return assert_eq!(source, same, "a split has one source"),
        (State::Copying(split), State::Linked { right, right_high }) => {
            assert_eq!(*right, split.target, "a split commits to its own target");
            assert_eq!((new.high.as_ref(), right_high), (Some(&split.at), &old.high), "both halves cover the range");
            return assert_eq!(new.usage, old.usage.minus(split.upper), "only the moved entries leave");
        }
        (State::Hidden(_), State::Live) => assert!(new.version > 0, "only a leaf with a copy becomes visible"),
        (State::Live, State::Copying(_)) => assert!(new.epoch > old.epoch, "a split fences all other spare leaves"),
        (State::Live, State::Frozen) => {
            assert!(new.usage.keys == 0 && new.high.is_some(), "only an empty leaf with a neighbour is removed")
        }
        (State::Copying(before), State::Copying(after)) => {
            assert_eq!((before.target, &before.at), (after.target, &after.at), "a split keeps its target and key");
            let advances = after.cursor.is_none() || (before.cursor.is_some() && after.cursor >= before.cursor);
            assert!(advances, "the first pass of a split never goes back");
        }
        (State::Frozen, State::Frozen) => assert_eq!(old.version, new.version, "a frozen leaf takes no batch"),
        (State::Linked { .. }, State::Live) => {}
        (before, after) => assert_eq!(before, after, "a leaf has no such transition"),
    }
    assert_eq!(old.high, new.high, "only the commit of a split changes the bound of a visible leaf");
    assert!(old.usage == new.usage || new.version > old.version, "every change of entries raises the version");
}
