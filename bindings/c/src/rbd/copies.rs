//! Copies of images.

use std::ffi::c_int;

use block::Image;
use block_transfer::StagedImage;

use super::{
    open::Rbd,
    options::{Options, Values},
    progress::{ProgressCallback, Reporter},
};
use crate::{
    errno::{Errno, Result},
    pointers::{Opaque, Text},
    rados::ioctx::Io,
};

#[derive(Clone, Copy)]
enum Depth {
    Content,
    WithSnapshots,
}

/// The copy gets its name only when it is complete.
fn copy(source: Rbd, depth: Depth, io: Io, name: Text, values: &Values, reporter: Reporter) -> Result<c_int> {
    let (source, name, connection) = (source.get()?.selected(), name.text()?, &io.get()?.connection);
    let (size, options) = (source.size(), values.resolve(source.object_size())?);
    let images = values.clone().inheriting(&source)?.images(io)?;
    let staged = connection.run(StagedImage::create(&images, name, size, &options))?;
    let filled = reporter.run(connection, async |progress| match depth {
        Depth::Content => block_transfer::copy(&source, staged.image(), progress).await,
        Depth::WithSnapshots => block_transfer::copy_with_snapshots(&source, staged.image(), progress).await,
    });
    match filled {
        Ok(()) => connection.run(staged.commit()).map(|()| 0),
        Err(errno) => connection.run(staged.abort()).and(Err(errno)),
    }
}

fn copy_into(source: Rbd, target: Rbd, reporter: Reporter) -> Result<c_int> {
    let target = target.get()?.selected();
    let is_target = |source: &Image| source.id() == target.id() && source.spec().pool == target.spec().pool;
    let selected = source.get()?.selected();
    if target.size() < selected.size() || is_target(&selected) {
        return Err(Errno::INVALID);
    }
    source.work(reporter, async |source, progress| {
        target.discard(0, source.size()).await?;
        block_transfer::copy(&source, &target, progress).await
    })
}

export!(
    /// Copies the selected image or snapshot, with the image's metadata, to a new image.
    fn rbd_copy(image: Rbd, io: Io, name: Text) -> c_int {
        copy(image, Depth::Content, io, name, &Values::default(), Reporter::SILENT)
    }

    /// Copies over the start of another image, which must be at least as large.
    fn rbd_copy2(image: Rbd, target: Rbd) -> c_int {
        copy_into(image, target, Reporter::SILENT)
    }

    /// `rbd_copy` with options.
    fn rbd_copy3(image: Rbd, io: Io, name: Text, options: Options) -> c_int {
        copy(image, Depth::Content, io, name, &options.values()?, Reporter::SILENT)
    }

    /// `rbd_copy3`. Zeroes are always skipped in blocks of 4 KiB.
    fn rbd_copy4(image: Rbd, io: Io, name: Text, options: Options, _sparse_size: usize) -> c_int {
        copy(image, Depth::Content, io, name, &options.values()?, Reporter::SILENT)
    }

    /// `rbd_copy` with progress.
    fn rbd_copy_with_progress(image: Rbd, io: Io, name: Text, callback: ProgressCallback, argument: Opaque) -> c_int {
        copy(image, Depth::Content, io, name, &Values::default(), Reporter(callback, argument))
    }

    /// `rbd_copy2` with progress.
    fn rbd_copy_with_progress2(image: Rbd, target: Rbd, callback: ProgressCallback, argument: Opaque) -> c_int {
        copy_into(image, target, Reporter(callback, argument))
    }

    /// `rbd_copy3` with progress.
    fn rbd_copy_with_progress3(
        image: Rbd,
        io: Io,
        name: Text,
        options: Options,
        callback: ProgressCallback,
        argument: Opaque,
    ) -> c_int {
        copy(image, Depth::Content, io, name, &options.values()?, Reporter(callback, argument))
    }

    /// `rbd_copy4` with progress.
    fn rbd_copy_with_progress4(
        image: Rbd,
        io: Io,
        name: Text,
        options: Options,
        callback: ProgressCallback,
        argument: Opaque,
        _sparse_size: usize,
    ) -> c_int {
        copy(image, Depth::Content, io, name, &options.values()?, Reporter(callback, argument))
    }

    /// `rbd_copy3` that also copies the snapshots, up to the selected one. The copy of a clone has no parent.
    fn rbd_deep_copy(image: Rbd, io: Io, name: Text, options: Options) -> c_int {
        copy(image, Depth::WithSnapshots, io, name, &options.values()?, Reporter::SILENT)
    }

    /// `rbd_deep_copy` with progress.
    fn rbd_deep_copy_with_progress(
        image: Rbd,
        io: Io,
        name: Text,
        options: Options,
        callback: ProgressCallback,
        argument: Opaque,
    ) -> c_int {
        copy(image, Depth::WithSnapshots, io, name, &options.values()?, Reporter(callback, argument))
    }
);
