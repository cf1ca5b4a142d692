//! Syncs all images of a pool. An image and its copy are paired by their mirror id, so the copy follows renames.
//!
//! Images are mirrored with their metadata and their groups, but without group snapshots. An image that is being
//! migrated or named `*.incomplete` is skipped, and blocks a demotion.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use block::{INCOMPLETE_SUFFIX, Image, ImageEntry, ImageSpec, Images, OpenOptions, SnapshotKind};
use block_transfer::mirror::{self, Divergence};
use client::{Cluster, Error, ErrorCode, ErrorKind, Result};
use futures::{FutureExt, StreamExt, stream};
use jobs::Meter;
use mirror_state::{Replica, Role, key};

use crate::{Resource, attributes, pairs::Pairs};

/// `CLUSTER POOL_ID IMAGE_ID` of the other image of a pair that a job has synced. On the copy of a volume, it is
/// `CLUSTER ROOT_VOLUME_ID` of the file system that has a record of the copy.
pub(crate) const PEER_KEY: &str = "ika_mirror_peer";
/// How long the copy of a removed image cannot be purged from the trash.
const TRASH_DELAY: Duration = Duration::from_secs(7 * 86_400);
const READS_AT_ONCE: usize = 16;
/// Each sync has up to 96 MiB in flight.
const SYNCS_AT_ONCE: usize = 4;

/// An image with its mirror state.
pub(crate) struct Member {
    pub spec: ImageSpec,
    pub id: String,
    pub replica: Result<Replica>,
    /// When its newest mirror snapshot was created.
    pub snapshot_ms: Option<u64>,
    /// Why the mirror of its pool leaves it out.
    pub exclusion: Option<Exclusion>,
    size: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exclusion {
    Migrating,
    Staged,
}

impl Exclusion {
    pub fn reason(self) -> &'static str {
        match self {
            Self::Migrating => "it is not mirrored until its migration is committed or aborted",
            Self::Staged => "it is not mirrored, because its name ends with `.incomplete`",
        }
    }
}

impl Member {
    pub fn resource(&self) -> Resource {
        Resource::Image(self.spec.clone())
    }

    fn mirror_id(&self) -> Option<&str> {
        self.replica.as_ref().ok()?.get(key::ID)
    }
}

/// Runs `work` on an image and closes it.
pub(crate) async fn with_image<T>(image: Result<Image>, work: impl AsyncFnOnce(&Image) -> Result<T>) -> Result<T> {
    let image = image?;
    let (outcome, closed) = (Box::pin(work(&image)).await, image.close().await);
    outcome.and_then(|value| closed.map(|()| value))
}

/// The images of one namespace, except the copies that a mirror is still creating.
async fn members(images: &Images) -> Result<Vec<Member>> {
    let read = async |ImageEntry { name, id }| {
        let (pool, namespace) = (images.pool_name().to_owned(), images.namespace().to_owned());
        let staged = name.ends_with(INCOMPLETE_SUFFIX).then_some(Exclusion::Staged);
        let spec = ImageSpec { pool, namespace, image: name, snapshot: None };
        let inspect =
            async |image: &Image| Ok((mirror::replica(image).await?, image.all_snapshots().await?, image.size()));
        match with_image(images.open_by_id(&id, &OpenOptions::read_only()).await, inspect).await {
            Ok((replica, ..)) if staged.is_some() && replica.has(key::ID) && !replica.is_writable => None,
            Ok((replica, snapshots, size)) => {
                let newest = snapshots.iter().rfind(|snapshot| snapshot.kind == SnapshotKind::Mirror);
                let is_migrating = snapshots.iter().any(|snapshot| snapshot.kind == SnapshotKind::Migration);
                let (snapshot_ms, exclusion) =
                    (newest.map(|it| it.info.created_ms), staged.or(is_migrating.then_some(Exclusion::Migrating)));
                Some(Member { spec, id, replica: Ok(replica), snapshot_ms, exclusion, size })
            }
            Err(error) if error.kind == ErrorKind::NotFound && error.code().is_none() => None,
            Err(error) => Some(Member { spec, id, replica: Err(error), snapshot_ms: None, exclusion: staged, size: 0 }),
        }
    };
    let listed = images.list().await?;
    Ok(stream::iter(listed).map(read).buffered(READS_AT_ONCE).filter_map(std::future::ready).collect().await)
}

async fn namespaces(images: &Images) -> Result<BTreeSet<String>> {
    Ok(images.namespace_list().await?.into_iter().chain([String::new()]).collect())
}

