//! The programs of earlier releases.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};

fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("start {command:?}"))?;
    ensure!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// The `ika` of a commit: the one that the environment variable names, or one that is built below `directory`.
/// If the commit has C libraries, `lib/` and `include/` are beside the program.
pub fn released_program(commit: &str, variable: &str, directory: &str) -> Result<PathBuf> {
    if let Some(path) = env::var_os(variable) {
        return Ok(path.into());
    }
    let tree = Path::new(directory).join(commit);
    let (archive, target) = (tree.with_extension("tar"), tree.join("target"));
    fs::create_dir_all(&tree)?;
    run(Command::new("git").args(["-C", "../..", "archive", commit, "--output"]).arg(&archive))?;
    run(Command::new("tar").arg("-xf").arg(&archive).current_dir(&tree))?;
    let link = tree.join("bindings/c/link");
    run(Command::new(env!("CARGO"))
        .args(["build", "--locked", "--package=ika", "--target-dir"])
        .arg(&target)
        .args(link.exists().then_some("--package=ika-c"))
        .current_dir(&tree))?;
    if link.exists() {
        run(Command::new(link).arg(target.join("debug/libika_c.a")).arg(target.join("debug")))?;
    }
    Ok(target.join("debug/ika"))
}
