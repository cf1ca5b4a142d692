//! The parent and the clones of an open image.

use std::ffi::c_int;

use block::{ChildInfo, Image, ImageSpec, Images, OPERATION_FEATURES, OpenOptions, ParentInfo};
use client::Cluster;

use super::{
    lists::{self, Record},
    open::Rbd,
    progress::{ProgressCallback, Reporter},
    properties::info,
};
use crate::{
    connection::Connection,
    errno::{Errno, Result, fit},
    pointers::{Buffer, Opaque, Out, fill_sized, string_list},
};

/// `RBD_OPERATION_FEATURE_CLONE_PARENT`.
const CLONE_PARENT: u64 = 1;
/// `RBD_OPERATION_FEATURE_CLONE_CHILD`.
const CLONE_CHILD: u64 = 2;
/// `RBD_OPERATION_FEATURE_GROUP`.
const GROUP: u64 = 4;
/// `RBD_OPERATION_FEATURE_SNAP_TRASH`.
const SNAPSHOT_TRASH: u64 = 8;

/// `rbd_linked_image_spec_t`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct LinkedImage {
    pool_id: i64,
    pool_name: Buffer,
    pool_namespace: Buffer,
    image_id: Buffer,
    image_name: Buffer,
    trash: bool,
}

impl LinkedImage {
    fn new(pool_id: i64, spec: &ImageSpec, id: &str, trash: bool) -> Self {
        let [pool_name, pool_namespace, image_id, image_name] =
            [&spec.pool, &spec.namespace, id, &spec.image].map(Buffer::duplicate);
        Self { pool_id, pool_name, pool_namespace, image_id, image_name, trash }
    }
}

impl Record for LinkedImage {
    fn strings(self) -> impl IntoIterator<Item = Buffer> {
        [self.pool_name, self.pool_namespace, self.image_id, self.image_name]
    }
}

/// `rbd_snap_spec_t`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct SnapshotSpec {
    id: u64,
    /// Always `RBD_SNAP_NAMESPACE_TYPE_USER`.
    namespace_type: c_int,
    name: Buffer,
}

impl Record for SnapshotSpec {
    fn strings(self) -> impl IntoIterator<Item = Buffer> {
        [self.name]
    }
}

/// `rbd_child_info_t`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct Child {
    pool_name: Buffer,
    image_name: Buffer,
    image_id: Buffer,
    trash: bool,
}

impl Record for Child {
    fn strings(self) -> impl IntoIterator<Item = Buffer> {
        [self.pool_name, self.image_name, self.image_id]
    }
}

pub(super) fn pool_id(connection: &Connection, name: &str) -> Result<i64> {
    fit(connection.request(connection.image_cluster.pool(name))?.id().0)
}

/// Opens a clone, runs `call` on it, and closes it.
pub(super) async fn visit<T>(
    cluster: &Cluster,
    child: &ChildInfo,
    options: &OpenOptions,
    call: impl AsyncFnOnce(&Image) -> client::Result<T>,
) -> client::Result<T> {
    let images = Images::new(cluster, &child.spec.pool, &child.spec.namespace).await?;
    let image = images.open_by_id(&child.id, options).await?;
    let outcome = call(&image).await;
    image.close().await.and(outcome)
}

fn parent(image: Rbd) -> Result<ParentInfo> {
    info(image)?.parent.ok_or(Errno::NOT_FOUND)
}

/// Copies each string whose buffer is not null.
fn copy_parent(image: Rbd, [pool, name, id, snapshot]: [(Buffer, usize); 4]) -> Result<c_int> {
    let ParentInfo { spec, id: parent_id, .. } = parent(image)?;
    let texts = [(pool, spec.pool), (name, spec.image), (id, parent_id), (snapshot, spec.snapshot.unwrap_or_default())];
    for ((buffer, size), text) in texts.into_iter().filter(|((buffer, _), _)| !buffer.is_null()) {
        buffer.fill_text(size, text)?;
    }
    Ok(0)
}

fn children(image: Rbd) -> Result<Vec<ChildInfo>> {
    image.run(async |image| image.selected().children().await)
}

fn descendants(image: Rbd) -> Result<Vec<ChildInfo>> {
    let mut found = children(image)?;
    image.run(async |image| {
        let (mut visited, cluster, options) = (0, &image.connection.image_cluster, OpenOptions::read_only());
        while let Some(child) = found.get(visited) {
            let more = visit(cluster, child, &options, async |child| child.children().await).await?;
            found.extend(more);
            visited += 1;
        }
        found.sort_by(|one, other| one.spec.cmp(&other.spec));
        Ok(found)
    })
}

fn fill_linked(
    image: Rbd,
    list: fn(Rbd) -> Result<Vec<ChildInfo>>,
    array: Out<LinkedImage>,
    count: Out<usize>,
) -> Result<c_int> {
    let with_pool_id = |child: ChildInfo| Ok((pool_id(&image.get()?.connection, &child.spec.pool)?, child));
    let record = |(pool, child): &(i64, ChildInfo)| LinkedImage::new(*pool, &child.spec, &child.id, child.in_trash);
    lists::fill(array, count, || list(image)?.into_iter().map(with_pool_id).collect(), record).map(|_| 0)
}

fn flatten(image: Rbd, reporter: Reporter) -> Result<c_int> {
    image.work(reporter, async |image, progress| image.flatten(progress).await)
}