/// The images of all namespaces.
pub(crate) async fn all_members(cluster: &Cluster, pool: &str) -> Result<Vec<Member>> {
    let (images, mut all) = (Images::new(cluster, pool, "").await?, Vec::new());
    for namespace in namespaces(&images).await? {
        all.extend(members(&images.in_pool(images.pool().id(), &namespace).await?).await?);
    }
    Ok(all)
}

/// A recreated pool or cluster has another site, so it never takes the copies of the old one for removed images.
pub(crate) fn site(images: &Images) -> String {
    format!("{} {} ", images.pool().cluster().map().cluster, images.pool().id().0)
}

/// Whether the operator has requested a resync of the replica's present content.
fn is_given_up(replica: &Replica) -> bool {
    !replica.is_writable && replica.get(key::RESYNC) == replica.newest().or(Some(""))
}

fn no_record_of(copy: &Member) -> Error {
    Error::coded(
        ErrorCode::Diverged,
        format!(
            "the primary's pool has no record of image `{}`, as after a return to an earlier state; on the secondary, \
             keep it with `ika mirror promote RESOURCE --force`, or move it to the trash with \
             `ika mirror resync RESOURCE`",
            copy.spec
        ),
    )
}

/// Lets the status of a secondary show that no sync updates it.
async fn mark_diverged(images: &Images, copy: &Member) -> Result<()> {
    if copy.replica.as_ref().is_ok_and(|replica| replica.has(key::DIVERGED)) {
        return Ok(());
    }
    let image = mirror::open(images, &copy.spec.image).await;
    with_image(image, async |image| image.metadata_set(key::DIVERGED, "").await).await
}

/// One run for a pool, or for one of its namespaces.
pub(crate) struct PoolSync<'a> {
    local: Images,
    peer: Images,
    data_pool: Option<&'a str>,
    meter: &'a Meter,
}

impl<'a> PoolSync<'a> {
    pub async fn open(
        (cluster, pool): (&Cluster, &str),
        (peer, peer_pool): (&Cluster, &str),
        data_pool: Option<&'a str>,
        meter: &'a Meter,
    ) -> Result<Self> {
        let peer = Images::new(peer, peer_pool, "").await.map_err(|error| error.context("remote"))?;
        Ok(Self { local: Images::new(cluster, pool, "").await?, peer, data_pool, meter })
    }

    /// Returns the number of synced images. An image that fails does not keep the others from their sync.
    pub async fn run(&self, failures: &mut Vec<(Resource, Error)>) -> Result<usize> {
        let (own, existing) = futures::try_join!(namespaces(&self.local), namespaces(&self.peer))?;
        let mut work = Vec::new();
        for namespace in own.union(&existing) {
            if !existing.contains(namespace) {
                self.peer.namespace_create(namespace).await?;
            }
            let local = self.local.in_pool(self.local.pool().id(), namespace).await?;
            let part = Self { local, peer: self.peer.in_pool(self.peer.pool().id(), namespace).await?, ..*self };
            work.push((part.prepare(failures).await?, part));
        }
        let all = work.iter().flat_map(|(members, part)| members.iter().map(move |member| (part, member)));
        self.meter.expect(all.clone().map(|(_, member)| member.size).fold(0, u64::saturating_add));
        let sync = async |(part, member): (&Self, &Member)| (member.resource(), part.sync(member).await);
        let outcomes: Vec<_> = stream::iter(all).map(sync).buffer_unordered(SYNCS_AT_ONCE).collect().await;
        let synced = outcomes.iter().filter(|(_, outcome)| outcome.is_ok()).count();
        failures.extend(outcomes.into_iter().filter_map(|(image, outcome)| Some((image, outcome.err()?))));
        Ok(synced)
    }

