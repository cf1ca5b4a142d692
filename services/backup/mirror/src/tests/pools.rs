//! Pools of images.

use block::{CreateOptions, Image, Images, OpenOptions};
use block_transfer::mirror;
use client::{Cluster, Error, Result};
use jobs::{Definition, Jobs, Meter};
use mirror_state::key;

use super::small_cluster;
use crate::{
    MirrorJob, MirrorSpec, Operation, Resource, Role, change_role,
    job::find_splits,
    pool::{PoolSync, with_image},
    status,
};

struct Site {
    cluster: Cluster,
    images: Images,
    _memory: testing::Cluster,
}

impl Site {
    async fn start() -> Result<Self> {
        let memory = testing::Cluster::start(small_cluster()).await?;
        memory.create_pool("vms").await?;
        let cluster = memory.connect().await?;
        Ok(Self { images: Images::new(&cluster, "vms", "").await?, cluster, _memory: memory })
    }

    async fn write(&self, name: &str, text: &'static str) -> Result<()> {
        with_image(self.images.open(name, &OpenOptions::default()).await, async |it| it.write(0, text.into()).await)
            .await
    }

    async fn create(&self, name: &str, text: &'static str) -> Result<()> {
        self.images.create(name, 1 << 20, &CreateOptions::default()).await?;
        self.write(name, text).await
    }

    /// Each image's name and first byte.
    async fn content(&self) -> Result<String> {
        let mut all = Vec::new();
        for entry in self.images.list().await? {
            let image = self.images.open(&entry.name, &OpenOptions::read_only()).await;
            let data = with_image(image, async |image| image.read(0, 1).await).await?;
            all.push(format!("{}={}", entry.name, data.escape_ascii()));
        }
        Ok(all.join(" "))
    }

    /// Returns the bytes that were sent, or the first failure.
    async fn sync(&self, peer: &Self) -> Result<u64> {
        let (meter, mut failures) = (Meter::new(None), Vec::<(Resource, Error)>::new());
        let sync = PoolSync::open((&self.cluster, "vms"), (&peer.cluster, "vms"), None, &meter).await?;
        Box::pin(sync.run(&mut failures)).await?;
        failures.pop().map_or(Ok(meter.transferred()), |(_, error)| Err(error))
    }

    async fn change(&self, operation: Operation) -> Result<usize> {
        Box::pin(change_role(&self.cluster, &"pool:vms".parse()?, operation)).await
    }
}

#[tokio::test]
async fn copies_follow_new_renamed_and_removed_images_in_both_directions() -> Result<()> {
    let (east, west) = (Site::start().await?, Site::start().await?);
    east.images.namespace_create("team").await?;
    Images::new(&east.cluster, "vms", "team").await?.create("inner", 4096, &CreateOptions::default()).await?;
    for (name, text) in [("a", "1"), ("b", "2"), ("c", "3")] {
        east.create(name, text).await?;
    }
    east.sync(&west).await?;
    assert_eq!(west.content().await?, "a=1 b=2 c=3");
    assert!(status(&east.cluster, &[]).await?.iter().all(|row| row.state == "stalled"), "no job sends them");
    assert_eq!(Images::new(&west.cluster, "vms", "team").await?.list().await?.len(), 1);

    for (from, to) in [("a", "x"), ("b", "a"), ("x", "b")] {
        east.images.rename(from, to).await?;
    }
    assert_eq!((east.sync(&west).await?, west.content().await?), (0, "a=2 b=1 c=3".to_owned()));
    east.images.remove("c", &|_, _| {}).await?;
    east.create("c", "4").await?;
    // An image of the peer is neither overwritten nor removed, and the others are synced.
    west.create("own", "5").await?;
    east.create("own", "6").await?;
    assert!(east.sync(&west).await.unwrap_err().message.contains("is not a mirror of the source"));
    east.images.remove("own", &|_, _| {}).await?;
    east.sync(&west).await?;
    assert_eq!(west.content().await?, "a=2 b=1 c=4 own=5");
    let [trashed] = &west.images.trash_list().await?[..] else { panic!("the trash must have the old copy of c") };
    west.images.trash_remove(&trashed.id, false, &|_, _| {}).await.unwrap_err();
    west.images.trash_remove(&trashed.id, true, &|_, _| {}).await?;

    east.change(Operation::RequestResync).await.unwrap_err();
    status(&east.cluster, &["image:vms/none".parse()?]).await.unwrap_err();
    east.change(Operation::Demote).await?;
    west.change(Operation::Promote { force: false }).await.unwrap_err();
    east.sync(&west).await?;
    let rows = status(&west.cluster, &[]).await?;
    assert!(rows.iter().all(|row| (row.role, row.state, row.lag_ms) == (Some(Role::Secondary), "promotable", Some(0))));
    assert_eq!((rows.len(), west.change(Operation::Promote { force: false }).await?), (4, 4));
    west.images.remove("a", &|_, _| {}).await?;
    west.write("b", "7").await?;
    assert_eq!(east.sync(&west).await?, 0);
    west.sync(&east).await?;
    assert_eq!(east.content().await?, "b=7 c=4 own=5");
    Ok(())
}

