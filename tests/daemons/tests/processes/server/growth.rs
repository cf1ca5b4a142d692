//! A server becomes a cluster while it serves.

use std::{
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

#[test]
fn two_hosts_join_under_load_and_outlive_the_server() -> Result<()> {
    in_own_network("growth::two_hosts_join_under_load_and_outlive_the_server", async {
        let (directory, hosts) = (temporary_folder()?, Hosts::start(3)?);
        let data = [0, 1, 2].map(|host| directory.path().join(format!("h{host}")));
        let _processes = data.clone().map(|folder| Processes { folder });
        let server = Running::start(&mut with_server(hosts.command(0, &program()?), &[&data[0]])).await?;
        let s3 = [0, 1, 2].map(|host| S3::root(hosts.address(host)));
        s3[0].create_bucket()?;

        let (client, done) = (s3[0].clone(), Arc::new(AtomicBool::new(false)));
        let is_done = Arc::clone(&done);
        let load = tokio::spawn(async move {
            let (mut stored, mut pace) = (Vec::new(), tokio::time::interval(Duration::from_millis(200)));
            pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            while !is_done.load(Ordering::Relaxed) {
                pace.tick().await;
                let name = format!("object-{}", stored.len());
                tokio::task::block_in_place(|| client.put(&name, OBJECT_BYTES))?;
                stored.push(name);
            }
            anyhow::Ok(stored)
        });

        let token = ika(&data[0], "auth join-token --monitor")?["token"].take();
        for host in [1, 2] {
            let mut join = hosts.command(host, &program()?);
            join.args(["join", "--mon", &hosts.address(0).to_string(), "--osds", "1", "--host", &format!("h{host}")]);
            stdout(join.args(["--token", token.as_str().context("no token")?, "--data"]).arg(&data[host]).output()?)?;
        }
        wait_for_replicas(&data[0], 3).await?;
        eventually("the server may stop", || {
            ensure!(ika(&data[0], "quorum_status")?["quorum_names"].as_array().map(Vec::len) == Some(3));
            ika(&data[0], "mon ok-to-stop a").map(drop)
        })
        .await?;
        done.store(true, Ordering::Relaxed);
        let stored = load.await?.context("no write failed while the hosts joined")?;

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
        server.stop()
    })
}
