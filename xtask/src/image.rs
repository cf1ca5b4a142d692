//! Builds the container image. `deploy/image/assemble` writes the archive.
//!
//! With the same option, the image and `./dev package` contain the same `ika`.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::{operator, release, steps};

#[derive(Args)]
pub(crate) struct Image {
    /// Package the development builds instead of building a release
    #[arg(long)]
    plain: bool,
    /// Package the profile-guided build of the last `./dev release`
    #[arg(long, conflicts_with = "plain")]
    pgo: bool,
    /// Package this program, which is already built, and build nothing; can be repeated
    #[arg(long, value_name = "FILE", requires = "plain")]
    program: Vec<PathBuf>,
    /// The image's name and version
    #[arg(long, value_name = "NAME:VERSION", default_value = concat!("localhost/ika:", env!("CARGO_PKG_VERSION")))]
    tag: String,
    /// The archive to write [default: target/ika-image.tar]
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
}

pub(crate) fn build(root: &Path, image: Image) -> Result<()> {
    let (target, mut programs) = (steps::target_folder()?, image.program);
    if programs.is_empty() {
        let ika = if image.plain {
            steps::cargo(root, &["build", "--locked", steps::SHARED_FEATURES, "--package=ika"])?;
            target.join("debug/ika")
        } else if image.pgo {
            release::last_shipped()?
        } else {
            release::build_without_pgo(root)?
        };
        programs = vec![ika, operator::build(root, !image.plain)?];
    }
    let output = image.output.unwrap_or_else(|| target.join("ika-image.tar"));
    let status = Command::new(root.join("deploy/image/assemble")).arg(&output).arg(image.tag).args(programs).status();
    ensure!(status.context("start deploy/image/assemble")?.success(), "the image could not be assembled");
    println!("{}", output.display());
    Ok(())
}
