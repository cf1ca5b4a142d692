//! A pool that compresses: less space on every OSD, the same bytes for every reader, also after a crash.

use anyhow::{Context, Result, ensure};
use tests_daemons::{TestCluster, eventually};

const OBJECTS: usize = 12;
/// Bytes of user data, of which there are three copies.
const BYTES: u64 = (OBJECTS * TEXT_BYTES) as u64;
const TEXT_BYTES: usize = 1 << 20;

/// Lines that differ and compress well, as logs do.
fn text(object: usize) -> Vec<u8> {
    let lines = (0..).flat_map(|line| format!("object {object}, line {line}: nothing new\n").into_bytes());
    lines.take(TEXT_BYTES).collect()
}

/// Bytes before and after compression, once all OSDs have told of everything that was written.
async fn compressed(cluster: &TestCluster) -> Result<(u64, u64)> {
    eventually("all data counts as compressed", || {
        let df = cluster.ika_json(&["df", "detail"])?;
        let of = |name: &str| df["stats"][name].as_u64().with_context(|| format!("{name} in {df}"));
        ensure!(of("compress_under_bytes")? >= 3 * BYTES, "{df}");
        Ok((of("compress_under_bytes")?, of("compress_bytes_used")?))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pool_that_compresses_needs_less_space_and_reads_the_same() -> Result<()> {
    let cluster = TestCluster::start(1, 3).await?;
    for (option, value) in [("compression_algorithm", "zstd"), ("compression_mode", "aggressive")] {
        let set = cluster.ika(&["osd", "pool", "set", "test", option, value])?;
        ensure!(set.status.success(), "{}", String::from_utf8_lossy(&set.stderr));
    }
    let pool = cluster.connect().await?.pool("test").await?;
    for number in 0..OBJECTS {
        pool.object(format!("log-{number}")).write_full(text(number)).await?;
    }
    // This text shrinks to less than a tenth, and space comes in units of 4 KiB.
    let (from, to) = compressed(&cluster).await?;
    ensure!(to < from / 4, "{from} bytes became {to}");

    cluster.kill("osd.0").await?;
    cluster.up().await?;
    for number in 0..OBJECTS {
        let object = pool.object(format!("log-{number}"));
        object.write(5000, "overwritten").await?;
        let mut expected = text(number);
        expected[5000..5011].copy_from_slice(b"overwritten");
        ensure!(object.read_all().await? == expected, "log-{number} differs");
    }
    let errors = cluster.error_lines()?;
    ensure!(errors.is_empty(), "unexpected ERROR lines:\n{}", errors.join("\n"));
    Ok(())
}
