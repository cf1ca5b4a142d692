//! Unpacks the archives of stored clusters.

use std::{
    fs,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};

/// An archive stores the OSDs' devices with all their zeros, which would take gigabytes on disk.
const WRITE_SPARSE: &str = r#"mkdir -p "$(dirname "$TAR_FILENAME")" &&
    dd of="$TAR_FILENAME" bs=64K iflag=fullblock conv=sparse status=none && chmod "$TAR_MODE" "$TAR_FILENAME""#;

/// Puts the archive's directory `cluster` into a directory.
pub(crate) fn unpack(archive: &Path, directory: &Path) -> Result<()> {
    let mut copy = Command::new("cp");
    copy.args(["--recursive", "--preserve=mode", "--sparse=always"]).arg(unpacked(archive)?.join("cluster"));
    run(copy.arg(directory))
}

/// Decompressing the zeros takes longer than most tests, so the files of each archive are kept in the target directory.
fn unpacked(archive: &Path) -> Result<PathBuf> {
    let bytes = fs::read(archive).with_context(|| format!("read {}", archive.display()))?;
    let cache = tests_kit::profile_directory()?.join("unpacked-samples");
    let files = cache.join(format!("{:016x}", BuildHasherDefault::<DefaultHasher>::new().hash_one(bytes)));
    if files.exists() {
        return Ok(files);
    }
    fs::create_dir_all(&cache).with_context(|| format!("create {}", cache.display()))?;
    let partial = tempfile::tempdir_in(&cache)?;
    run(Command::new("tar").current_dir(partial.path()).args(["--to-command", WRITE_SPARSE, "-xf"]).arg(archive))?;
    // Another test may have unpacked the same archive meanwhile.
    match fs::rename(partial.path(), &files) {
        Err(error) if !files.exists() => Err(error).with_context(|| format!("create {}", files.display())),
        _ => Ok(files),
    }
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("start {command:?}"))?;
    ensure!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
