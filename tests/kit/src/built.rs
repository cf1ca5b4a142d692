//! Where cargo has put the programs that tests run.

use std::{env, io, path::PathBuf};

/// The directory of the running test's profile, such as `target/debug`. The test itself is at a depth below it that cargo
/// does not document, so this looks for the directory that cargo locks.
pub fn profile_directory() -> io::Result<PathBuf> {
    let test = env::current_exe()?;
    let found = test.ancestors().skip(1).find(|directory| directory.join(".cargo-lock").exists());
    found.map(PathBuf::from).ok_or_else(|| io::Error::other(format!("{} is not in a target directory", test.display())))
}
