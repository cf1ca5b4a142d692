//! The usable space of a server while directories come and go.

use anyhow::{Context, Result, ensure};
use tests_daemons::{Processes, temporary_folder};

use crate::server::{MIB, Mount, Running, S3, eventually, ika, in_own_network, run, server, stdout, wait_for_replicas};

#[test]
fn a_small_second_disk_is_announced_needs_a_goal_and_can_be_retired() -> Result<()> {
    in_own_network("directories::space::a_small_second_disk_is_announced_needs_a_goal_and_can_be_retired", async {
        let directory = temporary_folder()?;
        let disks = [
            Mount::new(directory.path().join("large"), "size=8g,mode=755")?,
            Mount::new(directory.path().join("small"), "size=2g,mode=755")?,
        ];
        let [large, small] = disks.each_ref().map(|disk| disk.0.as_path());
        let (s3, _processes) = (S3::local(), Processes { folder: large.to_owned() });
        let usable_mib_is = |range: std::ops::Range<u64>| {
            let usable = ika(large, "status")?["usable"].take();
            ensure!(range.contains(&(usable["avail_bytes"].as_u64().context("no figure")? / MIB)), "{usable}");
            Ok(())
        };
        let running = Running::start(server(&[large])?.args(["--bucket", "bucket"])).await?;
        s3.put("object", 5 * MIB)?;
        eventually("the space is known", || usable_mib_is(6000..8000)).await?;

        let warning = "a further replica would more than halve the usable space";
        let preview = String::from_utf8(stdout(server(&[large, small])?.arg("--dry-run").output()?)?)?;
        ensure!(preview.contains(warning) && small.read_dir()?.next().is_none(), "{preview}");
        running.stop()?;
        let running = Running::start(&mut server(&[large, small])?).await?;
        ensure!(running.said().contains(warning), "{}", running.said());
        eventually("health names the obstacle", || {
            let health = ika(large, "health detail")?;
            ensure!(health.to_string().contains("the usable space would fall from"), "{health}");
            usable_mib_is(4000..10_000)
        })
        .await?;

        ika(large, "protection set disk")?;
        wait_for_replicas(large, 2).await?;
        usable_mib_is(500..1500)?;
        let retire = || ika(large, &format!("disk retire 1 --data {}", large.display()));
        let refusal = format!("{:#}", retire().err().context("the goal needs two disks")?);
        ensure!(refusal.contains("`ika protection set none`"), "{refusal}");
        ika(large, "protection set none")?;
        retire()?;
        wait_for_replicas(large, 1).await?;
        eventually("the space is back", || {
            let health = ika(large, "health")?;
            ensure!(health["status"] == "HEALTH_OK", "{health}");
            usable_mib_is(6000..8000)
        })
        .await?;
        running.stop()?;
        let running = Running::start(&mut server(&[large])?).await?;
        s3.check("object", 5 * MIB)?;
        running.stop()
    })
}

#[test]
fn the_volume_and_the_root_of_a_container_count_their_space_once() -> Result<()> {
    in_own_network("directories::space::the_volume_and_the_root_of_a_container_count_their_space_once", async {
        let directory = temporary_folder()?;
        let disk = Mount::new(directory.path().join("disk"), "size=4g,mode=755")?;
        // Relative paths hide the upper directory, as a container does.
        let overlay = "mount -t overlay overlay -o lowerdir=lower,upperdir=upper,workdir=work ../root";
        run(&format!("cd '{}' && mkdir lower upper work ../root && {overlay}", disk.0.display()))?;
        let root = Mount(directory.path().join("root"));
        let (volume, inner) = (disk.0.join("volume"), root.0.join("data"));
        let _processes = Processes { folder: volume.clone() };
        let running = Running::start(&mut server(&[&volume, &inner])?).await?;
        ensure!(running.said().contains("are on one file system"), "{}", running.said());
        eventually("each OSD has half of the space", || {
            let nodes = ika(&volume, "osd df")?["nodes"].take();
            let has_half = |osd: usize| nodes[osd]["kb"].as_u64().is_some_and(|kb| (1 << 20..2 << 20).contains(&kb));
            ensure!(has_half(0) && has_half(1), "{nodes}");
            Ok(())
        })
        .await?;
        running.stop()
    })
}
