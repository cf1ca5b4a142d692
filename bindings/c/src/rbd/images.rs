//! Creating, cloning, listing, renaming and removing the images of a pool and namespace.

use std::ffi::c_int;

use block::{CreateOptions, Image, ImageEntry, ImageSpec, Images, OBJECT_SIZE_DEFAULT, OpenOptions};

use super::{
    lists::{self, Record, fill_names, keeping_size},
    options::{Options, Values},
    progress::{ProgressCallback, Reporter},
};
use crate::{
    errno::{Errno, Result, fit},
    pointers::{Buffer, Opaque, Out, Text},
    rados::ioctx::Io,
};

impl Io {
    /// The images in the context's pool and namespace.
    pub(super) fn images(self) -> Result<Images> {
        let io = self.get()?;
        io.connection.run(io.connection.images(&io.pool_name()?, &io.namespace()?))
    }

    /// Runs a blocking call on the context's images.
    pub(super) fn with_images<T>(self, call: impl AsyncFnOnce(Images) -> client::Result<T>) -> Result<T> {
        self.get()?.connection.run(call(self.images()?))
    }

    /// Runs a long operation on the context's images.
    pub(super) fn work<T>(
        self,
        reporter: Reporter,
        operation: impl AsyncFnOnce(Images, block::Progress<'_>) -> client::Result<T>,
    ) -> Result<T> {
        let images = self.images()?;
        reporter.run(&self.get()?.connection, async |progress| operation(images, progress).await)
    }
}

/// `rbd_image_spec_t`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct ListedImage {
    id: Buffer,
    name: Buffer,
}

impl Record for ListedImage {
    fn strings(self) -> impl IntoIterator<Item = Buffer> {
        [self.id, self.name]
    }
}

fn report_order(options: &CreateOptions, order: Out<c_int>) -> Result<c_int> {
    order.set(fit(options.object_size.unwrap_or(OBJECT_SIZE_DEFAULT).ilog2())?);
    Ok(0)
}

fn create(io: Io, name: Text, size: u64, values: &Values, order: Out<c_int>) -> Result<c_int> {
    let images = values.images(io)?;
    let (name, options) = (name.text()?, values.resolve(images.defaults()?.object_size())?);
    io.get()?.connection.run(images.create(name, size, &options))?;
    report_order(&options, order)
}

fn clone(parent: (Io, Text, Text), io: Io, name: Text, values: &Values, order: Out<c_int>) -> Result<c_int> {
    let (parent_io, name) = (parent.0.get()?, name.text()?);
    let parent = ImageSpec {
        pool: parent_io.pool_name()?,
        namespace: parent_io.namespace()?,
        image: parent.1.text()?.to_owned(),
        snapshot: Some(parent.2.text()?.to_owned()),
    };
    let (object_size, is_protected) = parent_io.connection.run(async {
        let image = Image::open(&parent_io.connection.image_cluster, &parent, &OpenOptions::read_only()).await?;
        let snapshots = image.snapshots().await;
        image.close().await?;
        Ok((
            image.object_size(),
            snapshots?.iter().any(|found| Some(found.id) == image.snapshot_id() && found.protected),
        ))
    })?;
    values.check_clone_format(is_protected)?;
    let options = values.resolve(object_size)?;
    io.get()?.connection.run(values.images(io)?.create_clone(&parent, name, &options))?;
    report_order(&options, order)
}

fn remove(io: Io, name: Text, reporter: Reporter) -> Result<c_int> {
    let name = name.text()?;
    io.work(reporter, async |images, progress| images.remove(name, progress).await).map(|()| 0)
}

fn list(io: Io) -> Result<Vec<ImageEntry>> {
    io.with_images(async |images| images.list().await)
}

