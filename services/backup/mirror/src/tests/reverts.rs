//! Mirrors between two servers that return to snapshots of their machines.

use std::collections::BTreeSet;

use block::{CreateOptions, Images, OpenOptions};
use block_transfer::mirror;
use client::{Cluster, Error, ErrorCode, ErrorKind, Result};
use filesystem::{Credentials, FileSystem, MountOptions};
use jobs::Meter;
use mds::MdsSettings;
use nix::libc::{O_RDONLY, O_WRONLY};
use tests_kit::{count, for_each_seed};
use types::{Seed, SeededRandom};

use crate::{
    Operation, change_role, file_system,
    job::Checkpoint,
    pool::{PoolSync, with_image},
};

const RESOURCES: [&str; 2] = ["pool:vms", "fs:home"];

/// A server between a start and a power cut. Its clients and its MDS end with the runtime.
struct Site {
    cluster: Cluster,
    images: Images,
}

fn in_new_runtime<T>(work: impl Future<Output = Result<T>>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(Box::pin(work)).unwrap()
}

async fn install() -> Result<testing::Cluster> {
    let daemons = testing::Cluster::start(testing::Settings { osds: 1, pg_num: 1, ..Default::default() }).await?;
    daemons.create_pool("vms").await?;
    daemons.connect().await?.command_line(&["fs", "volume", "create", "home"], "").await?;
    Ok(daemons)
}

impl Site {
    async fn start(daemons: &testing::Cluster) -> Result<Self> {
        let settings = MdsSettings::new(daemons.config().clone(), "a", "127.0.0.1:0".parse().unwrap());
        tokio::spawn(mds::run(settings, drop, std::future::pending()));
        let cluster = daemons.connect().await?;
        Ok(Self { images: Images::new(&cluster, "vms", "").await?, cluster })
    }

    async fn create(&self, name: &str) -> Result<()> {
        self.images.create(name, 1 << 20, &CreateOptions::default()).await.map(drop)
    }

    /// Writes to the image `disk` and to the file `data`.
    async fn write(&self, value: u8) -> Result<()> {
        self.write_to("disk", "/", value).await
    }

    async fn command(&self, line: &str) -> Result<()> {
        self.cluster.command_line(&Vec::from_iter(line.split(' ')), "").await.map(drop)
    }

    async fn mount(&self, path: &str) -> Result<FileSystem> {
        let mut options = MountOptions::default();
        path.clone_into(&mut options.path);
        FileSystem::mount(&self.cluster, "home", options).await
    }

    async fn write_to(&self, image: &str, directory: &str, value: u8) -> Result<()> {
        let image = self.images.open(image, &OpenOptions::default()).await;
        with_image(image, async |image| image.write(0, vec![value].into()).await).await?;
        let files = self.mount(directory).await?;
        let (_, file) = files.create(files.root(), b"data", 0o644, 0, O_WRONLY, &Credentials::root()).await?;
        files.write_at(file, 0, &[value]).await?;
        files.close(file).await?;
        Ok(files.unmount().await?)
    }

    async fn read(&self) -> Result<[u8; 2]> {
        self.read_from("disk", "/").await
    }

    async fn read_from(&self, image: &str, directory: &str) -> Result<[u8; 2]> {
        let image = self.images.open(image, &OpenOptions::read_only()).await;
        let in_image = with_image(image, async |image| image.read(0, 1).await).await?[0];
        let files = self.mount(directory).await?;
        let id = files.lookup(files.root(), b"data", &Credentials::root()).await?.id;
        let file = files.open(id, O_RDONLY, &Credentials::root()).await?;
        let in_file = files.read(file, 0, 1).await?[0];
        files.close(file).await?;
        files.unmount().await?;
        Ok([in_image, in_file])
    }

    /// Returns the images and volumes that are refused because this site has returned to an earlier state.
    async fn sync(&self, peer: &Self) -> Result<Vec<String>> {
        let (meter, mut failures) = (Meter::new(None), Vec::new());
        let pool = PoolSync::open((&self.cluster, "vms"), (&peer.cluster, "vms"), None, &meter).await?;
        Box::pin(pool.run(&mut failures)).await?;
        file_system::sync((&self.cluster, "home"), (&peer.cluster, "home"), (None, &meter), &mut failures).await?;
        assert!(failures.iter().all(|(_, error)| error.code() == Some(ErrorCode::Diverged)), "{failures:?}");
        Ok(failures.into_iter().map(|(resource, _)| resource.to_string()).collect())
    }

    async fn change(&self, operation: Operation) -> Result<()> {
        for resource in RESOURCES {
            Box::pin(change_role(&self.cluster, &resource.parse()?, operation)).await?;
        }
        Ok(())
    }
}

