//! Programs that were built for Ceph's librados, running on ours.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests_compat::{Tool, Tools, run};
use tests_daemons::TestCluster;

/// A cluster, and the environment from `ika compat env`.
struct Rados {
    cluster: TestCluster,
    variables: BTreeMap<String, String>,
}

impl Rados {
    async fn start() -> Result<Self> {
        let cluster = TestCluster::start_sized(1, 3, 1 << 30).await?;
        let libraries = libraries()?;
        let arguments = ["compat", "env", "--format", "json", "--lib-dir"];
        let mut command = Command::new(cluster.program());
        command.args(arguments).arg(libraries).arg("--config").arg(cluster.path().join("ika.toml"));
        let variables = serde_json::from_str(&output(command.env_remove("LD_LIBRARY_PATH"))?)?;
        Ok(Self { cluster, variables })
    }

    /// Every symbol must resolve when the program is loaded, including those that the test does not call.
    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.envs(&self.variables).env("LD_BIND_NOW", "1").env_remove("CEPH_ARGS").env_remove("CEPH_KEYRING");
        command.current_dir(self.cluster.scratch());
        command
    }

    /// Compiles a C program against our header and library.
    fn compile(&self, source: &Path, pkg_config: &Path) -> Result<PathBuf> {
        let flags = output(self.command(pkg_config).args(["--cflags", "--libs", "rados"]))?;
        let program = self.cluster.scratch().join("program");
        let mut compiler = self.command("sh");
        // pkg-config escapes its output for a shell.
        compiler.arg("-c").arg(format!("cc -g -Wall -Wextra -Werror \"$0\" -o \"$1\" {flags}"));
        run(compiler.arg(source).arg(&program))?;
        Ok(program)
    }

    fn finish(self) -> Result<()> {
        let errors = self.cluster.error_lines()?;
        ensure!(errors.is_empty(), "{}", errors.join("\n"));
        Ok(())
    }
}

/// The libraries beside the program under test, or else those that `./dev test` builds.
fn libraries() -> Result<PathBuf> {
    let beside = tests_daemons::program()?.with_file_name("lib");
    if beside.exists() { Ok(beside) } else { Ok(tests_daemons::built_program()?.with_file_name("lib")) }
}

fn output(command: &mut Command) -> Result<String> {
    Ok(String::from_utf8(run(command)?.stdout)?)
}

fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

#[tokio::test]
async fn the_c_api_is_clean_under_valgrind() -> Result<()> {
    let tools = Tools::new()?;
    let (Some(valgrind), Some(pkg_config)) = (tools.find(Tool::Valgrind), tools.find(Tool::PkgConfig)) else {
        return Ok(());
    };
    let rados = Rados::start().await?;
    let program = rados.compile(&source("c/librados.c"), &pkg_config)?;
    let checks = ["--quiet", "--error-exitcode=9", "--leak-check=full", "--fair-sched=yes"];
    let leaks = ["--show-leak-kinds=definite,indirect", "--errors-for-leak-kinds=definite,indirect"];
    let suppressions = format!("--suppressions={}", source("c/valgrind.supp").display());
    assert_eq!(output(rados.command(valgrind).args(checks).args(leaks).arg(suppressions).arg(program))?, "ok\n");
    rados.finish()
}

/// The compiler rejects a second declaration of a function with another type.
#[test]
fn the_library_exports_cephs_functions_with_cephs_types_and_nothing_else() -> Result<()> {
    let Some(theirs) = Tools::new()?.find(Tool::LibradosHeader) else { return Ok(()) };
    let ours = fs::read_to_string(source("../../bindings/c/include/rados/librados.h"))?;
    let (_, functions) = ours.split_once("/* BEGIN GENERATED FUNCTIONS */").context("find the functions")?;
    let (functions, _) = functions.split_once("/* END GENERATED FUNCTIONS */").context("find their end")?;
    let directory = tempfile::tempdir()?;
    let both = directory.path().join("both.c");
    fs::write(&both, format!("#include <time.h>\n#include \"{}\"\n{functions}", theirs.display()))?;
    run(Command::new("cc").args(["-fsyntax-only", "-Werror"]).arg(both))?;

    let library = libraries()?.join("librados.so.2");
    let symbols =
        output(Command::new("nm").args(["--dynamic", "--defined-only", "--format=just-symbols"]).arg(&library))?;
    let exported: Vec<&str> = symbols.lines().filter_map(|line| line.strip_suffix("@@LIBRADOS_14.2.0")).collect();
    assert_eq!(exported.len() + 1, symbols.lines().count(), "only the version node is unversioned");
    assert!(exported.iter().all(|name| name.starts_with("rados_") || name.starts_with("rbd_")), "{exported:?}");
    let declared = output(Command::new("cc").args(["-E", "-P"]).arg(theirs))?;
    let before_parenthesis = declared.split('(').filter_map(|text| text.split_whitespace().last());
    let names: Vec<&str> = before_parenthesis.filter(|name| name.starts_with("rados_")).collect();
    assert!(names.len() > 200, "{names:?}");
    assert_eq!(names.into_iter().filter(|name| !exported.contains(name)).collect::<Vec<_>>(), [""; 0]);
    let dynamic = output(Command::new("readelf").arg("--dynamic").arg(library))?;
    assert!(!dynamic.contains("rocksdb") && !dynamic.contains("stdc++"), "{dynamic}");
    Ok(())
}

