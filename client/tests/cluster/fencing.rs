//! Fencing and snapshots with the capabilities of a block client.

use client::{Cluster, CommandArguments, ErrorCode, ErrorKind};

use crate::rights::{client_with, cluster_with_two_pools};

#[tokio::test]
async fn a_block_client_fences_the_previous_owner_for_good() {
    let memory = cluster_with_two_pools().await;
    let config = client_with(&memory, "vm", "profile rbd", "profile rbd pool=own").await;
    let old = Cluster::connect(&config).await.unwrap();
    let new = old.connect_again().await.unwrap();
    let stale = old.pool("own").await.unwrap().object("object");
    let fresh = new.pool("own").await.unwrap().object("object");
    let mut watch = stale.watch().await.unwrap();

    let barrier = new.blocklist(old.client_id()).await.unwrap();
    assert!(new.epoch_barrier() == barrier && new.map().epoch() >= barrier && !new.is_blocklisted());
    assert_eq!(fresh.watchers().await.unwrap(), []);
    assert_eq!(stale.write_full("stale").await.unwrap_err().code(), Some(ErrorCode::Blocklisted));
    assert_eq!(watch.next().await.unwrap_err().code(), Some(ErrorCode::Blocklisted));
    assert_eq!(fresh.read_all().await.unwrap(), "content");
    assert!(new.blocklist(old.client_id()).await.unwrap() >= barrier);
    assert_eq!(new.connect_again().await.unwrap().epoch_barrier(), new.epoch_barrier());

    let shorten = format!("osd blocklist add {} 1", old.client_id());
    let reply = old.command(shorten, CommandArguments::new(), "").await.unwrap();
    assert!(reply.status.ends_with("permanently"), "{}", reply.status);
    let lift = format!("osd blocklist rm {}", old.client_id());
    assert_eq!(old.command(lift, CommandArguments::new(), "").await.unwrap_err().kind, ErrorKind::Denied);
}

#[tokio::test]
async fn a_block_client_manages_snapshots_only_where_it_may_write() {
    let memory = cluster_with_two_pools().await;
    let osd = "profile rbd pool=own, profile rbd-read-only pool=other";
    let cluster = Cluster::connect(&client_with(&memory, "vm", "profile rbd", osd).await).await.unwrap();
    let own = cluster.pool("own").await.unwrap();
    let snapshot = own.self_managed_snapshots().create().await.unwrap();
    own.self_managed_snapshots().remove(snapshot).await.unwrap();
    assert_eq!(own.snapshots().create("named").await.unwrap_err().kind, ErrorKind::Denied);
    let other = cluster.pool("other").await.unwrap();
    assert_eq!(other.self_managed_snapshots().create().await.unwrap_err().kind, ErrorKind::Denied);

    let reader = Cluster::connect(&client_with(&memory, "reader", "allow r", osd).await).await.unwrap();
    let own = reader.pool("own").await.unwrap();
    assert_eq!(own.self_managed_snapshots().create().await.unwrap_err().kind, ErrorKind::Denied);
}

#[tokio::test]
async fn the_keys_of_openstack_and_proxmox_work() {
    let memory = cluster_with_two_pools().await;
    let admin = memory.connect().await.unwrap();
    let key = |service| ["auth", "get-or-create", "client.cinder", service, "profile rbd pool=own namespace=a"];
    admin.command_line(&key("mon"), "").await.unwrap_err();
    admin.command_line(&key("mgr"), "").await.unwrap();
    admin.command_line(&["osd", "pool", "application", "enable", "own", "rbd"], "").await.unwrap();
    for (name, monitors) in [("new", "profile rbd"), ("old", "allow r")] {
        let cluster =
            Cluster::connect(&client_with(&memory, name, monitors, "profile rbd pool=own").await).await.unwrap();
        cluster.command_line(&["df"], "").await.unwrap();
        cluster.command_line(&["mon", "dump"], "").await.unwrap();
        cluster.pool("own").await.unwrap().self_managed_snapshots().create().await.unwrap();
    }
}