#[tokio::test]
async fn a_pool_is_not_demoted_while_its_mirror_leaves_an_image_out() -> Result<()> {
    let (east, west) = (Site::start().await?, Site::start().await?);
    let spec = serde_json::json!(MirrorSpec::new("pool:vms".parse()?, "west"));
    let now_ms = east.cluster.time().await?.now_ms();
    Jobs::new(&east.cluster).create("mirror", Definition::new(MirrorJob::KIND, spec, now_ms), false).await?;
    east.create("a.incomplete", "1").await?;
    east.sync(&west).await?;
    assert!(east.change(Operation::Demote).await.unwrap_err().message.contains("lack image:vms/a.incomplete"));
    east.images.rename("a.incomplete", "a").await?;
    east.create("old", "2").await?;
    let options = CreateOptions::default();
    block_transfer::migration::prepare((&east.images, "old"), (&east.images, "b"), &options, &|_, _| {}).await?;
    assert!(east.sync(&west).await.unwrap_err().message.contains("until its migration"));
    assert!(east.change(Operation::Demote).await.unwrap_err().message.contains("lack image:vms/b"));
    let states: Vec<_> = status(&east.cluster, &[]).await?.iter().map(|row| row.state).collect();
    assert_eq!((states, west.content().await?), (vec!["synced", "not mirrored"], "a=1".to_owned()));
    Ok(())
}

#[tokio::test]
async fn an_old_primary_does_not_bring_back_an_image_that_the_new_one_has_removed() -> Result<()> {
    let (east, west) = (Site::start().await?, Site::start().await?);
    for (name, text) in [("a", "1"), ("b", "2")] {
        east.create(name, text).await?;
    }
    east.sync(&west).await?;
    // An image that returns from the trash is sent again.
    let id = east.images.trash_move("b", std::time::Duration::ZERO).await?;
    east.sync(&west).await?;
    east.images.trash_restore(&id, None).await?;
    east.sync(&west).await?;
    assert_eq!(west.content().await?, "a=1 b=2");

    west.change(Operation::Promote { force: true }).await?;
    west.images.remove("b", &|_, _| {}).await?;
    east.write("a", "3").await?;
    east.sync(&west).await.unwrap_err();
    east.change(Operation::Demote).await?;
    assert!(east.sync(&west).await.unwrap_err().message.contains("has removed its copy"));
    west.sync(&east).await.unwrap_err();
    assert_eq!((east.content().await?, west.content().await?), ("a=3 b=2".to_owned(), "a=1".to_owned()));
    east.change(Operation::RequestResync).await?;
    west.sync(&east).await?;
    east.sync(&west).await?;
    assert_eq!((east.content().await?, east.images.trash_list().await?.len()), ("a=1".to_owned(), 1));
    Ok(())
}

#[tokio::test]
async fn a_pair_of_release_3_continues_without_a_resync() -> Result<()> {
    let (east, west) = (Site::start().await?, Site::start().await?);
    for (site, is_secondary) in [(&east, false), (&west, true)] {
        site.create("disk", "1").await?;
        with_image(mirror::open(&site.images, "disk").await, async |image: &Image| {
            image.metadata_set(key::ID, "00000000000000aa").await?;
            image.snapshot_create_any(".mirror.00000000000000bb", None).await?;
            image.set_write_protected(is_secondary).await
        })
        .await?;
    }
    let row = status(&west.cluster, &[]).await?.remove(0);
    assert_eq!((row.state, row.generation, row.lag_ms.is_some()), ("synced", None, true));
    assert_eq!(east.sync(&west).await?, 0);
    east.write("disk", "2").await?;
    east.sync(&west).await?;
    assert_eq!(west.content().await?, "disk=2");
    assert_eq!(status(&west.cluster, &[]).await?[0].generation, Some(1));
    Ok(())
}

