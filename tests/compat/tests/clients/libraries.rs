//! A cluster, and the environment in which programs built for Ceph load our C libraries.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use tests_compat::{Tool, Tools, run};
use tests_daemons::{TestCluster, wait_until};

/// A cluster, and the environment from `ika compat env`.
pub struct Libraries {
    pub cluster: TestCluster,
    pub variables: BTreeMap<String, String>,
}

impl Libraries {
    pub async fn start() -> Result<Self> {
        let cluster = TestCluster::start_sized(1, 3, 1 << 30).await?;
        let libraries = directory()?;
        let arguments = ["compat", "env", "--format", "json", "--lib-dir"];
        let mut command = Command::new(cluster.program());
        command.args(arguments).arg(libraries).arg("--config").arg(cluster.path().join("ika.toml"));
        let variables = serde_json::from_str(&output(command.env_remove("LD_LIBRARY_PATH"))?)?;
        Ok(Self { cluster, variables })
    }

    /// Turns the encryption of clients' sessions off. Memcheck takes the authentication tag of a TLS record for
    /// uninitialized, and a suppression would also hide the uninitialized bytes that the library itself sends.
    pub async fn start_for_valgrind() -> Result<Self> {
        let libraries = Self::start().await?;
        let client = libraries.cluster.connect().await?;
        client.command_line(&["config", "set", "global", "ms_service_mode", "crc"], "").await?;
        for osd in ["osd.0", "osd.1", "osd.2"] {
            let settings = || libraries.cluster.ika_json(&["daemon", osd, "config", "show"]);
            wait_until("the OSD has the setting", || Ok(settings()?["ms_service_mode"] == "crc")).await?;
        }
        Ok(libraries)
    }

    /// Every symbol must resolve when the program is loaded, including those that the test does not call.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.envs(&self.variables).env("LD_BIND_NOW", "1").env_remove("CEPH_ARGS").env_remove("CEPH_KEYRING");
        command.current_dir(self.cluster.scratch());
        command
    }

    /// Compiles a C program against our header and library.
    pub fn compile(&self, source: &Path, library: &str, pkg_config: &Path) -> Result<PathBuf> {
        let flags = output(self.command(pkg_config).args(["--cflags", "--libs", library]))?;
        let program = self.cluster.scratch().join("program");
        let mut compiler = self.command("sh");
        // pkg-config escapes its output for a shell.
        compiler.arg("-c").arg(format!("cc -g -Wall -Wextra -Werror \"$0\" -o \"$1\" {flags}"));
        run(compiler.arg(source).arg(&program))?;
        Ok(program)
    }

    /// Compiles a test in `c/`, and runs it under valgrind. The test prints `ok`.
    pub async fn check_under_valgrind(test: &str, library: &str) -> Result<()> {
        let tools = Tools::new()?;
        let (Some(valgrind), Some(pkg_config)) = (tools.find(Tool::Valgrind), tools.find(Tool::PkgConfig)) else {
            return Ok(());
        };
        let libraries = Self::start_for_valgrind().await?;
        let program = libraries.compile(&source(test), library, &pkg_config)?;
        let checks = ["--quiet", "--error-exitcode=9", "--leak-check=full", "--fair-sched=yes"];
        let leaks = ["--show-leak-kinds=definite,indirect", "--errors-for-leak-kinds=definite,indirect"];
        let suppressions = format!("--suppressions={}", source("c/valgrind.supp").display());
        let printed = output(libraries.command(valgrind).args(checks).args(leaks).arg(suppressions).arg(program))?;
        ensure!(printed == "ok\n", "{test} printed {printed:?}");
        libraries.finish()
    }

    /// Compiles and runs the C example of a page in `docs/using`, and returns its output.
    pub fn run_example(&self, page: &str, library: &str, pkg_config: &Path) -> Result<String> {
        let file = self.cluster.scratch().join("example.c");
        fs::write(&file, example(page, "c")?)?;
        output(&mut self.command(self.compile(&file, library, pkg_config)?))
    }

    pub fn finish(self) -> Result<()> {
        let errors = self.cluster.error_lines()?;
        ensure!(errors.is_empty(), "{}", errors.join("\n"));
        Ok(())
    }
}

/// The libraries beside the program under test, or else those that `./dev test` builds.
pub fn directory() -> Result<PathBuf> {
    let beside = tests_daemons::program()?.with_file_name("lib");
    if beside.exists() { Ok(beside) } else { Ok(tests_daemons::built_program()?.with_file_name("lib")) }
}

pub fn output(command: &mut Command) -> Result<String> {
    Ok(String::from_utf8(run(command)?.stdout)?)
}

pub fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// The first block of code in `language` on a page in `docs/using`.
pub fn example(page: &str, language: &str) -> Result<String> {
    let manual = fs::read_to_string(source("../../docs/using").join(page))?;
    let (_, rest) = manual.split_once(&format!("```{language}\n")).with_context(|| format!("{page} has no example"))?;
    Ok(rest.split_once("```").context("the example has no end")?.0.to_owned())
}

/// Checks that the library exports every function with `prefix` in Ceph's header, and that our header, below
/// `include/`, gives them the same types: the compiler rejects a second declaration with another type.
pub fn check_against_header(theirs: &Path, ours: &str, prefix: &str) -> Result<()> {
    let ours = fs::read_to_string(source("../../bindings/c/include").join(ours))?;
    let (preamble, functions) = ours.split_once("/* BEGIN GENERATED FUNCTIONS */").context("find the functions")?;
    let (functions, _) = functions.split_once("/* END GENERATED FUNCTIONS */").context("find their end")?;
    // Ceph leaves some callback types unnamed.
    let mut types: Vec<_> = preamble.lines().filter(|line| line.starts_with("typedef int (*rbd_")).collect();
    // Older headers of Ceph have neither this type nor its functions.
    if !fs::read_to_string(theirs)?.contains("rbd_snap_trash_namespace_t") {
        types.push("typedef struct trash_namespace rbd_snap_trash_namespace_t;");
    }
    let scratch = tempfile::tempdir()?;
    let both = scratch.path().join("both.c");
    fs::write(&both, format!("#include <time.h>\n#include {theirs:?}\n{}\n{functions}", types.join("\n")))?;
    run(Command::new("cc").args(["-fsyntax-only", "-Werror", "-Wno-deprecated-declarations"]).arg(both))?;

    let (exported, declared) = (exported_functions()?, output(Command::new("cc").args(["-E", "-P"]).arg(theirs))?);
    let before_parenthesis = declared.split('(').filter_map(|text| text.split_whitespace().last());
    let before_parenthesis = before_parenthesis.map(|name| name.trim_start_matches('*'));
    let names: Vec<&str> = before_parenthesis.filter(|name| name.starts_with(prefix) && !name.ends_with(')')).collect();
    ensure!(names.len() > 200, "only {names:?} were found");
    let missing: Vec<_> = names.into_iter().filter(|name| !exported.iter().any(|own| own == name)).collect();
    ensure!(missing.is_empty(), "the library lacks {missing:?}");
    Ok(())
}

pub fn exported_functions() -> Result<Vec<String>> {
    let options = ["--dynamic", "--defined-only", "--format=just-symbols"];
    let symbols = output(Command::new("nm").args(options).arg(directory()?.join("librados.so.2")))?;
    let names: Vec<_> = symbols.lines().filter_map(|line| line.strip_suffix("@@LIBRADOS_14.2.0")).collect();
    ensure!(names.len() + 1 == symbols.lines().count(), "only the version node may be unversioned");
    Ok(names.into_iter().map(str::to_owned).collect())
}
