//! A server with several directories, and the conversion of a directory of `ika up`.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tests_daemons::{Processes, TestCluster, temporary_folder};

use super::{
    MIB, Mount, Running, S3, eventually, ika, in_own_network, refuses, run, server, stdout, wait_for_replicas,
};

mod copies;
mod db_directories;
mod erasure;
mod file_systems;
mod loss;
mod monitors;
mod space;

#[test]
fn directories_may_move_and_the_first_may_be_lost() -> Result<()> {
    in_own_network("directories::directories_may_move_and_the_first_may_be_lost", async {
        let directory = temporary_folder()?;
        let [first, second, moved] = ["first", "second", "moved"].map(|name| directory.path().join(name));
        let (s3, _processes) = (S3::local(), Processes { folder: first.clone() });
        let running = Running::start(&mut server(&[&first, &second])?).await?;
        ensure!(running.said().contains("are on one file system"), "{}", running.said());
        let disks = ika(&first, "disk ls")?;
        for (osd, directory) in [&first, &second].into_iter().enumerate() {
            ensure!(
                disks[osd]["device"].as_str().is_some_and(|path| Path::new(path).starts_with(directory)),
                "{disks}"
            );
        }
        s3.create_bucket()?;
        s3.put("object", MIB)?;
        wait_for_replicas(&first, 2).await?;
        eventually("the server counts its file system once", || {
            let status = ika(&first, "status")?;
            ensure!(status["protection"]["survives"] == "nothing: all data is on one disk", "{status}");
            ensure!(status["health"]["checks"]["POOL_LOW_REDUNDANCY"].is_null(), "{status}");
            Ok(())
        })
        .await?;
        running.stop()?;

        fs::rename(&second, &moved)?;
        refuses(&mut server(&[&first, &second])?, "the directory of osd.1")?;
        refuses(&mut server(&[&first])?, "the directory of osd.1")?;
        refuses(&mut server(&[&second, &moved])?, "first directory, with ika.toml, is missing")?;
        ensure!(!second.exists());
        let running = Running::start(&mut server(&[&moved, &first])?).await?;
        eventually("the backup has the new path", || {
            ensure!(fs::read_to_string(moved.join("backups/ika.toml"))?.contains("moved"));
            Ok(())
        })
        .await?;
        s3.put("after-the-backup", MIB)?;
        running.stop()?;

        fs::remove_dir_all(&first)?;
        let running = Running::start(server(&[&first, &moved])?.arg("--accept-loss")).await?;
        s3.check("after-the-backup", MIB)?;
        running.stop()?;
        let running = Running::start(&mut server(&[&first, &moved])?).await?;
        wait_for_replicas(&first, 2).await?;
        s3.check("object", MIB)?;
        running.stop()
    })
}

#[test]
fn a_server_on_two_disks_says_what_it_survives_and_starts_without_a_read_only_one() -> Result<()> {
    let name = "directories::a_server_on_two_disks_says_what_it_survives_and_starts_without_a_read_only_one";
    in_own_network(name, async {
        let directory = temporary_folder()?;
        let mount = |name| Mount::new(directory.path().join(name), "size=2g,mode=755");
        let disks = [mount("first")?, mount("second")?];
        let [first, second] = disks.each_ref().map(|disk| disk.0.as_path());
        let _processes = Processes { folder: first.to_owned() };
        let running = Running::start(&mut server(&[first, second])?).await?;
        let s3 = S3::local();
        s3.create_bucket()?;
        s3.put("object", MIB)?;
        let verdict_is = |expected: &str| {
            let protection = ika(first, "protection")?;
            ensure!(
                protection["levels"]["disk"]["verdict"] == expected && protection["goal"] == "disk",
                "{protection}"
            );
            Ok(())
        };
        eventually("the second disk has all data and keys", || verdict_is("loses_nothing")).await?;

        let backups = second.join("backups");
        run(&format!("mount --bind -o ro '{0}' '{0}'", backups.display()))?;
        ika(first, "config-key set newer-than-the-backup value")?;
        eventually("the outdated backup does not count", || verdict_is("may_lose_data")).await?;
        running.stop()?;

        run(&format!("umount '{}' && mount -o remount,ro '{}'", backups.display(), second.display()))?;
        refuses(&mut server(&[first, second])?, "Read-only file system; --degraded starts")?;
        let running = Running::start(server(&[first, second])?.arg("--degraded")).await?;
        s3.check("object", MIB)?;

        // The server has started before the network.
        run("ip link add eth0 up type bridge && ip addr add 10.99.0.11/24 dev eth0")?;
        running.wait_until_it_says("http://10.99.0.11:7480").await?.stop()
    })
}