/// Each write has a new value, and a site's history is the list of its values. Only the primary takes writes.
fn sync_between_reverts(seed: Seed) {
    let mut random = SeededRandom::new(seed);
    let mut daemons = [in_new_runtime(install()), in_new_runtime(install())];
    let (mut histories, mut value) = ([vec![1], vec![1]], 1);
    let mut machines = in_new_runtime(async {
        let (east, west) = (Site::start(&daemons[0]).await?, Site::start(&daemons[1]).await?);
        east.create("disk").await?;
        east.write(value).await?;
        assert!(east.sync(&west).await?.is_empty());
        Ok([(daemons[0].machine_snapshot().await, vec![1]), (daemons[1].machine_snapshot().await, vec![1])])
    });
    for life in 0..count(4, 12) {
        in_new_runtime(async {
            // The last life has a refusal to check in any seed.
            let side = usize::from(life < 3 && random.below(3) == 0);
            daemons[side].revert(&machines[side].0).await?;
            histories[side].clone_from(&machines[side].1);
            let (east, west) = (Site::start(&daemons[0]).await?, Site::start(&daemons[1]).await?);
            for _ in 0..=random.below(3) {
                value += 1;
                east.write(value).await?;
                histories[0].push(value);
                if !histories[0].starts_with(&histories[1]) {
                    let refused = east.sync(&west).await?;
                    // A secondary that returns to a state which the operator has given up need not be refused.
                    assert!(side == 1 || refused == ["image:vms/disk", "volume:home"], "{refused:?}");
                    if !refused.is_empty() {
                        assert_eq!(west.read().await?, [*histories[1].last().unwrap(); 2]);
                        west.change(Operation::RequestResync).await?;
                    }
                }
                let refused = east.sync(&west).await?;
                assert!(refused.is_empty() && west.read().await? == [value; 2], "{refused:?} {histories:?}");
                histories[1] = histories[0].clone();
                if life != 2 && random.below(4) == 0 {
                    let side = usize::from(random.below(2) == 0);
                    machines[side] = (daemons[side].machine_snapshot().await, histories[side].clone());
                }
            }
            Ok(())
        });
    }
}

#[test]
fn only_a_resync_discards_the_writes_that_a_reverted_primary_lacks() {
    for_each_seed(0..count(1, 15), sync_between_reverts);
}

#[test]
fn a_reverted_pool_leaves_the_later_images_and_attributes_and_can_get_them_back() {
    let (mut first, second) = (in_new_runtime(install()), in_new_runtime(install()));
    let machine = in_new_runtime(async {
        let (east, west) = (Site::start(&first).await?, Site::start(&second).await?);
        east.create("disk").await?;
        east.create("removed").await?;
        east.write(1).await?;
        east.sync(&west).await?;
        let machine = first.machine_snapshot().await;
        east.create("later").await?;
        east.command("fs subvolume create home later").await?;
        east.write(2).await?;
        with_image(mirror::open(&east.images, "disk").await, async |it| it.metadata_set("owner", "ada").await).await?;
        assert!(east.sync(&west).await?.is_empty());
        Ok(machine)
    });
    in_new_runtime(async {
        first.revert(&machine).await?;
        let (east, west) = (Site::start(&first).await?, Site::start(&second).await?);
        for is_first in [true, false] {
            let mut refused = east.sync(&west).await?;
            refused.sort();
            assert_eq!(
                refused,
                ["image:vms/disk", "image:vms/later", "image:vms/removed", "volume:home", "volume:home/later"]
            );
            if is_first {
                east.images.remove("removed", &|_, _| {}).await?;
            }
        }
        assert_eq!(crate::status(&east.cluster, &["image:vms/disk".parse()?]).await?[0].state, "diverged");
        let rows = crate::status(&west.cluster, &[]).await?;
        assert_eq!(Vec::from_iter(rows.iter().map(|row| row.state)), ["diverged"; 5], "{rows:?}");
        let owner = with_image(mirror::open(&west.images, "disk").await, async |it| it.metadata_get("owner").await);
        assert_eq!((owner.await?.as_deref(), west.images.list().await?.len()), (Some("ada"), 3));

        for name in ["later", "removed"] {
            Box::pin(change_role(&west.cluster, &format!("image:vms/{name}").parse()?, Operation::RequestResync))
                .await?;
        }
        east.sync(&west).await?;
        assert_eq!(west.images.trash_list().await?.len(), 2);
        west.change(Operation::Promote { force: true }).await?;
        east.change(Operation::Demote).await?;
        east.change(Operation::RequestResync).await?;
        assert!(west.sync(&east).await?.is_empty());
        assert_eq!(east.read().await?, [2; 2]);
        assert!(crate::status(&east.cluster, &[]).await?.iter().all(|row| row.state == "synced"));
        assert!(crate::status(&west.cluster, &[]).await?.iter().all(|row| row.state != "diverged"));
        Ok(())
    });
}

