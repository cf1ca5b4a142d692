//! The calls of [`FileSystem`](crate::FileSystem), grouped by subject.
//!
//! `O_TMPFILE` needs Linux 6.1, the upper directory of an overlay 5.7, and atomic appends across hosts 4.20.

mod attributes;
mod directories;
mod files;
mod layout;
mod locks;
mod names;
mod virtual_xattrs;
