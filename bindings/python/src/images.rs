//! Block images.

use block::{CreateOptions, DiffOptions, ImageSpec, OpenOptions, Progress};
use pyo3::prelude::*;

use crate::{
    call::{Driver, Reply, closable_methods},
    cluster::Connection,
    values::{Data, seconds},
};

const NO_PROGRESS: Progress<'static> = &|_, _| {};

/// The block images of one pool and namespace.
#[pyclass(frozen, module = "ika")]
pub(crate) struct Images {
    pub driver: Driver,
    pub connection: Connection,
    pub images: block::Images,
}

impl Images {
    fn get(&self) -> PyResult<block::Images> {
        self.connection.get().map(|_| self.images.clone())
    }
}

#[pymethods]
impl Images {
    /// Creates an empty image of `size` bytes, which takes space only as it is written.
    #[pyo3(signature = (name, size, *, object_size = None, data_pool = None))]
    fn create(
        &self,
        py: Python<'_>,
        name: String,
        size: u64,
        object_size: Option<u64>,
        data_pool: Option<String>,
    ) -> Reply {
        let (images, options) = (self.get()?, CreateOptions { object_size, data_pool });
        self.driver.change(py, async move { images.create(&name, size, &options).await })
    }

    /// Creates a copy-on-write clone of `[POOL/[NAMESPACE/]]IMAGE@SNAPSHOT`.
    #[pyo3(signature = (snapshot, name, *, data_pool = None))]
    fn clone(&self, py: Python<'_>, snapshot: String, name: String, data_pool: Option<String>) -> Reply {
        let (images, options) = (self.get()?, CreateOptions { object_size: None, data_pool });
        self.driver.change(py, async move {
            let namespace = if snapshot.contains('/') { "" } else { images.namespace() };
            let parent = ImageSpec::parse_with_defaults(&snapshot, images.pool_name(), namespace)?;
            images.create_clone(&parent, &name, &options).await
        })
    }

    /// Lists the images by name.
    fn names(&self, py: Python<'_>) -> Reply {
        let images = self.get()?;
        self.driver
            .run(py, async move { Ok(images.list().await?.into_iter().map(|entry| entry.name).collect::<Vec<_>>()) })
    }

    /// Renames an image.
    fn rename(&self, py: Python<'_>, name: String, new_name: String) -> Reply {
        let images = self.get()?;
        self.driver.change(py, async move { images.rename(&name, &new_name).await })
    }

    /// Removes an image that has no snapshots and is not open.
    fn remove(&self, py: Python<'_>, name: String) -> Reply {
        let images = self.get()?;
        self.driver.change(py, async move { images.remove(&name, NO_PROGRESS).await })
    }

    /// Opens an image, or one of its snapshots for reading.
    #[pyo3(signature = (name, *, snapshot = None, read_only = false))]
    fn open(&self, py: Python<'_>, name: String, snapshot: Option<String>, read_only: bool) -> Reply {
        let (driver, images) = (self.driver, self.get()?);
        let options = OpenOptions { snapshot, read_only, ..OpenOptions::default() };
        driver.run(py, async move { Ok(Image { driver, image: images.open(&name, &options).await? }) })
    }
}

/// A snapshot of an image, with the image's size in bytes at that time.
#[pyclass(frozen, get_all, module = "ika")]
#[derive(Debug)]
pub(crate) struct Snapshot {
    id: u64,
    name: String,
    size: u64,
    created: f64,
    protected: bool,
}

#[pymethods]
impl Snapshot {
    fn __repr__(&self) -> String {
        format!("{self:?}")
    }
}

/// An open image or snapshot. A write is durable when it returns.
#[pyclass(frozen, module = "ika")]
pub(crate) struct Image {
    driver: Driver,
    image: block::Image,
}

