//! Moving an image to another pool, namespace or layout.

use std::ffi::c_int;

use block::OpenOptions;
use block_transfer::migration::{self, End, State, Status};

use super::{
    lists::{self, Record, fill_string, sized},
    open::Rbd,
    options::Options,
    progress::{ProgressCallback, Reporter},
};
use crate::{
    errno::{Errno, Result},
    pointers::{Buffer, Opaque, Out, Text},
    rados::ioctx::Io,
};

/// The `source_*` or `dest_*` fields of [`MigrationStatus`].
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct MigratedImage {
    pool_id: i64,
    /// The namespace, the name and the ID.
    names: [Buffer; 3],
}

/// `rbd_image_migration_status_t`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct MigrationStatus {
    images: [MigratedImage; 2],
    state: c_int,
    description: Buffer,
}

impl MigrationStatus {
    fn of(status: &Status) -> Self {
        let describe = |End { image, name, .. }: &End| MigratedImage {
            pool_id: image.pool.0.cast_signed(),
            names: [&image.namespace, name, &image.id].map(|text| Buffer::duplicate(text)),
        };
        let state = match status.state {
            State::Preparing => 1,
            State::Prepared => 2,
            State::Executing => 3,
            State::Executed | State::Committing => 4,
            State::Aborting => 5,
            _ => -1,
        };
        Self {
            images: [&status.source, &status.destination].map(describe),
            state,
            description: Buffer::duplicate(status.state.name()),
        }
    }
}

impl Record for MigrationStatus {
    fn strings(self) -> impl IntoIterator<Item = Buffer> {
        self.images.into_iter().flat_map(|image| image.names).chain([self.description])
    }
}

#[derive(Clone, Copy)]
enum Step {
    Execute,
    Commit,
    Abort,
}

fn run(step: Step, io: Io, name: Text, reporter: Reporter) -> Result<c_int> {
    let name = name.text()?;
    io.work(reporter, async |images, progress| match step {
        Step::Execute => migration::execute(&images, name, progress).await,
        Step::Commit => migration::commit(&images, name, progress).await,
        Step::Abort => migration::abort(&images, name, progress).await,
    })?;
    Ok(0)
}

export!(
    /// Hides an image that is not open, and creates its replacement, which clients can use at once. The features and the
    /// order default to the source's. An empty `new_name` keeps the name.
    fn rbd_migration_prepare(io: Io, name: Text, new_io: Io, new_name: Text, options: Options) -> c_int {
        let (name, values) = (name.text()?, options.values()?);
        let new_name = new_name.optional_text()?.filter(|name| !name.is_empty()).unwrap_or(name);
        let source = io.with_images(async |images| {
            let source = images.open(name, &OpenOptions::read_only()).await?;
            source.close().await.map(|()| source)
        })?;
        let (options, to) = (values.resolve(source.object_size())?, values.inheriting(&source)?.images(new_io)?);
        io.with_images(async |from| {
            Box::pin(migration::prepare((&from, name), (&to, new_name), &options, &|_, _| {})).await
        })?;
        Ok(0)
    }

    /// Copies the remaining data while the new image is in use. `name` is that of either image.
    fn rbd_migration_execute(io: Io, name: Text) -> c_int {
        run(Step::Execute, io, name, Reporter::SILENT)
    }

    /// `rbd_migration_execute` with progress.
    fn rbd_migration_execute_with_progress(io: Io, name: Text, callback: ProgressCallback, argument: Opaque) -> c_int {
        run(Step::Execute, io, name, Reporter(callback, argument))
    }

    /// Removes the source of an executed migration.
    fn rbd_migration_commit(io: Io, name: Text) -> c_int {
        run(Step::Commit, io, name, Reporter::SILENT)
    }

    /// `rbd_migration_commit` with progress.
    fn rbd_migration_commit_with_progress(io: Io, name: Text, callback: ProgressCallback, argument: Opaque) -> c_int {
        run(Step::Commit, io, name, Reporter(callback, argument))
    }

    /// Returns to the source, with all changes to the new image, which must not be open.
    fn rbd_migration_abort(io: Io, name: Text) -> c_int {
        run(Step::Abort, io, name, Reporter::SILENT)
    }

    /// `rbd_migration_abort` with progress.
    fn rbd_migration_abort_with_progress(io: Io, name: Text, callback: ProgressCallback, argument: Opaque) -> c_int {
        run(Step::Abort, io, name, Reporter(callback, argument))
    }

    /// Describes a migration. Returns -EINVAL if the image has none. `size` is that of `status`.
    fn rbd_migration_status(io: Io, name: Text, status: Out<MigrationStatus>, size: usize) -> c_int {
        let (name, status) = (name.text()?, sized(status, size)?.required()?);
        status.store(MigrationStatus::of(
            &io.with_images(async |images| migration::status(&images, name).await)?.ok_or(Errno::INVALID)?,
        ))
    }

    /// Frees the strings of the result of `rbd_migration_status`.
    fn rbd_migration_status_cleanup(status: Out<MigrationStatus>) {
        lists::free(status, 1)
    }

    /// Describes the source as JSON, in the form of `rbd_get_name`. Returns -ENOENT if the image has no migration.
    fn rbd_get_migration_source_spec(image: Rbd, spec: Buffer, size: Out<usize>) -> c_int {
        let End { image, name, .. } =
            image.run(async |image| Status::of(&image.live).await)?.ok_or(Errno::NOT_FOUND)?.source;
        let source = serde_json::json!({
            "type": "native", "pool_id": image.pool, "pool_namespace": image.namespace, "image_name": name,
            "image_id": image.id,
        });
        fill_string(spec, size, &source.to_string())
    }
);