#[tokio::test]
async fn a_split_brain_has_one_remedy_and_only_written_images_need_a_resync() -> Result<()> {
    let east = Site::start().await?;
    let west = Site::start().await?;
    let spec = MirrorSpec::new("pool:vms".parse()?, "west");
    for name in ["idle", "resized", "written"] {
        east.create(name, "1").await?;
    }
    east.sync(&west).await?;
    assert_eq!(find_splits(&east.cluster, &west.cluster, &spec).await?.len(), 0);
    west.change(Operation::Promote { force: true }).await?;
    for name in ["idle", "resized", "written"] {
        west.write(name, "2").await?;
    }
    east.write("written", "3").await?;
    let resized = east.images.open("resized", &OpenOptions::default()).await;
    with_image(resized, async |image| image.resize(2 << 20, false, &|_, _| {}).await).await?;

    assert_eq!(find_splits(&east.cluster, &west.cluster, &spec).await?.len(), 3);
    assert!(east.sync(&west).await.unwrap_err().message.contains("`ika mirror demote` here"));
    assert!(west.sync(&east).await.unwrap_err().message.contains("`ika mirror demote` on the peer"));
    east.change(Operation::Demote).await?;
    assert_eq!(find_splits(&east.cluster, &west.cluster, &spec).await?.len(), 0);
    assert!(west.sync(&east).await.unwrap_err().message.contains("changes that the source lacks"));
    assert_eq!(east.content().await?, "idle=2 resized=1 written=3");
    Ok(())
}

#[tokio::test]
async fn a_mirror_whose_job_is_overdue_is_stalled() -> Result<()> {
    let east = Site::start().await?;
    let west = Site::start().await?;
    east.create("a", "1").await?;
    east.sync(&west).await?;
    let spec = serde_json::json!(MirrorSpec::new("pool:vms".parse()?, "west"));
    let now_ms = east.cluster.time().await?.now_ms();
    for (due_ms, state) in [(now_ms, "synced"), (now_ms - 3_600_000, "stalled")] {
        Jobs::new(&east.cluster).create("mirror", Definition::new(MirrorJob::KIND, spec.clone(), due_ms), true).await?;
        let row = status(&east.cluster, &[]).await?.remove(0);
        assert_eq!((row.state, row.error.is_some()), (state, state == "stalled"));
    }
    Ok(())
}

#[tokio::test]
async fn copies_follow_the_metadata_and_the_group_and_keep_what_the_peer_has_added() -> Result<()> {
    let east = Site::start().await?;
    let west = Site::start().await?;
    let edit = async |site: &Site, key: &str, value: Option<&str>| {
        with_image(mirror::open(&site.images, "a").await, async |image| match value {
            Some(value) => image.metadata_set(key, value).await,
            None => image.metadata_remove(key).await,
        })
        .await
    };
    let describe = async |site: &Site| {
        let metadata = with_image(mirror::open(&site.images, "a").await, async |it| it.metadata_list().await).await?;
        let pairs = metadata.iter().filter(|(key, _)| !block::is_state_key(key));
        let mut words: Vec<String> = pairs.map(|(key, value)| format!("{key}={value}")).collect();
        for name in site.images.groups().await? {
            let members = site.images.group(&name)?.images().await?;
            words.push(format!("{name}:{}", members.len()));
        }
        Ok::<_, Error>(words.join(" "))
    };
    let group = east.images.group("machine")?;
    group.create().await?;
    for name in ["a", "b"] {
        east.create(name, "1").await?;
        group.add_image(&east.images, &east.images.id_of(name).await?).await?;
    }
    edit(&east, "colour", Some("blue")).await?;
    edit(&east, "owner", Some("ada")).await?;
    east.sync(&west).await?;
    assert_eq!(describe(&west).await?, "colour=blue owner=ada machine:2");
    // The stored format of release 5.
    let stored = with_image(mirror::open(&west.images, "a").await, async |it| it.metadata_list().await).await?;
    assert_eq!(stored["ika_mirror_metadata"], r#"["colour","owner"]"#);
    assert_eq!(stored["ika_mirror_group"], "machine");

    edit(&west, "rack", Some("7")).await?;
    edit(&east, "colour", None).await?;
    group.remove_image(&east.images, &east.images.id_of("b").await?).await?;
    east.images.remove("b", &|_, _| {}).await?;
    group.rename("guest").await?;
    east.change(Operation::Demote).await?;
    east.sync(&west).await?;
    assert_eq!(describe(&west).await?, "owner=ada rack=7 guest:1");

    west.change(Operation::Promote { force: false }).await?;
    edit(&west, "owner", None).await?;
    west.images.group("guest")?.remove().await?;
    west.sync(&east).await?;
    assert_eq!(describe(&east).await?, "rack=7");
    Ok(())
}
