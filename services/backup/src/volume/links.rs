//! Lets the names of a file with hard links share one read of its data.

use std::{collections::HashMap, rc::Rc};

use backup_repository::Id;
use tokio::sync::OnceCell;

/// Files with further hard links that a backup reads only once; others are read for each name.
///
/// Each takes about 200 bytes of memory, and 32 for each chunk.
const FILES_MAX: usize = 200_000;
/// Smaller files get only half of those entries, because they cost the least to read again.
const LARGE_BYTES: u64 = 256 << 10;

/// The chunks of a file, once one of its names has read it.
type Content = Rc<OnceCell<Vec<Id>>>;

/// For each inode, the number of names that are still to come.
#[derive(Default)]
pub(super) struct Links(HashMap<u64, (u64, Content)>);

impl Links {
    /// Counts one of the file's names.
    pub fn visit(&mut self, inode: u64, names: u64, size: u64) -> Content {
        let known = self.0.remove(&inode);
        let has_room = known.is_some() || self.0.len() < if size < LARGE_BYTES { FILES_MAX / 2 } else { FILES_MAX };
        let (names, content) = known.unwrap_or_else(|| (names, Rc::default()));
        if names > 1 && has_room {
            self.0.insert(inode, (names - 1, Rc::clone(&content)));
        }
        content
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_remembered_until_its_last_name_and_within_the_limit() {
        let mut links = Links::default();
        assert!(Rc::ptr_eq(&links.visit(1, 2, 1), &links.visit(1, 2, 1)) && links.0.is_empty());
        for (size, expected) in [(1, FILES_MAX / 2), (LARGE_BYTES, FILES_MAX)] {
            (size..).take(FILES_MAX).for_each(|inode| drop(links.visit(inode, 2, size)));
            assert_eq!(links.0.len(), expected);
        }
    }
}