export!(
    /// Returns the version of Ceph's API that the library implements.
    fn rbd_version(major: Out<c_int>, minor: Out<c_int>, extra: Out<c_int>) {
        [(major, 1), (minor, 16), (extra, 0)].into_iter().for_each(|(out, number)| out.set(number));
        Ok(())
    }

    /// Stores the image names as NUL-terminated strings, and returns their total size. If the buffer's `size` is too
    /// small, sets it to what is needed and returns -ERANGE.
    fn rbd_list(io: Io, names: Buffer, size: Out<usize>) -> c_int {
        keeping_size(size, || fill_names(names, size, list(io)?.into_iter().map(|entry| entry.name)))
    }

    /// Lists the images. As for every array, `count` is the capacity on entry and the number of results on return, and
    /// the call returns -ERANGE if the array is too small.
    fn rbd_list2(io: Io, images: Out<ListedImage>, count: Out<usize>) -> c_int {
        let record =
            |entry: &ImageEntry| ListedImage { id: Buffer::duplicate(&entry.id), name: Buffer::duplicate(&entry.name) };
        lists::fill(images, count, || list(io), record).map(|_| 0)
    }

    /// Frees the strings of one result of `rbd_list2`.
    fn rbd_image_spec_cleanup(image: Out<ListedImage>) {
        lists::free(image, 1)
    }

    /// Frees the strings of the results of `rbd_list2`.
    fn rbd_image_spec_list_cleanup(images: Out<ListedImage>, count: usize) {
        lists::free(images, count)
    }

    /// Creates an image with objects of 2^`order` bytes. An order of 0 is replaced by the default, 22. An order outside
    /// 12 to 25 returns -EDOM.
    fn rbd_create(io: Io, name: Text, size: u64, order: Out<c_int>) -> c_int {
        create(io, name, size, &Values::of(0, order, 0, 0)?, order)
    }

    /// `rbd_create` with features. Without `RBD_FEATURE_EXCLUSIVE_LOCK`, the image is shared.
    fn rbd_create2(io: Io, name: Text, size: u64, features: u64, order: Out<c_int>) -> c_int {
        create(io, name, size, &Values::of(features, order, 0, 0)?, order)
    }

    /// `rbd_create2` with a stripe unit, which must be 0 or the object size, and a stripe count of 0 or 1.
    fn rbd_create3(
        io: Io,
        name: Text,
        size: u64,
        features: u64,
        order: Out<c_int>,
        stripe_unit: u64,
        stripe_count: u64,
    ) -> c_int {
        create(io, name, size, &Values::of(features, order, stripe_unit, stripe_count)?, order)
    }

    /// Creates an image with options.
    fn rbd_create4(io: Io, name: Text, size: u64, options: Options) -> c_int {
        create(io, name, size, &options.values()?, Out::NULL)
    }

    /// Clones a snapshot, which need not be protected. An order of 0 is replaced by the parent's.
    fn rbd_clone(
        parent_io: Io,
        parent: Text,
        snapshot: Text,
        io: Io,
        name: Text,
        features: u64,
        order: Out<c_int>,
    ) -> c_int {
        clone((parent_io, parent, snapshot), io, name, &Values::of(features, order, 0, 0)?, order)
    }

    /// `rbd_clone` with the striping arguments of `rbd_create3`.
    fn rbd_clone2(
        parent_io: Io,
        parent: Text,
        snapshot: Text,
        io: Io,
        name: Text,
        features: u64,
        order: Out<c_int>,
        stripe_unit: u64,
        stripe_count: c_int,
    ) -> c_int {
        let values = Values::of(features, order, stripe_unit, fit(stripe_count)?)?;
        clone((parent_io, parent, snapshot), io, name, &values, order)
    }

    /// Clones a snapshot with options.
    fn rbd_clone3(parent_io: Io, parent: Text, snapshot: Text, io: Io, name: Text, options: Options) -> c_int {
        clone((parent_io, parent, snapshot), io, name, &options.values()?, Out::NULL)
    }

    /// Removes an image. Returns -ENOTEMPTY if it has snapshots, and -EBUSY while it is open.
    fn rbd_remove(io: Io, name: Text) -> c_int {
        remove(io, name, Reporter::SILENT)
    }

    /// `rbd_remove` with progress. Like every progress callback, `callback` runs on the calling thread, and a negative
    /// result stops the operation and is returned. Repeating the call finishes the operation.
    fn rbd_remove_with_progress(io: Io, name: Text, callback: ProgressCallback, argument: Opaque) -> c_int {
        remove(io, name, Reporter(callback, argument))
    }

    /// Renames an image.
    fn rbd_rename(io: Io, from: Text, to: Text) -> c_int {
        let (from, to) = (from.text()?, to.text()?);
        io.with_images(async |images| images.rename(from, to).await)?;
        // Ceph: the image's own name counts as taken.
        if from == to { Err(Errno::EXISTS) } else { Ok(0) }
    }
);
