//! `./dev install` on a system that has only the Rust toolchain, and `ika server --install`.

use std::process::Command;

use anyhow::Result;
use tests_compat::{Guest, Tools, run};
use tests_daemons::{program, temporary_folder};

use crate::libraries::source;

#[test]
#[ignore = "builds ika in a chroot, as root: ./dev test --long"]
fn dev_installs_on_a_bare_debian_13() -> Result<()> {
    run(Command::new(source("../../deploy/test-debian")).arg("trixie")).map(drop)
}

#[test]
#[ignore = "boots an emulated machine"]
fn a_server_starts_at_boot_under_a_system_unit_and_under_a_user_unit() -> Result<()> {
    let Some(guest) = Guest::find(&Tools::new()?) else { return Ok(()) };
    let script = format!("IKA='{}'\n{}", program()?.display(), include_str!("server_under_systemd.sh"));
    guest.run(temporary_folder()?.path(), &[], &script).map(drop)
}
