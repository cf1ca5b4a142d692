//! A block rots on the device of a primary: no reader sees it, and another copy takes its place.

use std::{fs::File, os::unix::fs::FileExt, path::Path};

use anyhow::{Context, Result, ensure};
use tests_daemons::TestCluster;

const UNIT_BYTES: usize = 4096;

/// Changes a byte of the unit on this device.
pub fn rot(device: &Path, unit: &[u8]) -> Result<()> {
    let file = File::options().read(true).write(true).open(device)?;
    let (mut found, mut place) = ([0; UNIT_BYTES], 0);
    while found != unit {
        place += UNIT_BYTES as u64;
        file.read_exact_at(&mut found, place).context("find the unit on the device")?;
    }
    file.write_all_at(&[!unit[0]], place)?;
    Ok(file.sync_all()?)
}

/// The OSD does not look at so many bytes; their reader does, and asks again (decision 0147).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_read_of_a_rotten_block_gives_what_was_written_and_mends_the_copy() -> Result<()> {
    let cluster = TestCluster::start_sized(1, 3, 1 << 30).await?;
    let object = cluster.connect().await?.pool("test").await?.object("large");
    let content: Vec<u8> = (0..1u32 << 19).flat_map(u32::to_le_bytes).collect();
    object.write_full(content.clone()).await?;
    let primary = &cluster.ika_json(&["osd", "map", "test", "large"])?["acting_primary"];
    rot(&cluster.path().join(format!("osd.{primary}/block")), &content[100 * UNIT_BYTES..][..UNIT_BYTES])?;

    for _ in 0..2 {
        ensure!(object.read_all().await? == content, "wrong bytes were read");
        let warnings = cluster.warning_lines()?;
        let mended = warnings.iter().filter(|line| line.contains("the local replica is damaged")).count();
        ensure!(mended == 1, "it is mended once:\n{}", warnings.join("\n"));
    }
    Ok(())
}
