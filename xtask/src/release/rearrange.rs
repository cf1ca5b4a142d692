//! The last step of a release: the machine code of the linked program is put into the order in which it was seen to run, by BOLT
//! (Panchenko et al., "BOLT: A Practical Binary Optimizer for Data Centers and Beyond", CGO 2019;
//! docs/internals/tuning.md#bolt).
//!
//! The compiler has one set of counts for all copies of what it inlines, and none for RocksDB or the allocator. This has those of each
//! branch of the program as it is.

use std::{
    env,
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};

use super::{digest_of, files_in, make_empty, work};

/// Where Debian has the tools. They find their library only when they are called there, and not by their links.
const TOOLS_DEFAULT: &str = "/usr/lib/llvm-19/bin";
/// Names another folder with them.
const TOOLS_VARIABLE: &str = "IKA_BOLT";

/// Ciphers are written by hand so that they take the same time for every key; they stay as they are.
const UNTOUCHED: &str = "-skip-funcs=ring_core.*";
/// Only functions that were seen to run are rewritten (`-lite`).
const ORDER: [&str; 8] = [
    "-lite",
    "-reorder-blocks=ext-tsp",
    "-reorder-functions=cdsort",
    "-split-functions",
    "-split-all-cold",
    "-split-eh",
    "-jump-tables=move",
    "-plt=hot",
];

/// The file that says of which compiled program a rearranged one was made. It is written last.
const SOURCE_FILE: &str = "source";
/// Lines of a tool's complaints that are shown. Hundreds of warnings come before an error.
const COMPLAINTS_SHOWN: usize = 5;

/// BOLT's programs.
pub(super) struct Tools(PathBuf);

impl Tools {
    pub fn find() -> Result<Self> {
        let folder = PathBuf::from(env::var_os(TOOLS_VARIABLE).unwrap_or_else(|| TOOLS_DEFAULT.into()));
        ensure!(
            folder.join("llvm-bolt").exists(),
            "there is no llvm-bolt in {}: install Debian's bolt-19 and libbolt-19-dev, or name its folder in {TOOLS_VARIABLE}",
            folder.display()
        );
        Ok(Self(folder))
    }

    /// Leaves in `folder` the `ika` of `compiled`, rearranged, and its `ika-bench`. What was made of the same program before is kept.
    pub fn rearrange(&self, compiled: &Path, folder: &Path) -> Result<()> {
        let (source, mark) = (compiled.join("ika"), folder.join(SOURCE_FILE));
        let digest = digest_of(&source)?;
        let is_kept = fs::read_to_string(&mark).is_ok_and(|kept| kept == digest);
        if !is_kept {
            make_empty(folder)?;
        }
        // It starts the `ika` that lies beside it.
        fs::copy(compiled.join("ika-bench"), folder.join("ika-bench")).context("copy ika-bench")?;
        if is_kept {
            return Ok(());
        }
        let (program, counts) = (folder.join("ika"), folder.join("counts"));
        let (each, merged) = (counts.join("process"), counts.join("merged"));
        make_empty(&counts)?;
        let common = [source.as_os_str(), "-o".as_ref(), program.as_os_str(), UNTOUCHED.as_ref()];
        let count = ["-instrument", "-instrumentation-file-append-pid", "-instrumentation-file"].map(OsStr::new);
        self.run("llvm-bolt", &[&common[..], &count, &[each.as_os_str()]].concat())?;
        work(folder)?;
        let files = files_in(&counts)?;
        let files: Vec<&OsStr> = files.iter().map(|file| file.as_os_str()).collect();
        self.run("merge-fdata", &[&files[..], &["-o".as_ref(), merged.as_os_str()]].concat())?;
        self.run(
            "llvm-bolt",
            &[&common[..], &ORDER.map(OsStr::new), &["-data".as_ref(), merged.as_os_str()]].concat(),
        )?;
        fs::remove_dir_all(&counts).with_context(|| format!("remove {}", counts.display()))?;
        fs::write(&mark, digest).with_context(|| format!("write {}", mark.display()))
    }

    fn run(&self, tool: &str, words: &[&OsStr]) -> Result<()> {
        eprintln!("dev: {tool}");
        let output = Command::new(self.0.join(tool)).args(words).output().with_context(|| format!("start {tool}"))?;
        let complaints = String::from_utf8_lossy(&output.stderr);
        let complaints: Vec<&str> = complaints.lines().collect();
        let last = complaints[complaints.len().saturating_sub(COMPLAINTS_SHOWN)..].join("\n");
        ensure!(output.status.success(), "{tool} failed ({}):\n{last}", output.status);
        Ok(())
    }
}