closable_methods!(
    impl Image {
        /// `POOL/[NAMESPACE/]IMAGE[@SNAPSHOT]`, as it was opened.
        #[getter]
        fn name(&self) -> String {
            self.image.spec().to_string()
        }

        /// The size in bytes, which follows resizes by other clients.
        #[getter]
        fn size(&self) -> u64 {
            self.image.size()
        }

        /// Reads exactly `length` bytes, up to 1 GiB.
        fn read(&self, py: Python<'_>, offset: u64, length: usize) -> Reply {
            let image = self.image.clone();
            self.driver.run(py, async move { Ok(Data(image.read(offset, length).await?)) })
        }

        /// Writes up to 1 GiB.
        fn write(&self, py: Python<'_>, offset: u64, data: Data) -> Reply {
            let image = self.image.clone();
            self.driver.change(py, async move { image.write(offset, data.0).await })
        }

        /// Frees a range, which then reads as zeroes.
        fn discard(&self, py: Python<'_>, offset: u64, length: u64) -> Reply {
            let image = self.image.clone();
            self.driver.change(py, async move { image.discard(offset, length).await })
        }

        /// Sets the size in bytes. Shrinking destroys data, and needs `allow_shrink`.
        #[pyo3(signature = (size, *, allow_shrink = false))]
        fn resize(&self, py: Python<'_>, size: u64, allow_shrink: bool) -> Reply {
            let image = self.image.clone();
            self.driver.change(py, async move { image.resize(size, allow_shrink, NO_PROGRESS).await })
        }

        /// Lists the allocated extents, or those that changed since a snapshot, as (offset, length, has_data).
        #[pyo3(signature = (since = None))]
        fn extents(&self, py: Python<'_>, since: Option<String>) -> Reply {
            let (image, options) = (self.image.clone(), DiffOptions { from_snapshot: since, ..DiffOptions::default() });
            self.driver.run(py, async move {
                let extents = image.diff(0..u64::MAX, &options).await?.into_iter();
                Ok(extents.map(|extent| (extent.offset, extent.length, extent.exists)).collect::<Vec<_>>())
            })
        }

        /// Lists the snapshots, oldest first.
        fn snapshots(&self, py: Python<'_>) -> Reply {
            let image = self.image.clone();
            let describe = |block::SnapshotInfo { id, name, size, created_ms, protected, .. }| {
                Snapshot { id, name, size, created: seconds(created_ms), protected }
            };
            self.driver.run(py, async move { Ok(image.snapshots().await?.into_iter().map(describe).collect::<Vec<_>>()) })
        }

        /// Creates a snapshot that includes every completed write.
        fn create_snapshot(&self, py: Python<'_>, name: String) -> Reply {
            let image = self.image.clone();
            self.driver.change(py, async move { image.snapshot_create(&name).await })
        }

        /// Removes a snapshot. Its clones keep their data.
        fn remove_snapshot(&self, py: Python<'_>, name: String) -> Reply {
            let image = self.image.clone();
            self.driver.change(py, async move { image.snapshot_remove(&name).await })
        }

        /// Restores the size and the content of a snapshot.
        fn rollback(&self, py: Python<'_>, snapshot: String) -> Reply {
            let image = self.image.clone();
            self.driver.change(py, async move { image.snapshot_rollback(&snapshot, NO_PROGRESS).await })
        }

        /// Copies what a clone shares with its parent, and detaches the clone.
        fn flatten(&self, py: Python<'_>) -> Reply {
            let image = self.image.clone();
            self.driver.change(py, async move { image.flatten(NO_PROGRESS).await })
        }

        /// Reads all metadata.
        fn metadata(&self, py: Python<'_>) -> Reply {
            let image = self.image.clone();
            self.driver.run(py, async move { Ok(image.metadata_list().await?) })
        }

        /// Sets a metadata key.
        fn set_metadata(&self, py: Python<'_>, key: String, value: String) -> Reply {
            let image = self.image.clone();
            self.driver.change(py, async move { image.metadata_set(&key, &value).await })
        }

        /// Removes a metadata key.
        fn remove_metadata(&self, py: Python<'_>, key: String) -> Reply {
            let image = self.image.clone();
            self.driver.change(py, async move { image.metadata_remove(&key).await })
        }

        /// Waits for the writes in flight, and releases the image's lock.
        fn close(&self, py: Python<'_>) -> Reply {
            let image = self.image.clone();
            self.driver.change(py, async move { image.close().await })
        }
    }
);
