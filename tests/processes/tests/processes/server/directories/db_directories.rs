//! A server with its journals and metadata on further disks. Each tmpfs counts as a disk.

use std::{fs, path::Path, process::Command};

use anyhow::{Result, ensure};
use tests_daemons::{Processes, temporary_folder};

use crate::server::{MIB, Mount, Running, S3, eventually, ika, in_own_network, refuses, server, wait_for_replicas};

fn with_db(data: &[&Path], db: &[&Path]) -> Result<Command> {
    let mut command = server(data)?;
    command.args(["--bucket", "bucket"]).args(db.iter().flat_map(|path| [Path::new("--db-dir"), path]));
    Ok(command)
}

fn disks(parent: &Path, count: u32) -> Result<Vec<Mount>> {
    (0..count).map(|number| Mount::new(parent.join(number.to_string()), "size=2g,mode=755")).collect()
}

#[test]
fn a_db_directory_is_replayed_may_move_and_never_takes_all_replicas() -> Result<()> {
    let test = "directories::db_directories::a_db_directory_is_replayed_may_move_and_never_takes_all_replicas";
    in_own_network(test, async {
        let (directory, s3) = (temporary_folder()?, S3::local());
        let disks = disks(directory.path(), 3)?;
        let [first, second, ssd] = [0, 1, 2].map(|index| disks[index].0.join("ika"));
        let _processes = Processes { folder: first.clone() };
        refuses(&mut with_db(&[&first, &second], &[&ssd])?, "2 OSDs would fail with its disk")?;
        refuses(&mut with_db(&[&first], &[&first.join("db")])?, "overlap")?;
        ensure!(!first.exists() && !ssd.exists());

        let running = Running::start(&mut with_db(&[&first], &[&ssd])?).await?;
        ensure!(first.join("osd.0/db/journal").canonicalize()?.starts_with(&ssd));
        // The first object needs more than the store's first reservation.
        let objects = [("large", 80 * MIB), ("small", 1000)];
        objects.iter().try_for_each(|(name, bytes)| s3.put(name, *bytes))?;
        drop(running);
        local::kill(&first).await?;

        refuses(&mut server(&[&first])?, "the journal and metadata of osd.0")?;
        refuses(&mut with_db(&[&first, &second], &[&ssd])?, "2 OSDs would fail with its disk")?;
        let moved = ssd.with_file_name("moved");
        fs::rename(&ssd, &moved)?;
        let running = Running::start(&mut with_db(&[&first], &[&moved])?).await?;
        objects.iter().try_for_each(|(name, bytes)| s3.check(name, *bytes))?;
        running.stop()
    })
}

#[test]
#[ignore = "takes minutes: ./dev test --long"]
fn the_loss_of_a_shared_ssd_is_predicted_and_loses_nothing() -> Result<()> {
    in_own_network("directories::db_directories::the_loss_of_a_shared_ssd_is_predicted_and_loses_nothing", async {
        let (directory, s3) = (temporary_folder()?, S3::local());
        let disks = disks(directory.path(), 5)?;
        let paths = [0, 1, 2, 3, 4].map(|index| disks[index].0.join("ika"));
        let paths = paths.each_ref().map(|path| path.as_path());
        let (data, db) = paths.split_at(3);
        let _processes = Processes { folder: data[0].to_owned() };
        let running = Running::start(&mut with_db(data, db)?).await?;
        s3.put("before", MIB)?;
        eventually("the verdict counts the SSD of two OSDs", || {
            let protection = ika(data[0], "protection")?;
            let verdict = &protection["levels"]["disk"]["verdict"];
            ensure!(verdict == "loses_nothing" && protection["goal_met"] == true, "{protection}");
            Ok(())
        })
        .await?;
        running.stop()?;

        fs::remove_dir_all(db[0])?;
        refuses(with_db(data, db)?.arg("--accept-loss"), "If it is lost, empty")?;
        // The first refusal already names the SSD's second OSD.
        refuses(&mut with_db(data, db)?, &format!("If it is lost, empty {}", data[2].display()))?;
        fs::remove_dir_all(data[0].join("osd.0"))?;
        fs::remove_dir_all(data[2])?;
        let running = Running::start(with_db(data, db)?.arg("--accept-loss")).await?;
        wait_for_replicas(data[0], 3).await?;
        s3.check("before", MIB)?;
        running.stop()
    })
}
