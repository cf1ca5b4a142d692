//! Programs that were built for Ceph's librbd, running on ours.

use std::{fs, os::unix::fs::FileExt};

use anyhow::Result;
use serde_json::Value;
use tests_compat::{Tool, Tools, Unpacked, run};

use crate::libraries::{Libraries, check_against_header, example, output, source};

const MIB: u64 = 1 << 20;

#[tokio::test]
async fn the_c_api_is_clean_under_valgrind() -> Result<()> {
    Libraries::check_under_valgrind("c/librbd.c", "rbd").await
}

#[tokio::test]
async fn every_handle_outlives_its_callbacks_under_valgrind() -> Result<()> {
    Libraries::check_under_valgrind("c/lifetimes.c", "rbd").await
}

#[test]
fn the_library_exports_cephs_functions_with_cephs_types() -> Result<()> {
    let Some(theirs) = Tools::new()?.find(Tool::LibrbdHeader) else { return Ok(()) };
    check_against_header(&theirs, "rbd/librbd.h", "rbd_")
}

#[tokio::test]
async fn python3_rbd_and_the_example_of_the_manual() -> Result<()> {
    let tools = Tools::new()?;
    let needed = [Tool::PythonRados, Tool::PythonRbd, Tool::PkgConfig].map(|tool| tools.find(tool));
    let [Some(_), Some(_), Some(pkg_config)] = needed else { return Ok(()) };
    let libraries = Libraries::start().await?;
    libraries.cluster.connect().await?.command_line(&["osd", "pool", "create", "demo", "4"], "").await?;
    run(libraries.command("/usr/bin/python3").arg(source("python/librbd.py")))?;
    assert_eq!(libraries.run_example("librbd.md", "rbd", &pkg_config)?, "hello from an image\n");
    libraries.finish()
}

#[tokio::test]
#[ignore = "needs OpenStack's drivers, which only --long installs"]
async fn cinder_and_glance_work_with_the_keys_of_the_manual() -> Result<()> {
    let tools = Tools::new()?;
    let needed = [Tool::Ceph, Tool::PythonRbd].map(|tool| tools.find(tool));
    let ([Some(_), Some(_)], Some(openstack)) = (needed, Unpacked::openstack(&tools)) else { return Ok(()) };
    let libraries = Libraries::start().await?;
    let setup = format!("ika() {{ \"$0\" \"$@\"; }}\n{}", example("openstack.md", "sh")?);
    let mut shell = libraries.command("sh");
    shell.env("IKA_CONFIG", libraries.cluster.path().join("ika.toml"));
    run(shell.args(["-ec", &setup]).arg(libraries.cluster.program()))?;
    let mut python = libraries.command("/usr/bin/python3");
    python.envs(openstack.environment(Some(&libraries.variables["LD_LIBRARY_PATH"])));
    run(python
        .env("PYTHONPATH", openstack.path("usr/lib/python3/dist-packages"))
        .arg(source("python/cinder_glance.py")))?;
    libraries.finish()
}

/// `busy_poll=0` waits for completions through an eventfd, and `busy_poll=1` tests each completion.
#[tokio::test]
async fn fio_verifies_what_it_wrote() -> Result<()> {
    let Some(fio) = Tools::new()?.find(Tool::Fio) else { return Ok(()) };
    let libraries = Libraries::start().await?;
    libraries.cluster.ika(&["image", "create", "test/disk", "--size", "8M", "--object-size", "1M"])?;
    for mode in ["--busy_poll=0 --bs=16k --fsync=64 --randseed=1", "--busy_poll=1 --bs=128k --randseed=2"] {
        let job = "--name=verify --ioengine=rbd --pool=test --rbdname=disk --iodepth=16 --rw=randwrite \
                   --verify=crc32c --verify_fatal=1 --output-format=json --output=report.json";
        run(libraries.command(&fio).args(job.split(' ')).args(mode.split(' ')))?;
        let report: Value = serde_json::from_slice(&fs::read(libraries.cluster.scratch().join("report.json"))?)?;
        let job = &report["jobs"][0];
        assert_eq!([&job["error"], &job["write"]["io_bytes"], &job["read"]["io_bytes"]], [0, 8 * MIB, 8 * MIB]);
    }
    libraries.finish()
}

#[tokio::test]
async fn qemu_img_converts_to_an_image_and_back() -> Result<()> {
    let Some(qemu) = Unpacked::qemu(&Tools::new()?) else { return Ok(()) };
    let libraries = Libraries::start().await?;
    let qemu_img = |line: &str| {
        let mut command = libraries.command(qemu.path("usr/bin/qemu-img"));
        output(command.envs(qemu.environment(Some(&libraries.variables["LD_LIBRARY_PATH"]))).args(line.split(' ')))
    };
    let path = |name: &str| libraries.cluster.scratch().join(name);
    let file = fs::File::create(path("in.raw"))?;
    file.set_len(32 * MIB)?;
    let data: Vec<u8> = (0..=250).cycle().take(3 << 20).collect();
    file.write_all_at(&data, 3 * MIB + 1)?;
    file.write_all_at(b"end", 32 * MIB - 3)?;

    qemu_img("convert -f raw -O raw in.raw rbd:test/disk")?;
    assert_eq!(libraries.cluster.ika(&["image", "export", "test/disk", "-"])?.stdout, fs::read(path("in.raw"))?);
    let extents: Vec<Value> = serde_json::from_str(&qemu_img("map -f raw --output=json rbd:test/disk")?)?;
    let allocated = extents.iter().filter(|extent| extent["data"] == true);
    let allocated: Vec<_> = allocated.map(|extent| [&extent["start"], &extent["length"]]).collect();
    assert_eq!(allocated, [[0, 8 * MIB], [28 * MIB, 4 * MIB]]);

    qemu_img("snapshot -c first rbd:test/disk")?;
    assert!(qemu_img("snapshot -l rbd:test/disk")?.contains("first"));
    qemu_img("resize -f raw --shrink rbd:test/disk 4M")?;
    qemu_img("convert -f raw -O qcow2 rbd:test/disk@first out.qcow2")?;
    qemu_img("compare -F qcow2 -f raw in.raw out.qcow2")?;
    qemu_img("snapshot -a first rbd:test/disk")?;
    qemu_img("convert -f raw -O raw rbd:test/disk out.raw")?;
    assert!(fs::read(path("out.raw"))? == fs::read(path("in.raw"))?);
    libraries.finish()
}
