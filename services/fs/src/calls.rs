//! The calls of [`FileSystem`](crate::FileSystem), grouped by subject.

mod attributes;
mod directories;
mod files;
mod layout;
mod locks;
mod names;
mod virtual_xattrs;
