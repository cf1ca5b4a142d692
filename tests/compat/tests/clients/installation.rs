//! `./dev install` on a system that has only the Rust toolchain.

use std::process::Command;

use anyhow::Result;
use tests_compat::run;

use crate::libraries::source;

#[test]
#[ignore = "builds ika in a chroot, as root: ./dev test --long"]
fn dev_installs_on_a_bare_debian_13() -> Result<()> {
    run(Command::new(source("../../deploy/test-debian")).arg("trixie")).map(drop)
}