#[tokio::test]
async fn python3_rados_and_the_examples_of_the_manual() -> Result<()> {
    let tools = Tools::new()?;
    let (Some(_), Some(pkg_config)) = (tools.find(Tool::PythonRados), tools.find(Tool::PkgConfig)) else {
        return Ok(());
    };
    let rados = Rados::start().await?;
    // Only Debian's own interpreter finds Debian's modules.
    let python = || rados.command("/usr/bin/python3");
    run(python().arg(source("python/librados.py")))?;

    let manual = fs::read_to_string(source("../../docs/using/c-libraries.md"))?;
    let example = |language: &str| Some(manual.split_once(&format!("```{language}\n"))?.1.split_once("```")?.0);
    rados.cluster.connect().await?.command_line(&["osd", "pool", "create", "demo", "4"], "").await?;
    assert_eq!(output(python().args(["-c", example("python").context("no Python example")?]))?, "hello from Python\n");
    let hello = rados.cluster.scratch().join("hello.c");
    fs::write(&hello, example("c").context("no C example")?)?;
    assert_eq!(output(&mut rados.command(rados.compile(&hello, &pkg_config)?))?, "hello from C\n");
    rados.finish()
}

#[tokio::test]
async fn fio_verifies_what_it_wrote() -> Result<()> {
    let Some(fio) = Tools::new()?.find(Tool::Fio) else { return Ok(()) };
    let rados = Rados::start().await?;
    let job = "--name=verify --ioengine=rados --pool=test --size=8m --nrfiles=4 --bs=16k --iodepth=16 --rw=randwrite \
               --verify=crc32c --verify_fatal=1 --output-format=json --output=report.json";
    run(rados.command(fio).args(job.split(' ')).arg(format!("--conf={}", rados.variables["CEPH_CONF"])))?;
    let report: Value = serde_json::from_slice(&fs::read(rados.cluster.scratch().join("report.json"))?)?;
    let job = &report["jobs"][0];
    assert_eq!([&job["error"], &job["write"]["io_bytes"], &job["read"]["io_bytes"]], [0, 8 << 20, 8 << 20]);
    rados.finish()
}

#[tokio::test]
async fn the_ceph_command_operates_the_cluster() -> Result<()> {
    let Some(program) = Tools::new()?.find(Tool::Ceph) else { return Ok(()) };
    let rados = Rados::start().await?;
    let ceph = |line: &str| output(rados.command(&program).args(line.split(' ')));
    let exit_code = |line: &str| anyhow::Ok(rados.command(&program).args(line.split(' ')).output()?.status.code());

    assert!(ceph("-s")?.contains("3 osds: 3 up"));
    assert_eq!(ceph("osd tree")?.as_bytes(), rados.cluster.ika(&["osd", "tree"])?.stdout);
    ceph("osd pool create films 4 --size 2")?;
    assert!(ceph("df")?.contains("films"));
    let size: Value = serde_json::from_str(&ceph("osd pool get films size --format json")?)?;
    assert_eq!(size["size"], 2);
    ceph(r#"config-key set k {"b":1,"a":2}"#)?;
    assert_eq!(ceph("config-key get k")?, r#"{"b":1,"a":2}"#);
    assert!(serde_json::from_str::<Value>(&ceph("pg 1.0 query")?)?.is_object());
    ceph("pg deep-scrub 1.0")?;

    // Scripts destroy an OSD when this command succeeds.
    assert!(matches!(exit_code("osd safe-to-destroy 0")?, Some(11 | 16)));
    assert_eq!(exit_code("mon ok-to-stop a")?, Some(16));
    assert_eq!(exit_code("osd pool get none size")?, Some(2));
    assert_eq!(exit_code("tell osd.0 version")?, Some(95));
    rados.finish()
}
