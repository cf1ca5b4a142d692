//! The mapped stores of one file that a recall has collected (decision 0533). It does no I/O.

use std::{collections::BTreeMap, ops::Range};

use crate::buffer::length;

/// The bytes of one run, which are merged and buffered together.
const RUN_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug)]
struct Page {
    /// The content from which the kernel's page was filled. It has the size of a page.
    before: Vec<u8>,
    /// The content that the kernel has written back, up to the end of the file.
    after: Vec<u8>,
}

/// Dirty pages, by their offsets.
#[derive(Debug, Default)]
pub(super) struct Stores(BTreeMap<u64, Page>);

impl Stores {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn has_page_in(&self, range: Range<u64>) -> bool {
        self.0.range(range).next().is_some()
    }

    /// Adds the pages from `offset` on. `before` ends at the end of the file or of the last page.
    pub fn add(&mut self, offset: u64, page_bytes: u64, before: &[u8], after: &[u8]) {
        let page_length = length(page_bytes);
        let mut befores = before.chunks(page_length);
        for (offset, after) in (offset..).step_by(page_length).zip(after.chunks(page_length)) {
            let mut before = befores.next().unwrap_or_default().to_vec();
            before.resize(page_length, 0);
            self.0.entry(offset).or_insert(Page { before, after: Vec::new() }).after = after.to_vec();
        }
    }

    /// Drops the stores at and beyond `size`.
    pub fn truncate(&mut self, size: u64) {
        self.0.retain(|&offset, page| {
            let kept = length(size.saturating_sub(offset));
            page.after.truncate(kept);
            page.before.iter_mut().skip(kept).for_each(|byte| *byte = 0);
            kept > 0
        });
    }

    /// The first pages that have no gap between them.
    pub fn next_run(&self) -> Option<Range<u64>> {
        let start = *self.0.keys().next()?;
        let mut end = start;
        for (&offset, page) in self.0.range(..start + RUN_BYTES_MAX) {
            if offset != end {
                break;
            }
            end += page.after.len() as u64;
        }
        Some(start..end)
    }

    /// Removes the pages of a run, and copies the bytes that their stores have changed into `current`, which holds the
    /// file's content from the start of the run on.
    pub fn merge(&mut self, run: Range<u64>, current: &mut [u8]) {
        let start = run.start;
        for (offset, Page { before, after }) in self.0.extract_if(run, |_, _| true) {
            let target = current.iter_mut().skip(length(offset - start));
            for (byte, (before, after)) in target.zip(before.into_iter().zip(after)) {
                if before != after {
                    *byte = after;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_bytes_replace_the_current_content() {
        let mut stores = Stores::default();
        stores.add(4, 4, b"aaaab", b"Xaaab\0Y");
        stores.add(16, 4, b"cccc", b"Zccc");
        stores.add(16, 4, b"????", b"cccZ");
        assert_eq!(stores.next_run(), Some(4..11));
        let mut current = *b"-------";
        stores.merge(4..11, &mut current);
        assert_eq!(&current, b"X-----Y");

        assert_eq!(stores.next_run(), Some(16..20));
        let mut current = *b"----";
        stores.merge(16..20, &mut current);
        assert_eq!(&current, b"---Z");
        assert!(stores.is_empty());
    }

    #[test]
    fn a_truncation_drops_the_stores_beyond_it() {
        let mut stores = Stores::default();
        stores.add(0, 4, b"aaaabbbb", b"XaYaZbbb");
        stores.truncate(2);
        assert_eq!(stores.next_run(), Some(0..2));
        stores.add(0, 4, b"aa\0\0", b"Xa\0a");
        let mut current = *b"----";
        stores.merge(0..4, &mut current);
        assert_eq!(&current, b"X--a");
        assert!(stores.is_empty());
    }
}
