//! Programs that were built for Ceph's librados, running on ours.

use std::{fs, process::Command};

use anyhow::Result;
use serde_json::Value;
use tests_compat::{Tool, Tools, run};

use crate::libraries::{Libraries, check_against_header, directory, example, exported_functions, output, source};

/// What the Python bindings of Ceph 18 and 20 import beyond Debian 12's headers. They do not load without one of these.
const NEWER_IMPORTS: &str = "\
    ceph_close_snapdiff ceph_mds_command2 ceph_open_snapdiff ceph_readdir_snapdiff rbd_clone4 rbd_diff_iterate3 \
    rbd_encryption_load2 rbd_group_get_id rbd_group_snap_get_info rbd_group_snap_get_info_cleanup \
    rbd_group_snap_list2 rbd_group_snap_list2_cleanup rbd_mirror_remote_namespace_get \
    rbd_mirror_remote_namespace_set rbd_snap_get_trash_namespace2 rbd_snap_trash_namespace_cleanup";

#[tokio::test]
async fn the_c_api_is_clean_under_valgrind() -> Result<()> {
    Libraries::check_under_valgrind("c/librados.c", "rados").await
}

#[test]
fn the_library_exports_cephs_functions_with_cephs_types_and_nothing_else() -> Result<()> {
    let Some(theirs) = Tools::new()?.find(Tool::LibradosHeader) else { return Ok(()) };
    check_against_header(&theirs, "rados/librados.h", "rados_")?;
    let exported = exported_functions()?;
    let is_cephs = |name: &String| ["rados_", "rbd_", "ceph_"].iter().any(|prefix| name.starts_with(prefix));
    assert!(exported.iter().all(is_cephs), "{exported:?}");
    for name in NEWER_IMPORTS.split_whitespace() {
        assert!(exported.iter().any(|other| other == name), "{name} is missing");
    }
    let dynamic = output(Command::new("readelf").arg("--dynamic").arg(directory()?.join("librados.so.2")))?;
    assert!(!dynamic.contains("rocksdb") && !dynamic.contains("stdc++"), "{dynamic}");
    for library in ["librados.so.2", "librbd.so.1", "libcephfs.so.2"] {
        let segments = output(Command::new("readelf").args(["--segments", "--wide"]).arg(directory()?.join(library)))?;
        let has_plain_stack = segments.lines().any(|line| line.contains("GNU_STACK") && !line.contains("RWE"));
        assert!(has_plain_stack, "{library} asks for an executable stack");
    }
    Ok(())
}

#[tokio::test]
async fn python3_rados_and_the_examples_of_the_manual() -> Result<()> {
    let tools = Tools::new()?;
    let (Some(_), Some(pkg_config)) = (tools.find(Tool::PythonRados), tools.find(Tool::PkgConfig)) else {
        return Ok(());
    };
    let rados = Libraries::start().await?;
    // Only Debian's own interpreter finds Debian's modules.
    let python = || rados.command("/usr/bin/python3");
    run(python().arg(source("python/librados.py")))?;

    rados.cluster.connect().await?.command_line(&["osd", "pool", "create", "demo", "4"], "").await?;
    assert_eq!(output(python().args(["-c", &example("c-libraries.md", "python")?]))?, "hello from Python\n");
    assert_eq!(rados.run_example("c-libraries.md", "rados", &pkg_config)?, "hello from C\n");
    rados.finish()
}

#[tokio::test]
async fn fio_verifies_what_it_wrote() -> Result<()> {
    let Some(fio) = Tools::new()?.find(Tool::Fio) else { return Ok(()) };
    let rados = Libraries::start().await?;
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
    let rados = Libraries::start().await?;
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
    for daemon in ["osd.0", "mon.a"] {
        assert!(ceph(&format!("tell {daemon} version"))?.contains(env!("CARGO_PKG_VERSION")), "{daemon}");
    }
    assert!(ceph("osd dump")?.contains("\nosd.2 up   in  weight 1 "));
    assert!(ceph("osd df tree")?.contains("root default"));
    assert!(ceph("daemon osd.0 log level net=debug")?.contains("net=debug"));
    assert!(ceph("ping mon.a")?.contains("mon_status"));
    assert_eq!(exit_code("tell osd.0 dump pg")?, Some(22));
    rados.finish()
}
