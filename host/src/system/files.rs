//! Durable changes of files and directories.

use std::path::Path;

use anyhow::{Context, Result};
use platform::durable::{self, Replacement};

pub(crate) fn write_private(path: &Path, name: &str, content: impl AsRef<[u8]>) -> Result<()> {
    let file = path.join(name);
    Replacement::of(&file).private().write(content).with_context(|| format!("write {}", file.display()))
}

/// Makes the creation, removal and renaming of a directory's entries durable.
pub(crate) fn sync_directory(path: &Path) -> Result<()> {
    durable::sync_directory(path).with_context(|| format!("flush {}", path.display()))
}
