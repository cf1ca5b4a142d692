//! `libcephfs.so.2`, through Ceph's Python binding and a C program.

use std::{fs, process::Command};

use anyhow::{Context, Result, ensure};
use tests_compat::{Tool, Tools, run};

use super::fixture::Site;
use crate::libraries::{Libraries, output, source};

#[tokio::test]
async fn cephs_python_binding_works_unmodified() -> Result<()> {
    let tools = Tools::new()?;
    let (Some(_), Some(pkg_config)) = (tools.find(Tool::PythonCephfs), tools.find(Tool::PkgConfig)) else {
        return Ok(());
    };
    let libraries = Libraries::start().await?;
    let (site, _mds) = Site::new(&libraries.cluster)?;
    run(libraries.command("/usr/bin/python3").arg("-B").arg(source("python/libcephfs.py")))?;
    ensure!(libraries.run_example("libcephfs.md", "cephfs", &pkg_config)? == "hello from C\n");
    site.finish()
}

#[tokio::test]
async fn the_inode_interface_is_clean_under_valgrind() -> Result<()> {
    let tools = Tools::new()?;
    let (Some(valgrind), Some(pkg_config)) = (tools.find(Tool::Valgrind), tools.find(Tool::PkgConfig)) else {
        return Ok(());
    };
    let libraries = Libraries::start_for_valgrind().await?;
    let (site, _mds) = Site::new(&libraries.cluster)?;
    let program = libraries.compile(&source("c/libcephfs.c"), "cephfs", &pkg_config)?;
    let checks = "--quiet --error-exitcode=9 --leak-check=full --fair-sched=yes --show-leak-kinds=definite,indirect \
                  --errors-for-leak-kinds=definite,indirect";
    let suppressions = format!("--suppressions={}", source("c/valgrind.supp").display());
    let printed = output(libraries.command(valgrind).args(checks.split_whitespace()).arg(suppressions).arg(program))?;
    ensure!(printed == "ok\n", "{printed}");
    site.finish()
}

#[tokio::test]
async fn an_nfs_server_replaces_its_predecessor_and_drops_no_size_change() -> Result<()> {
    let Some(pkg_config) = Tools::new()?.find(Tool::PkgConfig) else { return Ok(()) };
    let libraries = Libraries::start().await?;
    let (site, _mds) = Site::new(&libraries.cluster)?;
    let program = libraries.compile(&source("c/nfs_server.c"), "cephfs", &pkg_config)?;
    let printed = output(libraries.command(program).args(crate::is_long().then_some("await-grace")))?;
    ensure!(printed == "ok\n", "{printed}");
    site.ika("fs check home").map(drop)
}

/// Compiles one program against Ceph's header and against ours, and compares the sizes, offsets and constants.
#[test]
fn our_header_has_the_layouts_of_cephs() -> Result<()> {
    if Tools::new()?.find(Tool::LibcephfsHeader).is_none() {
        return Ok(());
    }
    let include = source("../../bindings/c/include");
    let ours = fs::read_to_string(include.join("cephfs/libcephfs.h"))?;
    let words = ours.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let value = |word: &str| match word {
        _ if word.starts_with("stx_") => Some(format!("offsetof(struct ceph_statx, {word})")),
        _ if word.ends_with("_cb") => Some(format!("offsetof(struct ceph_client_callback_args, {word})")),
        _ => (word.starts_with("CEPH_") && !word.ends_with('_') && word != "CEPH_CONF" && word != "CEPH_ARGS")
            .then(|| word.to_owned()),
    };
    let sizes = ["struct ceph_statx", "struct snap_info", "vinodeno_t"].map(|name| format!("sizeof({name})"));
    let lines: String = words
        .filter_map(value)
        .chain(sizes)
        .map(|value| format!("printf(\"{value} %lu\\n\", (long) {value});\n"))
        .collect();
    let scratch = tempfile::tempdir()?;
    let (file, program) = (scratch.path().join("layouts.c"), scratch.path().join("layouts"));
    let head = "#include <stddef.h>\n#include <stdio.h>\n#include <cephfs/libcephfs.h>";
    fs::write(&file, format!("{head}\nint main(void) {{\n{lines}}}"))?;
    let print = |directory: &str| {
        run(Command::new("cc").args(["-D_FILE_OFFSET_BITS=64", "-I", directory, "-o"]).arg(&program).arg(&file))?;
        output(&mut Command::new(&program))
    };
    assert_eq!(print(include.to_str().context("the path is not UTF-8")?)?, print("/usr/include")?);
    Ok(())
}
