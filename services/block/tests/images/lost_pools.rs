//! Images whose parent or clone was in a pool that has been deleted.

use block::{CreateOptions, Images};

use crate::rig::{QUIET, Rig, options};

#[tokio::test]
async fn a_template_and_a_clone_can_go_after_the_pool_between_them() {
    let rig = Rig::start().await;
    let (template, others) = (rig.filled("template", 1, 1).await, Images::new(&rig.cluster, "data", "").await.unwrap());
    template.snapshot_create("s").await.unwrap();
    template.snapshot_protect("s").await.unwrap();
    others.create_clone(&"template@s".parse().unwrap(), "middle", &CreateOptions::default()).await.unwrap();
    let middle = others.open("middle", &options()).await.unwrap();
    middle.snapshot_create("s").await.unwrap();
    let leaf = rig.clone_of("data/middle@s", "leaf").await;
    leaf.snapshot_create("one").await.unwrap();
    leaf.snapshot_create("two").await.unwrap();
    futures::try_join!(middle.close(), leaf.close()).unwrap();
    rig.images.remove_lost_snapshots("leaf", None).await.unwrap_err();

    rig.command("osd pool rm data data --yes-i-really-really-mean-it").await;
    template.snapshot_unprotect("s").await.unwrap();
    template.snapshot_remove("s").await.unwrap();
    rig.remove(template).await;
    rig.images.remove_lost_snapshots("leaf", Some("one")).await.unwrap();
    rig.images.remove("leaf", QUIET).await.unwrap();
    assert_eq!(rig.objects("rbd").await, [""; 0]);
}