    /// Removes, renames and creates copies, and returns the images to sync. Every copy exists before the first is synced,
    /// so that a planned promotion of the pool cannot overlook one.
    async fn prepare(&self, failures: &mut Vec<(Resource, Error)>) -> Result<Vec<Member>> {
        // Before the images, so that each record is of an image that the listing has, or that is gone.
        let pairs = Pairs::new(&self.local, &self.peer);
        let recorded = pairs.list().await?;
        let (mut sources, mut copies) = futures::try_join!(members(&self.local), members(&self.peer))?;
        let mut note = |member: &Member, outcome: Result<()>| {
            let pool = self.local.pool_name().to_owned();
            let image = Resource::Image(ImageSpec { pool, ..member.spec.clone() });
            outcome.map_err(|error| failures.push((image, error))).is_ok()
        };
        let existing = copies.iter().map(|copy| copy.id.as_str());
        let needed: BTreeSet<&str> = existing.chain(sources.iter().filter_map(|it| self.last_copy_of(it))).collect();
        for id in recorded.keys().filter(|id| !needed.contains(id.as_str())) {
            pairs.set(id, None).await?;
        }
        // A migration can last for days, so health reports its image. An import or a restore ends by itself.
        for source in sources.iter().filter(|source| source.exclusion == Some(Exclusion::Migrating)) {
            note(source, Err(Error::exists(Exclusion::Migrating.reason())));
        }
        for members in [&mut sources, &mut copies] {
            members.retain(|member| member.exclusion.is_none());
        }
        let listed: BTreeSet<String> = self.local.list().await?.into_iter().map(|entry| entry.id).collect();
        let by_id: BTreeMap<&str, &Member> = sources.iter().map(|source| (source.id.as_str(), source)).collect();
        for copy in &copies {
            let is_removed = |id: &str| match by_id.get(id) {
                Some(source) => source.replica.is_ok() && source.mirror_id() != copy.mirror_id(),
                None => !listed.contains(id),
            };
            let Some(source) = self.source_of(copy).filter(|source| is_removed(source)) else { continue };
            let is_recorded = recorded.get(&copy.id).map(String::as_str) == copy.mirror_id();
            if is_recorded || copy.replica.as_ref().is_ok_and(is_given_up) {
                note(copy, self.move_to_trash(source, copy).await);
            } else {
                note(copy, mark_diverged(&self.peer, copy).await.and(Err(no_record_of(copy))));
            }
        }

        let copies: BTreeMap<&str, &Member> = copies.iter().filter_map(|it| Some((it.mirror_id()?, it))).collect();
        let mut sending = Vec::new();
        for source in sources {
            let copy = source.mirror_id().and_then(|id| copies.get(id)).copied();
            let has_primary_copy = copy.is_some_and(|copy| copy.replica.as_ref().is_ok_and(|copy| copy.is_writable));
            match source.replica.as_ref().map_err(Error::clone).and_then(Replica::role) {
                // The peer may have lost its job together with the primary.
                Ok(Role::Secondary) if copy.is_none() => _ = note(&source, self.check_known(&source, &recorded).await),
                Ok(Role::Secondary) => {}
                Ok(Role::Demoted) if has_primary_copy => {}
                Ok(_) => {
                    let misnamed = copy.filter(|copy| copy.spec.image != source.spec.image && !has_primary_copy);
                    // Through another name, because images may have exchanged their names.
                    let passing = misnamed.map(|copy| (&copy.spec.image, format!("{}.renaming", copy.id)));
                    let renamed = match &passing {
                        Some((from, to)) if *from != to => self.peer.rename(from, to).await,
                        _ => Ok(()),
                    };
                    if note(&source, renamed) {
                        let name = passing.map(|(_, to)| to).or(copy.map(|copy| copy.spec.image.clone()));
                        sending.push((source, name, has_primary_copy));
                    }
                }
                Err(error) => drop(note(&source, Err(error))),
            }
        }
        let mut ready = Vec::new();
        for (source, name, has_primary_copy) in sending {
            let named = match name {
                None if self.is_copy_removed(&source, &recorded).await? => Err(Error::exists(format!(
                    "the peer has removed its copy; after a forced failover, demote the pool here and resync it; to send \
                     the image again, run `ika image mirror disable {}`",
                    source.spec
                ))),
                None => self.with_pair(&source, async |_, _| Ok(())).await,
                Some(name) if name == source.spec.image => Ok(()),
                Some(name) if has_primary_copy => {
                    Err(Error::exists(format!("split brain: the peer's image `{name}` is a primary too")))
                }
                Some(name) => self.peer.rename(&name, &source.spec.image).await,
            };
            if note(&source, named) {
                ready.push(source);
            }
        }
        Ok(ready)
    }

