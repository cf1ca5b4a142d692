//! A server with five disks stores its S3 data with the erasure code 3+2. It is killed during the conversion.

use std::{fs, path::Path, process::Command};

use anyhow::{Result, ensure};
use tests_daemons::{Processes, program, temporary_folder};

use crate::server::{MIB, Mount, Running, S3, eventually, ika, in_own_network, server};

async fn wait_for_goal(data: &Path) -> Result<()> {
    eventually("the goal `disk` is met", || {
        let protection = ika(data, "protection")?;
        ensure!(protection["goal"] == "disk" && protection["goal_met"] == true, "{protection}");
        ensure!(protection["levels"]["disk"]["verdict"] != "unknown", "{protection}");
        Ok(())
    })
    .await
}

#[test]
#[ignore = "takes minutes: ./dev test --long"]
fn five_disks_convert_to_three_plus_two_and_lose_two() -> Result<()> {
    in_own_network("directories::erasure::five_disks_convert_to_three_plus_two_and_lose_two", async {
        let directory = temporary_folder()?;
        let mount = |number: u32| Mount::new(directory.path().join(number.to_string()), "size=2g,mode=755");
        let disks = (0..5).map(mount).collect::<Result<Vec<_>>>()?;
        let paths: Vec<&Path> = disks.iter().map(|disk| disk.0.as_path()).collect();
        let _processes = Processes { folder: paths[0].to_owned() };
        let running = Running::start(&mut server(&paths)?).await?;
        let s3 = S3::local();
        s3.create_bucket()?;
        s3.put("before", 5 * MIB)?;
        wait_for_goal(paths[0]).await?;
        let mut convert = Command::new(program()?);
        convert.args(["protection", "set", "disk", "--erasure"]).env("IKA_CONFIG", paths[0].join("ika.toml"));
        drop(Running::spawn(&mut convert)?.wait_until_it_says("a worker continues the job").await?);
        drop(running);
        local::kill(paths[0]).await?;
        let running = Running::start(&mut server(&paths)?).await?;
        ensure!(ika(paths[0], "osd pool get .s3.data.k3m2 size")?["size"] == 5);
        wait_for_goal(paths[0]).await?;
        s3.put("after", 5 * MIB)?;
        running.stop()?;

        for entry in paths[1..3].iter().flat_map(fs::read_dir).flatten() {
            let path = entry?.path();
            if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }?;
        }
        let running = Running::start(server(&paths)?.arg("--accept-loss")).await?;
        ["before", "after"].into_iter().try_for_each(|name| s3.check(name, 5 * MIB))?;
        running.stop()
    })
}
