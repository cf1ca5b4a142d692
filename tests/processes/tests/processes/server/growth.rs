//! A server becomes a cluster while it serves, and its S3 data then moves to an erasure pool. A cluster shrinks again.

use std::{
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use tests_daemons::{Hosts, Processes, program, temporary_folder};

use super::{Running, S3, eventually, ika, in_own_network, stdout, wait_for_replicas, with_server};

const OBJECT_BYTES: u64 = 100_000;

/// Writes objects until the result is awaited, which then has their names. No write may fail.
fn start_load(s3: &S3, prefix: &'static str) -> impl Future<Output = Result<Vec<String>>> + use<> {
    let (client, done) = (s3.clone(), Arc::new(AtomicBool::new(false)));
    let is_done = Arc::clone(&done);
    let load = tokio::spawn(async move {
        let (mut stored, mut pace) = (Vec::new(), tokio::time::interval(Duration::from_millis(200)));
        pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while !is_done.load(Ordering::Relaxed) {
            pace.tick().await;
            let name = format!("{prefix}-{}", stored.len());
            tokio::task::block_in_place(|| client.put(&name, OBJECT_BYTES))?;
            stored.push(name);
        }
        anyhow::Ok(stored)
    });
    async move {
        done.store(true, Ordering::Relaxed);
        load.await?
    }
}

/// Joins the second and the third host to the server on the first, and waits for three replicas.
async fn join_two_hosts(hosts: &Hosts, data: &[PathBuf; 3]) -> Result<()> {
    let token = ika(&data[0], "auth join-token --monitor")?["token"].take();
    for host in [1, 2] {
        let mut join = hosts.command(host, &program()?);
        join.args(["join", "--mon", &hosts.address(0).to_string(), "--osds", "1", "--host", &format!("h{host}")]);
        stdout(join.args(["--token", token.as_str().context("no token")?, "--data"]).arg(&data[host]).output()?)?;
    }
    wait_for_replicas(&data[0], 3).await
}

async fn wait_for_moves(data: &Path, count: u64) -> Result<()> {
    eventually("a worker has finished the move", || {
        let job = ika(data, "job show s3-move-STANDARD")?;
        ensure!(job["state"] == "done" && job["successes"].as_u64() >= Some(count), "{job}");
        Ok(())
    })
    .await
}

/// Returns the request that completes the multipart upload.
fn upload_one_part(s3: &S3, name: &str) -> Result<impl FnOnce() -> Result<Vec<u8>>> {
    let element = |reply: Vec<u8>, tag: &str| {
        let reply = String::from_utf8(reply)?;
        let text = reply.split_once(&format!("<{tag}>")).and_then(|(_, rest)| rest.split('<').next());
        text.map(str::to_owned).with_context(|| format!("no {tag} in {reply}"))
    };
    let id = element(s3.request(&["-X", "POST"], &format!("bucket/{name}?uploads="))?, "UploadId")?;
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), S3::content(name, OBJECT_BYTES))?;
    s3.request(&["-T", &file.path().to_string_lossy()], &format!("bucket/{name}?partNumber=1&uploadId={id}"))?;
    let upload = format!("bucket/{name}?uploadId={id}");
    let etag = element(s3.request(&[], &upload)?, "ETag")?;
    let part = format!("<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>");
    let body = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
    Ok(move || s3.request(&["-H", "Content-Type: application/xml", "--data-binary", &body], &upload))
}