export!(
    /// Describes the parent of a clone. Returns -ENOENT if the image has no parent.
    fn rbd_get_parent(image: Rbd, parent_image: Out<LinkedImage>, snapshot: Out<SnapshotSpec>) -> c_int {
        parent_image.store(LinkedImage::default())?;
        snapshot.store(SnapshotSpec::default())?;
        let (ParentInfo { spec, id, in_trash, .. }, image) = (parent(image)?, image.get()?);
        let snapshot_id = image.live.parent_snapshot_id().ok_or(Errno::NOT_FOUND)?;
        parent_image.set(LinkedImage::new(pool_id(&image.connection, &spec.pool)?, &spec, &id, in_trash));
        let name = Buffer::duplicate(&spec.snapshot.unwrap_or_default());
        snapshot.store(SnapshotSpec { id: snapshot_id, namespace_type: 0, name })
    }

    /// Frees the strings of one linked image.
    fn rbd_linked_image_spec_cleanup(image: Out<LinkedImage>) {
        lists::free(image, 1)
    }

    /// Frees the strings of a list of linked images.
    fn rbd_linked_image_spec_list_cleanup(images: Out<LinkedImage>, count: usize) {
        lists::free(images, count)
    }

    /// Frees the name of the snapshot from `rbd_get_parent`.
    fn rbd_snap_spec_cleanup(snapshot: Out<SnapshotSpec>) {
        lists::free(snapshot, 1)
    }

    /// Copies the names of the parent's pool, image and snapshot. Any buffer may be NULL.
    fn rbd_get_parent_info(
        image: Rbd,
        pool: Buffer,
        pool_size: usize,
        name: Buffer,
        name_size: usize,
        snapshot: Buffer,
        snapshot_size: usize,
    ) -> c_int {
        copy_parent(image, [(pool, pool_size), (name, name_size), (Buffer::NULL, 0), (snapshot, snapshot_size)])
    }

    /// `rbd_get_parent_info` with the parent's ID.
    fn rbd_get_parent_info2(
        image: Rbd,
        pool: Buffer,
        pool_size: usize,
        name: Buffer,
        name_size: usize,
        id: Buffer,
        id_size: usize,
        snapshot: Buffer,
        snapshot_size: usize,
    ) -> c_int {
        copy_parent(image, [(pool, pool_size), (name, name_size), (id, id_size), (snapshot, snapshot_size)])
    }

    /// Gets the offset below which a clone inherits data, or 0 if the image has no parent.
    fn rbd_get_overlap(image: Rbd, overlap: Out<u64>) -> c_int {
        overlap.store(info(image)?.parent.map_or(0, |parent| parent.overlap))
    }

    /// Gets the `RBD_OPERATION_FEATURE_*` flags.
    fn rbd_get_op_features(image: Rbd, features: Out<u64>) -> c_int {
        let names = image.run(async |image| image.live.operation_features().await)?;
        let flags = OPERATION_FEATURES.iter().zip([CLONE_PARENT, CLONE_CHILD, GROUP, SNAPSHOT_TRASH]);
        features.store(flags.filter(|(name, _)| names.contains(name)).map(|(_, flag)| flag).sum())
    }

    /// Copies all inherited data into the clone and its snapshots, and detaches the clone from its parent.
    fn rbd_flatten(image: Rbd) -> c_int {
        flatten(image, Reporter::SILENT)
    }

    /// `rbd_flatten` with progress.
    fn rbd_flatten_with_progress(image: Rbd, callback: ProgressCallback, argument: Opaque) -> c_int {
        flatten(image, Reporter(callback, argument))
    }

    /// Lists the clones of the selected snapshot, or of all snapshots if none is selected.
    fn rbd_list_children3(image: Rbd, children: Out<LinkedImage>, count: Out<usize>) -> c_int {
        fill_linked(image, self::children, children, count)
    }

    /// `rbd_list_children3` that includes the clones of clones.
    fn rbd_list_descendants(image: Rbd, descendants: Out<LinkedImage>, count: Out<usize>) -> c_int {
        fill_linked(image, self::descendants, descendants, count)
    }

    /// Stores the pools and the names of the clones outside the trash in the form of `rbd_list`, and returns their
    /// number.
    fn rbd_list_children(
        image: Rbd,
        pools: Buffer,
        pools_size: Out<usize>,
        names: Buffer,
        names_size: Out<usize>,
    ) -> isize {
        let mut children = children(image)?;
        children.retain(|child| !child.in_trash);
        fill_sized(&[
            (pools, pools_size, string_list(children.iter().map(|child| &child.spec.pool))),
            (names, names_size, string_list(children.iter().map(|child| &child.spec.image))),
        ])?;
        fit(children.len())
    }

    /// Lists the clones in the form of `rbd_snap_list`, and returns their number.
    fn rbd_list_children2(image: Rbd, array: Out<Child>, capacity: Out<c_int>) -> c_int {
        let record = |child: &ChildInfo| {
            let [pool_name, image_name, image_id] =
                [&child.spec.pool, &child.spec.image, &child.id].map(|text| Buffer::duplicate(text));
            Child { pool_name, image_name, image_id, trash: child.in_trash }
        };
        lists::fill_terminated(array, capacity, || children(image), record)
    }

    /// Frees the strings of one result of `rbd_list_children2`.
    fn rbd_list_child_cleanup(child: Out<Child>) {
        lists::free(child, 1)
    }

    /// Frees the strings of the results of `rbd_list_children2`.
    fn rbd_list_children_cleanup(children: Out<Child>, count: usize) {
        lists::free(children, count)
    }
);