/// The listing and the first objects of each bucket of the user `demo`.
fn content(data: &Path) -> Result<Vec<Vec<u8>>> {
    let environment = ika(data, "s3 env")?;
    let text = |name: &str| environment[name].as_str().with_context(|| format!("no {name}"));
    let get = |path: &str| {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--fail-with-body", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user"]);
        curl.arg(format!("{}:{}", text("AWS_ACCESS_KEY_ID")?, text("AWS_SECRET_ACCESS_KEY")?));
        curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
        stdout(curl.arg(format!("{}/{path}", text("AWS_ENDPOINT_URL")?)).output()?)
    };
    let elements = |xml: Vec<u8>, tag: &str| -> Vec<String> {
        let xml = String::from_utf8_lossy(&xml).into_owned();
        xml.split(tag).skip(1).filter_map(|rest| rest.split('<').next()).map(str::to_owned).collect()
    };
    let is_plain = |key: &String| key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte));
    let mut found = Vec::new();
    for bucket in elements(get("")?, "<Name>") {
        let keys = elements(get(&bucket)?, "<Key>");
        found.push(keys.join("\n").into_bytes());
        for key in keys.into_iter().filter(is_plain).take(5) {
            match get(&format!("{bucket}/{key}")) {
                Err(error) if error.to_string().contains("customer-provided key") => {}
                content => found.push(content?),
            }
        }
    }
    ensure!(found.len() > 1, "the sample has objects");
    Ok(found)
}

#[test]
fn a_released_directory_of_ika_up_converts() -> Result<()> {
    in_own_network("directories::a_released_directory_of_ika_up_converts", async {
        let samples = ["cluster-b48996e.tar.xz", "cluster-f6ee2f9c.tar.xz"];
        for sample in &samples[..usize::try_from(tests_kit::count(1, 2))?] {
            let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("../compat/stored").join(sample);
            let cluster = TestCluster::start_from_archive(&archive).await?;
            let data = cluster.path();
            let before = content(data)?;
            refuses(&mut server(&[data])?, "add --convert")?;

            let running = Running::start(server(&[data])?.args(["--convert", "--host", "one"])).await?;
            ensure!(content(data)? == before);
            wait_for_replicas(data, 3).await?;
            let nodes = ika(data, "osd tree")?["nodes"].take();
            let hosts = nodes.as_array().into_iter().flatten().filter(|node| node["type"] == "host");
            ensure!(hosts.map(|host| host["name"].clone()).collect::<Value>() == json!(["one"]), "{nodes}");
            ensure!(ika(data, "quorum_status")?["quorum_names"].as_array().map(Vec::len) == Some(1));
            ensure!(ika(data, "auth status")?["daemon_keys_required"] == true);
            running.stop()?;
        }
        Ok(())
    })
}

#[test]
fn a_new_directory_of_ika_up_converts_and_keeps_no_unused_key() -> Result<()> {
    in_own_network("directories::a_new_directory_of_ika_up_converts_and_keeps_no_unused_key", async {
        let cluster = TestCluster::start_with_s3(1, 1, 1 << 30).await?;
        let data = cluster.path();
        cluster.connect().await?.pool("test").await?.object("kept").write_full("from ika up").await?;
        let running = Running::start(server(&[data])?.args(["--convert", "--host", "one"])).await?;
        ensure!(cluster.connect().await?.pool("test").await?.object("kept").read_all().await? == "from ika up");
        for (entity, exists) in [("mgr.x", false), ("client.s3.a", false), ("mgr.one", true), ("osd.0", true)] {
            ensure!(cluster.ika(&["auth", "get", entity])?.status.success() == exists, "{entity}");
        }
        running.stop()
    })
}
