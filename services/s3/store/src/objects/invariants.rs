//! What the gateway's own code guarantees about a change of the index (docs/internals/s3.md#assertions).
//!
//! A stored record may be damaged, and must stay removable. So a new version must be consistent only if the stored
//! versions from which it may be derived are consistent.

use client::classes::s3_index::{Data, Tag};

use super::{Edit, Version};
use crate::{encryption::stored_size, inline::is_inline};

impl Version {
    /// Whether the version's size agrees with its data, which may be plaintext or ciphertext.
    fn is_consistent(&self) -> bool {
        match self.data {
            Data::Nothing => self.is_marker || self.size == 0,
            _ if self.is_marker => false,
            Data::Parts { .. } => true,
            Data::Blob(blob) => {
                (1..1 << 62).contains(&self.size) && [self.size, stored_size(self.size)].contains(&blob.size)
            }
        }
    }
}

/// Asserts that data which the index does not reference yet has an unsettled tag. Otherwise a crash would leave data
/// that no orphan scan finds, or the index would reference data that has been removed.
pub(super) fn assert_new_data(data: Data, is_open: impl Fn(Tag) -> bool) {
    if let Data::Blob(blob) = data
        && !is_inline(data)
    {
        assert!(is_open(blob.tag), "a new blob has an unsettled tag in this gateway's write-intent record");
    }
}

impl Edit<'_> {
    /// `is_open` tells whether this gateway has issued a tag and not settled it.
    pub(super) fn assert_invariants(&self, is_open: impl Fn(Tag) -> bool) {
        let is_first_expectation = self.current.is_some() && self.expectations.is_empty();
        assert!(!self.is_guess || is_first_expectation, "a leaf corrects only the first expectation of an update");
        let Some(new) = self.new else {
            assert!(self.old.is_some() && self.completion.is_none(), "an edit without a new version is a deletion");
            return;
        };
        assert!(!self.is_oldest, "only a deletion requires the oldest version");
        if self.old.into_iter().chain(self.current.flatten()).all(Version::is_consistent) {
            assert!(new.is_consistent(), "the size of a new version agrees with its data");
        }
        if let Some(completion) = self.completion {
            let is_its_upload = matches!(new.data, Data::Parts { upload, .. } if upload == completion.upload.id);
            assert!(is_its_upload, "a completion stores the parts of its upload");
            assert!(completion.unused == new.unused_parts, "a completion discards only the parts that are unused");
        } else if self.old.is_none_or(|old| old.data != new.data) {
            assert!(!matches!(new.data, Data::Parts { .. }), "only a completion makes parts the data of a version");
            assert_new_data(new.data, is_open);
            if let Data::Blob(blob) = new.data
                && new.is_inline()
            {
                let attached = new.inline.as_ref().map(|bytes| bytes.len() as u64);
                assert_eq!(attached, Some(blob.size), "new inline data is attached whole");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use client::classes::s3_index::Blob;

    use super::*;
    use crate::objects::{Completion, Upload};

    const OPEN: Tag = Tag { writer: 1, sequence: 1 };
    const SETTLED: Tag = Tag { writer: 1, sequence: 2 };

    fn object(tag: Tag, stored: u64, size: u64) -> Version {
        Version { data: Data::Blob(Blob { tag, size: stored, piece_bytes: 10 }), size, ..Version::default() }
    }

    fn holds(old: Option<&Version>, new: Option<&Version>, completion: Option<Completion<'_>>) -> bool {
        let edit = Edit { old, new, completion, ..Edit::default() };
        catch_unwind(AssertUnwindSafe(|| edit.assert_invariants(|tag| tag == OPEN))).is_ok()
    }

    #[test]
    fn a_new_version_needs_whole_data_under_an_unsettled_tag() {
        let inline = |bytes: &'static str| Version {
            data: crate::inline::new_data(5).unwrap(),
            inline: Some(bytes.into()),
            ..object(OPEN, 5, 5)
        };
        for good in [Version::default(), object(OPEN, 5, 5), object(OPEN, 21, 5), inline("hello")] {
            assert!(holds(None, Some(&good), None), "{good:?}");
        }
        let without_data = Version { size: 5, ..Version::default() };
        let marker = Version { is_marker: true, ..object(OPEN, 5, 5) };
        for bad in [object(SETTLED, 5, 5), object(OPEN, 4, 5), inline("hell"), without_data, marker] {
            assert!(!holds(None, Some(&bad), None), "{bad:?}");
        }
        assert!(!holds(None, None, None));
    }

    #[test]
    fn a_completion_keeps_the_parts_of_its_version() {
        let object = Version::default();
        let upload = Upload { id: SETTLED, started_ms: 0, size: 0, checksum: None, object, guard: Vec::new() };
        let of =
            |upload| Version { data: Data::Parts { upload, count: 1 }, unused_parts: vec![2], ..Version::default() };
        assert!(holds(None, Some(&of(SETTLED)), Some(Completion { upload: &upload, unused: &[2] })));
        assert!(!holds(None, Some(&of(SETTLED)), Some(Completion { upload: &upload, unused: &[1, 2] })));
        assert!(!holds(None, Some(&of(OPEN)), Some(Completion { upload: &upload, unused: &[2] })));
        assert!(!holds(None, Some(&of(SETTLED)), None));
    }

    #[test]
    fn a_damaged_version_can_be_changed_moved_and_deleted() {
        for damaged in [object(SETTLED, 4, 5), object(SETTLED, u64::MAX, u64::MAX), object(SETTLED, 0, 0)] {
            let moved = Version { data: object(OPEN, 4, 5).data, ..damaged.clone() };
            for new in [Some(&damaged), Some(&moved), None] {
                assert!(holds(Some(&damaged), new, None), "{damaged:?} to {new:?}");
            }
        }
    }
}
