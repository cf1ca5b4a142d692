//! The replication of a bucket between two servers, of which one returns to a snapshot of its machine.

use std::{future::pending, net::SocketAddr, time::Duration};

use client::{Cluster, Result};
use s3::{Administration, Server, Settings, replication::RuleStatus};
use tokio::net::TcpListener;

use super::{
    reverts::{in_new_runtime, start_daemons},
    s3_site::User,
};
use crate::{Remote, Remotes};

const RULES: &str = "<ReplicationConfiguration><Role>west</Role><Rule><Status>Enabled</Status><Filter/>\
    <DeleteMarkerReplication><Status>Enabled</Status></DeleteMarkerReplication>\
    <Destination><Bucket>arn:aws:s3:::photos</Bucket></Destination></Rule></ReplicationConfiguration>";

/// A server with a gateway, which ends with the runtime.
struct Site {
    cluster: Cluster,
    s3: Administration,
    ada: User,
}

impl Site {
    /// A gateway that starts again gets its former port.
    async fn start(daemons: &testing::Cluster, address: &mut SocketAddr) -> Result<Self> {
        let listener = TcpListener::bind(*address).await.unwrap();
        *address = listener.local_addr().unwrap();
        let settings = Settings { name: "a".into(), endpoint: String::new(), region: s3::REGION_DEFAULT.into() };
        let server = Server::open(daemons.connect().await?, settings).await?;
        tokio::spawn(async move { server.run(listener, None, pending()).await });
        let (cluster, s3) = (daemons.connect().await?, Administration::open(daemons.connect().await?).await?);
        Ok(Self { ada: User::provide(&s3, "ada").await, cluster, s3 })
    }

    async fn settled(&self) -> Result<RuleStatus> {
        let mut polls = tokio::time::interval(Duration::from_millis(100));
        loop {
            polls.tick().await;
            let status = self.s3.replication_status().await?.pop();
            if let Some(status) = status.filter(|status| status.pending == 0 && !status.is_scanning) {
                return Ok(status);
            }
        }
    }

    /// Writes an object, and waits until the peer has it.
    async fn replicate(&self, peer: &Self, path: &str) -> Result<RuleStatus> {
        self.ada.put(path, &[], "data").await;
        let mut polls = tokio::time::interval(Duration::from_millis(100));
        while self.ada.get_with(path, &[], &[]).await?.0["x-amz-replication-status"] != "COMPLETED" {
            polls.tick().await;
        }
        peer.ada.get_with(path, &[], &[]).await?;
        self.settled().await
    }
}

/// `resumes` says whether the test goes on to write and to resync, which waits for the lease of the killed gateway.
fn replicate_across_a_revert(side: usize, resumes: bool) {
    let mut daemons = [in_new_runtime(start_daemons()), in_new_runtime(start_daemons())];
    let [mut first, mut second] = [SocketAddr::from(([127, 0, 0, 1], 0)); 2];
    let machine = in_new_runtime(async {
        let (east, west) = (Site::start(&daemons[0], &mut first).await?, Site::start(&daemons[1], &mut second).await?);
        for site in [&east, &west] {
            site.ada.0.create_bucket("photos").await?;
            site.ada.set_versioning("photos", "Enabled").await;
        }
        let (mut remote, (_, key)) =
            (Remote::new(&format!("s3:http://{second}"), ""), west.s3.provide_user("ada").await?);
        (remote.access_key, remote.secret_key) = (Some(key.access), Some(key.secret));
        Remotes(&east.cluster).add("west", remote, false).await?;
        east.s3.allow_replication("west", "ada").await?;
        east.ada.set("photos", "replication", RULES).await;
        east.replicate(&west, "photos/old").await?;
        let machine = daemons[side].machine_snapshot().await;
        // A token is replaced at most once a second.
        platform::pause(Duration::from_millis(1100)).await;
        assert_eq!(east.replicate(&west, "photos/later").await?.problem, None);
        Ok(machine)
    });
    in_new_runtime(async {
        daemons[side].revert(&machine).await?;
        let (west, east) = (Site::start(&daemons[1], &mut second).await?, Site::start(&daemons[0], &mut first).await?);
        while !east.s3.replication_status().await?[0].has_diverged {
            platform::pause(Duration::from_millis(100)).await;
        }
        if !resumes {
            return Ok(());
        }
        let status = east.replicate(&west, "photos/new").await?;
        assert!(status.has_diverged && status.problem.unwrap().contains("ika s3 replication resync"));
        assert_eq!(west.ada.get_with("photos/later", &[], &[]).await.is_ok(), side == 0);
        east.s3.resync_bucket("photos").await?;
        east.settled().await?;
        assert_eq!(east.replicate(&west, "photos/last").await?.problem, None);
        west.ada.get_with("photos/later", &[], &[]).await.map(drop)
    });
}

#[test]
#[ignore = "waits for the lease of a killed gateway: ./dev test --long"]
fn a_reverted_source_is_reported_and_erases_no_replica() {
    replicate_across_a_revert(0, true);
}

#[test]
#[ignore = "waits for the lease of a killed gateway: ./dev test --long"]
fn a_reverted_destination_is_reported_until_a_resync_brings_its_versions_back() {
    replicate_across_a_revert(1, true);
}

#[test]
fn a_reverted_destination_is_reported_without_a_new_version() {
    replicate_across_a_revert(1, false);
}
