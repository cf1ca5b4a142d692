//! Programs of others against a real cluster: what their authors tested against the services they were written for.
//!
//! Owns: finding the programs, and running them on a cluster's gateway. `xtask/install-test-tools` installs them. A test
//! whose program is missing is reported as skipped.

mod browser;
mod guest;
mod http;
mod promtool;
#[cfg(doctest)]
mod rust_programs;
mod tools;
mod tree;
mod unpacked;

pub use browser::{Browser, Scheme};
pub use guest::Guest;
pub use http::get_text;
pub use promtool::complaints_of_promtool;
pub use tools::{Tool, Tools, run};
pub use tree::{assert_equal_trees, make_tree};
pub use unpacked::Unpacked;
