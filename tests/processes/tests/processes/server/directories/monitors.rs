//! A server on three disks has three monitors. The harness's row `failed-directory` fails the disks while it runs.

use std::{fs, path::Path};

use anyhow::{Result, ensure};
use nix::sys::signal::Signal;
use tests_daemons::{Processes, temporary_folder};

use crate::server::{
    MIB, Mount, Running, S3, eventually, ika, in_own_network, refuses, run, server, wait_for_replicas,
};

fn expect_monitors(data: &Path, count: usize) -> Result<()> {
    let status = ika(data, "quorum_status")?;
    let counts = [&status["quorum_names"], &status["monmap"]["mons"]].map(|list| list.as_array().map(Vec::len));
    ensure!(counts == [Some(count); 2], "{status}");
    Ok(())
}

fn three_disks(parent: &Path) -> Result<Vec<Mount>> {
    ["1", "2", "3"].into_iter().map(|name| Mount::new(parent.join(name), "size=2g,mode=755")).collect()
}

#[test]
fn the_first_monitor_joins_the_survivors_after_the_loss_of_its_disk() -> Result<()> {
    in_own_network("directories::monitors::the_first_monitor_joins_the_survivors_after_the_loss_of_its_disk", async {
        let (directory, s3) = (temporary_folder()?, S3::local());
        let disks = three_disks(directory.path())?;
        let paths = [0, 1, 2].map(|index| disks[index].0.join("ika"));
        let paths = paths.each_ref().map(|path| path.as_path());
        let _processes = Processes { folder: paths[0].to_owned() };
        let running = Running::start(&mut server(&paths)?).await?;
        expect_monitors(paths[0], 3)?;
        s3.create_bucket()?;
        s3.put("before", MIB)?;
        eventually("the server keeps serving without any disk", || {
            let protection = ika(paths[0], "protection")?;
            ensure!(protection["levels"]["disk"]["verdict"] == "keeps_serving", "{protection}");
            Ok(())
        })
        .await?;
        running.stop()?;
        refuses(server(&paths[..1])?.arg("--degraded"), "too few of the server's monitors")?;

        fs::remove_dir_all(paths[0])?;
        let running = Running::start(server(&paths)?.arg("--accept-loss")).await?;
        ensure!(running.said().contains("mon.a joins them again"), "{}", running.said());
        expect_monitors(paths[0], 3)?;
        // Every directory has a key once it is acknowledged, also if a follower such as mon.a has forwarded the command.
        for number in 0..10 {
            ika(paths[0], &format!("config-key set forwarded-{number} value"))?;
            for path in paths {
                run(&format!("grep -q forwarded-{number} -r --include=monitors '{}/backups'", path.display()))?;
            }
        }
        s3.check("before", MIB)?;
        running.stop()
    })
}

#[test]
#[ignore = "takes minutes: ./dev test --long"]
fn the_monitors_follow_the_option_the_address_and_the_lost_disks() -> Result<()> {
    in_own_network("directories::monitors::the_monitors_follow_the_option_the_address_and_the_lost_disks", async {
        let (directory, s3) = (temporary_folder()?, S3::local());
        let disks = three_disks(directory.path())?;
        let paths = [0, 1, 2].map(|index| disks[index].0.join("ika"));
        let paths = paths.each_ref().map(|path| path.as_path());
        let _processes = paths.map(|path| Processes { folder: path.to_owned() });
        let start = async |paths: &[&Path], options: &str, monitors| {
            let running = Running::start(server(paths)?.args(options.split_whitespace())).await?;
            let has_all = expect_monitors(paths[0], monitors);
            has_all.map_err(|error| error.context(format!("`{options}`: {}", running.said()))).map(|()| running)
        };
        let running = start(&paths, "--monitors 1", 1).await?;
        s3.create_bucket()?;
        s3.put("before", MIB)?;
        running.stop()?;
        start(&paths, "--monitors 3", 3).await?.stop()?;
        run("ip addr add 10.99.0.11/32 dev lo")?;
        let mut running = start(&paths, "", 3).await?;

        for (lost, key) in [([1, 2], "newer-key"), ([0, 1], "newest-key")] {
            wait_for_replicas(paths[0], 3).await?;
            ika(paths[0], &format!("config-key set {key} value"))?;
            drop(running);
            local::kill(paths[0]).await?;
            lost.iter().try_for_each(|index| fs::remove_dir_all(paths[*index]))?;
            running = start(&paths, "--accept-loss --degraded", 3).await?;
            ensure!(ika(paths[0], "config-key ls")?.to_string().contains(key));
            eventually("the data is back", || s3.check("before", MIB)).await?;
        }
        wait_for_replicas(paths[0], 3).await?;
        running.stop()?;

        fs::remove_dir_all(paths[0])?;
        let running = start(&paths[1..], "--accept-loss", 1).await?;
        s3.check("before", MIB)?;
        running.stop()
    })
}

#[test]
#[ignore = "takes minutes: ./dev test --long"]
fn daemons_are_restarted_while_the_first_directory_is_out_of_service() -> Result<()> {
    in_own_network("directories::monitors::daemons_are_restarted_while_the_first_directory_is_out_of_service", async {
        let (directory, s3) = (temporary_folder()?, S3::local());
        let disks = three_disks(directory.path())?;
        let paths = [0, 1, 2].map(|index| disks[index].0.join("ika"));
        let paths = paths.each_ref().map(|path| path.as_path());
        let _processes = Processes { folder: paths[0].to_owned() };
        let running = Running::start(server(&paths)?.args(["--bucket", "bucket"])).await?;
        s3.put("before", MIB)?;
        eventually("the server keeps serving without any disk", || {
            ensure!(ika(paths[0], "protection")?["levels"]["disk"]["verdict"] == "keeps_serving");
            Ok(())
        })
        .await?;

        let mut daemons = local::running_daemons(paths[0]);
        daemons.remove("host.agent");
        run(&format!("mount -t tmpfs -o ro tmpfs '{}'", disks[0].0.display()))?;
        let cover = Mount(disks[0].0.clone());
        daemons.values().try_for_each(|process| process.signal(Signal::SIGKILL))?;
        eventually("the restarted daemons serve", || s3.put("meanwhile", MIB)).await?;
        s3.check("before", MIB)?;
        let standby = paths[1].join("standby");
        ensure!(fs::metadata(standby.join("log/osd.1.log"))?.len() > 0);

        drop(cover);
        eventually("the agent has taken the daemons over", || {
            ensure!(local::running_daemons(&standby).is_empty());
            expect_monitors(paths[0], 3)?;
            s3.check("meanwhile", MIB)
        })
        .await?;
        running.stop()
    })
}
