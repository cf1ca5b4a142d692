//! `ika server --accept-loss`.

use std::{fs, path::Path};

use anyhow::{Result, ensure};
use serde_json::json;
use tests_daemons::{Processes, temporary_folder, wait_until};

use super::{MIB, Running, S3, eventually, ika, in_own_network, refuses, server, wait_for_replicas};

/// Waits until the lost OSDs have left the map and `ika.toml`, and all replicas are complete.
async fn wait_for_repair(data: &Path) -> Result<()> {
    eventually("the lost OSDs are purged", || {
        let osds = ika(data, "osd ls")?;
        ensure!(osds.as_array().map(Vec::len) == Some(3), "{osds}");
        ensure!(!fs::read_to_string(data.join("ika.toml"))?.contains("lost ="));
        Ok(())
    })
    .await?;
    wait_for_replicas(data, 3).await
}

#[test]
#[ignore = "takes minutes: ./dev test --long"]
fn a_server_loses_each_directory_in_turn() -> Result<()> {
    in_own_network("directories::loss::a_server_loses_each_directory_in_turn", async {
        let directory = temporary_folder()?;
        let paths = ["one", "two", "three", "four"].map(|name| directory.path().join(name));
        let _processes = paths.clone().map(|folder| Processes { folder });
        let [one, two, three, four] = paths.each_ref().map(|path| path.as_path());
        let s3 = S3::local();
        let accepting = |directories: &[&Path]| {
            let mut command = server(directories)?;
            command.arg("--accept-loss");
            anyhow::Ok(command)
        };
        refuses(&mut accepting(&[one, two])?, "nothing to continue from")?;
        let running = Running::start(&mut server(&[one, two, three])?).await?;
        s3.create_bucket()?;
        s3.put("plain", MIB)?;
        refuses(&mut accepting(&[two, three])?, "is running")?;

        let cluster_key = |directory: &Path| {
            let text = fs::read_to_string(directory.join("ika.toml"))?;
            anyhow::Ok(text.lines().filter(|line| line.starts_with("key =")).collect::<String>())
        };
        let first_key = cluster_key(one)?;
        ika(one, "auth rotate-cluster-key")?;
        wait_until("the copy has the new key", || Ok(cluster_key(&three.join("backups"))? != first_key)).await?;

        // The last changes before a power cut that destroys the first directory.
        for line in ["config set global ms_cluster_mode crc", "config set s3 s3_region north"] {
            ika(one, line)?;
        }
        let encrypted = ["-X", "PUT", "--data-binary", "secret", "-H", "x-amz-server-side-encryption: AES256"];
        s3.request(&encrypted, "bucket/encrypted")?;
        ika(one, "osd pool set-quota .s3.data max_objects 12345")?;
        drop(running);
        local::kill(one).await?;
        refuses(&mut accepting(&[two, three])?, "is not lost")?;
        fs::remove_dir_all(one)?;
        refuses(&mut accepting(&[one, three])?, "may have newer data")?;
        let check = |data: &Path| {
            ensure!(s3.request(&[], "bucket/encrypted")? == b"secret");
            ensure!(ika(data, "config get osd ms_cluster_mode")? == "crc");
            ensure!(ika(data, "config get s3 s3_region")? == "north");
            ensure!(ika(data, "osd pool get-quota .s3.data")?["quota_max_objects"] == json!(12345));
            ensure!(cluster_key(data)? != first_key);
            s3.check("plain", MIB)
        };
        let running = Running::start(&mut accepting(&[one, two, three])?).await?;
        check(one)?;
        wait_for_repair(one).await?;
        running.stop()?;

        fs::remove_dir_all(three)?;
        refuses(&mut server(&[one, two, three])?, "--accept-loss")?;
        let running = Running::start(&mut accepting(&[one, two, three])?).await?;
        check(one)?;
        wait_for_repair(one).await?;

        // The first directory goes while the server runs, and gets no replacement at first.
        let gone = directory.path().join("gone");
        fs::rename(one, &gone)?;
        running.stop()?;
        let running = Running::start(&mut accepting(&[two, three])?).await?;
        ensure!(running.said().contains("need 3 OSDs and have 2"), "{}", running.said());
        check(two)?;
        s3.put("degraded", MIB)?;
        running.stop()?;
        refuses(&mut server(&[two, three, &gone])?, "gone is the former first directory")?;
        let running = Running::start(&mut server(&[two, three, four])?).await?;
        wait_for_repair(two).await?;
        check(two)?;
        s3.check("degraded", MIB)?;
        running.stop()
    })
}