#[test]
fn two_hosts_join_under_load_and_outlive_the_server() -> Result<()> {
    in_own_network("growth::two_hosts_join_under_load_and_outlive_the_server", async {
        let (directory, hosts) = (temporary_folder()?, Hosts::start(3)?);
        let data = [0, 1, 2].map(|host| directory.path().join(format!("h{host}")));
        let _processes = data.clone().map(|folder| Processes { folder });
        let server = Running::start(&mut with_server(hosts.command(0, &program()?), &[&data[0]])).await?;
        let s3 = [0, 1, 2].map(|host| S3::root(hosts.address(host)));
        s3[0].create_bucket()?;

        let load = start_load(&s3[0], "joining");

        join_two_hosts(&hosts, &data).await?;
        ika(&data[0], "protection set host")?;
        eventually("the server may stop", || {
            let protection = ika(&data[0], "protection")?;
            ensure!(protection["survives"] == "any 1 disk or host" && protection["goal_met"] == true, "{protection}");
            ensure!(ika(&data[0], "quorum_status")?["quorum_names"].as_array().map(Vec::len) == Some(3));
            ika(&data[0], "mon ok-to-stop a").map(drop)
        })
        .await?;
        let stored = load.await.context("no write failed while the hosts joined")?;

        hosts.cut_off(0)?;
        local::kill(&data[0]).await?;
        drop(server);
        eventually("the other hosts accept writes", || s3[1].put("afterwards", OBJECT_BYTES)).await?;
        ensure!(stored.len() > 5);
        s3[2].check("afterwards", OBJECT_BYTES)?;
        stored.iter().try_for_each(|name| s3[2].check(name, OBJECT_BYTES))?;

        hosts.join(0)?;
        let server = Running::start(&mut with_server(hosts.command(0, &program()?), &[&data[0]])).await?;
        eventually("the server is back", || s3[0].check("afterwards", OBJECT_BYTES)).await?;

        wait_for_replicas(&data[1], 3).await?;
        let load = start_load(&s3[1], "moving");
        let mut convert = Command::new(program()?);
        convert.args(["protection", "set", "host", "--erasure"]).env("IKA_CONFIG", data[1].join("ika.toml"));
        drop(Running::spawn(&mut convert)?.wait_until_it_says("a worker continues the job").await?);
        wait_for_moves(&data[1], 1).await?;
        let meanwhile = load.await.context("no write failed during the move")?;
        let moved = ika(&data[1], "object -p .s3.data.k2m1 ls --all")?;
        ensure!(moved.as_array().is_some_and(|objects| objects.len() >= stored.len()), "{moved}");

        local::kill(&data[2]).await?;
        eventually("the host is down", || {
            ensure!(ika(&data[1], "osd stat")?["num_up_osds"] == 2);
            Ok(())
        })
        .await?;
        eventually("2+1 accepts an upload without a host", || s3[1].put("diverted", OBJECT_BYTES)).await?;
        s3[0].check("afterwards", OBJECT_BYTES)?;
        let complete = upload_one_part(&s3[1], "in-parts")?;
        stdout(hosts.command(2, &program()?).args(["join", "--data"]).arg(&data[2]).output()?)?;
        wait_for_moves(&data[1], 2).await?;
        complete()?;
        wait_for_moves(&data[1], 3).await?;
        // Only the erasure pool can serve the objects afterwards.
        ika(&data[1], "object purge .s3.data --yes-i-really-really-mean-it --force")?;
        eventually("the third host serves", || s3[2].check("diverted", OBJECT_BYTES)).await?;
        s3[2].check("in-parts", OBJECT_BYTES)?;
        stored.iter().chain(&meanwhile).try_for_each(|name| s3[2].check(name, OBJECT_BYTES))?;
        server.stop()
    })
}

#[test]
#[ignore = "takes minutes: ./dev test --long"]
fn a_cluster_shrinks_to_one_disk_under_load() -> Result<()> {
    in_own_network("growth::a_cluster_shrinks_to_one_disk_under_load", async {
        let (directory, hosts) = (temporary_folder()?, Hosts::start(3)?);
        let data = [0, 1, 2].map(|host| directory.path().join(format!("h{host}")));
        let _processes = data.clone().map(|folder| Processes { folder });
        let server = Running::start(&mut with_server(hosts.command(0, &program()?), &[&data[0]])).await?;
        let s3 = S3::root(hosts.address(0));
        s3.create_bucket()?;
        let load = start_load(&s3, "shrinking");
        join_two_hosts(&hosts, &data).await?;

        let refusal = |line| ika(&data[0], line).err().map(|error| format!("{error:#}")).unwrap_or_default();
        ensure!(refusal("host rm h1 --drain").contains("lower the goal"));
        ika(&data[0], "protection set disk")?;
        let patiently = |line: &str| {
            let mut command = Command::new(program()?);
            stdout(command.args(line.split(' ')).env("IKA_CONFIG", data[0].join("ika.toml")).output()?)
        };
        patiently("host rm h1 --drain --timeout 10m")?;
        wait_for_replicas(&data[0], 2).await?;
        ensure!(refusal("host rm h2 --drain").contains("lower the goal"));
        ika(&data[0], "protection set none")?;
        patiently("host rm h2 --drain --timeout 10m")?;
        wait_for_replicas(&data[0], 1).await?;
        load.await?.iter().try_for_each(|name| s3.check(name, OBJECT_BYTES))?;
        server.stop()
    })
}
