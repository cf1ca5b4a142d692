//! The global allocator of a program that links this crate.
//!
//! Every allocation runs this code. It is a crate of its own so that it is optimized when the program's `main` is not.

mod huge_pages;