    /// The id of the local image from which a copy has all its content, apart from what the operator has given up.
    fn source_of<'m>(&self, copy: &'m Member) -> Option<&'m str> {
        let is_expendable = |replica: &&Replica| {
            is_given_up(replica) || (replica.role() == Ok(Role::Secondary) && !replica.has_received_demotion())
        };
        copy.replica.as_ref().ok().filter(is_expendable)?.get(PEER_KEY)?.strip_prefix(&site(&self.local))
    }

    /// Fails with the code `Diverged` if the peer has lost the missing primary of a local secondary.
    async fn check_known(&self, secondary: &Member, recorded: &BTreeMap<String, String>) -> Result<()> {
        if self.last_copy_of(secondary).is_none()
            || secondary.replica.as_ref().is_ok_and(is_given_up)
            || self.is_copy_removed(secondary, recorded).await?
        {
            return Ok(());
        }
        mark_diverged(&self.local, secondary).await.and(Err(no_record_of(secondary)))
    }

    /// The id of the image in the peer's pool with which the image was last synced, in either direction.
    fn last_copy_of<'m>(&self, source: &'m Member) -> Option<&'m str> {
        source.replica.as_ref().ok()?.get(PEER_KEY)?.strip_prefix(&site(&self.peer))
    }

    /// Whether the peer, which may have been the primary since, has removed the image's missing copy. A sync records
    /// the pair on both sides, so a peer without that record has lost the copy. Release 6 records nothing.
    async fn is_copy_removed(&self, source: &Member, recorded: &BTreeMap<String, String>) -> Result<bool> {
        let Some(copy) = self.last_copy_of(source) else { return Ok(false) };
        if !recorded.contains_key(copy) {
            return Ok(true);
        }
        Ok(Pairs::new(&self.peer, &self.local).get(&source.id).await?.as_deref() == source.mirror_id())
    }

    /// The trash refuses to remove a secondary, so the copy becomes an ordinary image there.
    async fn move_to_trash(&self, source_id: &str, copy: &Member) -> Result<()> {
        // A source that returns from the trash gets a new copy.
        let source = self.local.open_by_id(source_id, &OpenOptions::default()).await;
        match with_image(source, async |source| source.metadata_remove(PEER_KEY).await).await {
            Err(error) if error.kind == ErrorKind::NotFound => {}
            forgotten => forgotten?,
        }
        with_image(mirror::open(&self.peer, &copy.spec.image).await, async |image| {
            Box::pin(attributes::leave_group(&self.peer, image)).await?;
            self.peer.trash_move(&copy.spec.image, TRASH_DELAY).await?;
            mirror::disable(image, true).await
        })
        .await
    }

    /// Opens an image and its copy, which is created if it is missing.
    async fn with_pair(&self, source: &Member, work: impl AsyncFnOnce(&Image, &Image) -> Result<()>) -> Result<()> {
        with_image(self.local.open_by_id(&source.id, &OpenOptions::default()).await, async |primary| {
            let data_pool = self.data_pool.map(str::to_owned);
            let secondary = mirror::prepare_secondary(primary, &self.peer, &source.spec.image, data_pool).await;
            with_image(secondary, async |secondary| work(primary, secondary).await).await
        })
        .await
    }

    async fn sync(&self, source: &Member) -> Result<()> {
        let reached = AtomicU64::new(0);
        let progress = |offset: u64, _| {
            let offset = offset.min(source.size);
            self.meter.advance(offset.saturating_sub(reached.fetch_max(offset, Ordering::Relaxed)));
        };
        let synced = self.with_pair(source, async |primary, secondary| {
            let (own, other) = futures::try_join!(mirror::replica(primary), mirror::replica(secondary))?;
            let is_pair = other.has(key::ID) && own.get(key::ID) == other.get(key::ID);
            let is_reverted = is_pair && own.is_reverted_for(&other)?;
            if is_pair {
                // A removal of the older image must not send the newer copy to the trash.
                let id = own.get(key::ID);
                Pairs::new(&self.local, &self.peer).set(secondary.id(), id.filter(|_| !is_reverted)).await?;
                Pairs::new(&self.peer, &self.local).set(primary.id(), id).await?;
                for (image, stored, peer) in [
                    (primary, own.get(PEER_KEY), site(&self.peer) + secondary.id()),
                    (secondary, other.get(PEER_KEY), site(&self.local) + primary.id()),
                ] {
                    if stored != Some(&peer) {
                        image.metadata_set(PEER_KEY, &peer).await?;
                    }
                }
            }
            let throttle = |bytes| self.meter.transfer(bytes).boxed();
            let copy_attributes = || Box::pin(attributes::copy((&self.local, primary), (&self.peer, secondary)));
            // The last sync of a demotion allows a promotion, so the attributes come first. A former primary keeps its
            // own until the sync has accepted it.
            let follows = is_pair && !is_reverted && other.role() == Ok(Role::Secondary);
            let early = if follows { Some(copy_attributes().await) } else { None };
            mirror::sync_throttled(primary, secondary, Divergence::Refuse, &progress, &throttle).await?;
            let copied = match early {
                Some(copied) => copied,
                None => copy_attributes().await,
            };
            if is_reverted {
                Pairs::new(&self.local, &self.peer).set(secondary.id(), own.get(key::ID)).await?;
            }
            copied.map_err(|error| error.context("copy the metadata and the group"))
        });
        let synced = synced.await;
        progress(source.size, 0);
        synced
    }
}