/// Starts a mirror, and returns `reverted` to the time before the images and subvolumes `later` and `spare` were
/// created. The subvolume `removed` was removed before that time.
fn lose_later_resources(daemons: &mut [testing::Cluster; 2], reverted: usize) {
    let machine = in_new_runtime(async {
        let (east, west) = (Site::start(&daemons[0]).await?, Site::start(&daemons[1]).await?);
        east.create("disk").await?;
        east.command("fs subvolume create home removed").await?;
        assert!(east.sync(&west).await?.is_empty());
        east.command("fs subvolume rm home removed --yes-i-really-mean-it").await?;
        let machine = daemons[reverted].machine_snapshot().await;
        for name in ["later", "spare"] {
            east.create(name).await?;
            east.command(&format!("fs subvolume create home {name}")).await?;
        }
        east.write_to("later", "/volumes/later", 7).await?;
        assert!(east.sync(&west).await?.is_empty());
        Ok(machine)
    });
    in_new_runtime(daemons[reverted].revert(&machine));
}

#[test]
fn the_images_and_subvolumes_that_a_primary_has_lost_are_reported_and_return_with_a_failback() {
    let mut daemons = [in_new_runtime(install()), in_new_runtime(install())];
    lose_later_resources(&mut daemons, 0);
    in_new_runtime(async {
        let (east, west) = (Site::start(&daemons[0]).await?, Site::start(&daemons[1]).await?);
        let lost = ["image:vms/later", "image:vms/spare", "volume:home/later", "volume:home/spare"];
        let is_lost = |name: &String| name.contains("/later") || name.contains("/spare") || name.contains("/removed");
        let refused = async || Ok::<_, Error>(BTreeSet::from_iter(east.sync(&west).await?.into_iter().filter(is_lost)));
        let diverged = async || {
            let rows = crate::status(&west.cluster, &[]).await?.into_iter().filter(|row| row.state == "diverged");
            Ok::<_, Error>(BTreeSet::from_iter(rows.map(|row| row.resource.to_string()).filter(is_lost)))
        };
        // The job of either side finds them.
        assert_eq!(west.sync(&east).await?, lost);
        assert_eq!([diverged().await?, refused().await?], [(); 2].map(|()| lost.map(String::from).into()));
        for name in [lost[1], lost[3]] {
            Box::pin(change_role(&west.cluster, &name.parse()?, Operation::RequestResync)).await?;
        }
        let kept = [lost[0], lost[2]].map(String::from);
        assert_eq!([refused().await?, diverged().await?], [(); 2].map(|()| kept.clone().into()));

        assert_eq!(west.sync(&east).await?, kept);
        west.change(Operation::Promote { force: true }).await?;
        east.change(Operation::Demote).await?;
        east.change(Operation::RequestResync).await?;
        assert!(west.sync(&east).await?.is_empty());
        west.change(Operation::Demote).await?;
        assert!(west.sync(&east).await?.is_empty());
        east.change(Operation::Promote { force: false }).await?;
        assert_eq!(east.read_from("later", "/volumes/later").await?, [7; 2]);
        east.write_to("later", "/volumes/later", 8).await?;
        assert!(east.sync(&west).await?.is_empty() && west.sync(&east).await?.is_empty());
        assert_eq!(west.read_from("later", "/volumes/later").await?, [8; 2]);
        Ok(())
    });
}

#[test]
fn a_secondary_gets_the_images_and_subvolumes_that_it_has_lost_again() {
    let mut daemons = [in_new_runtime(install()), in_new_runtime(install())];
    lose_later_resources(&mut daemons, 1);
    in_new_runtime(async {
        let (east, west) = (Site::start(&daemons[0]).await?, Site::start(&daemons[1]).await?);
        assert!(east.sync(&west).await?.is_empty());
        assert_eq!(west.read_from("later", "/volumes/later").await?, [7; 2]);
        Ok(())
    });
}

#[test]
fn a_run_fences_its_predecessor_but_no_client_that_has_got_the_same_id() {
    let mut daemons = in_new_runtime(install());
    let (machine, mut checkpoint) =
        (in_new_runtime(async { Ok(daemons.machine_snapshot().await) }), Checkpoint::default());
    in_new_runtime(async {
        let runs = [daemons.connect().await?, daemons.connect().await?];
        for run in &runs {
            checkpoint.take_over(run, &client::records::MIRROR_CLIENT.of("test")).await?;
        }
        let refusal = runs[0].pool("vms").await?.object("late").write_full("write").await;
        assert_eq!(refusal.unwrap_err().kind, ErrorKind::Denied);
        Ok(())
    });
    in_new_runtime(async {
        daemons.revert(&machine).await?;
        let run = daemons.connect().await?;
        let (_, predecessor) = checkpoint.peer.unwrap();
        checkpoint.take_over(&run, &client::records::MIRROR_CLIENT.of("test")).await?;
        assert!(!run.refresh_map().await?.is_blocklisted(client::ClientId(predecessor)));
        Ok(())
    });
}
