//! The cipher of restic's repository format.
//!
//! It is a crate of its own, so that the repository's tests, which are not optimized, link an optimized AES.

mod cipher;

pub use cipher::{Cipher, OVERHEAD};
