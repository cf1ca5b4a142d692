//! The objects of a pool.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use client::{Object, ObjectName};
use futures::{TryStreamExt, stream::BoxStream};
use pyo3::{prelude::*, types::PyMapping};
use tokio::sync::Mutex;

use crate::{
    call::{Driver, Reply},
    cluster::Connection,
    failure::Failure,
    values::{Data, Name, seconds},
};

/// Omap entries that one request asks for.
const PAGE_KEYS: usize = 1000;

/// The size in bytes, the time of the last write and the version of an object.
#[pyclass(frozen, get_all, module = "ika")]
#[derive(Debug)]
pub(crate) struct ObjectStat {
    size: u64,
    modified: f64,
    version: u64,
}

#[pymethods]
impl ObjectStat {
    fn __repr__(&self) -> String {
        format!("{self:?}")
    }
}

/// The objects of one pool and namespace. A write is atomic, and durable when it returns.
#[pyclass(frozen, module = "ika")]
pub(crate) struct Pool {
    pub driver: Driver,
    pub connection: Connection,
    pub pool: client::Pool,
}

impl Pool {
    fn object(&self, name: Name) -> PyResult<Object> {
        self.connection.get().map(|_| self.pool.object(name.0))
    }
}

fn dictionary(entries: impl IntoIterator<Item = (Vec<u8>, Bytes)>) -> BTreeMap<Name, Data> {
    entries.into_iter().map(|(key, value)| (Name(key), Data(value))).collect()
}

#[pymethods]
impl Pool {
    /// The pool's name.
    #[getter]
    fn name(&self) -> &str {
        self.pool.name()
    }

    /// Replaces an object's data with up to 32 MiB, and creates the object if necessary.
    fn write(&self, py: Python<'_>, name: Name, data: Data) -> Reply {
        let object = self.object(name)?;
        self.driver.change(py, async move { object.write_full(data.0).await })
    }

    /// Writes up to 32 MiB at an offset, and keeps the rest of the object.
    fn write_at(&self, py: Python<'_>, name: Name, offset: u64, data: Data) -> Reply {
        let object = self.object(name)?;
        self.driver.change(py, async move { object.write(offset, data.0).await })
    }

    /// Appends up to 32 MiB.
    fn append(&self, py: Python<'_>, name: Name, data: Data) -> Reply {
        let object = self.object(name)?;
        self.driver.change(py, async move { object.append(data.0).await })
    }

    /// Reads `length` bytes, or fewer at the end of the object. Without a length, reads to the end.
    #[pyo3(signature = (name, offset = 0, length = None))]
    fn read(&self, py: Python<'_>, name: Name, offset: u64, length: Option<u64>) -> Reply {
        let (object, end) = (self.object(name)?, offset.saturating_add(length.unwrap_or(u64::MAX)));
        self.driver.run(py, async move {
            let is_whole = offset == 0 && length.is_none();
            Ok(Data(if is_whole { object.read_all().await? } else { object.read(offset..end).await? }))
        })
    }

    /// Describes an object.
    fn stat(&self, py: Python<'_>, name: Name) -> Reply {
        let object = self.object(name)?;
        self.driver.run(py, async move {
            let stat = object.stat().await?;
            Ok(ObjectStat { size: stat.size, modified: seconds(stat.modified_ms), version: stat.user_version })
        })
    }

    /// Shortens an object, or extends it with zeroes.
    fn truncate(&self, py: Python<'_>, name: Name, size: u64) -> Reply {
        let object = self.object(name)?;
        self.driver.change(py, async move { object.truncate(size).await })
    }

    /// Removes an object.
    fn remove(&self, py: Python<'_>, name: Name) -> Reply {
        let object = self.object(name)?;
        self.driver.change(py, async move { object.remove().await })
    }

    /// Reads an extended attribute.
    fn get_xattr(&self, py: Python<'_>, name: Name, key: Name) -> Reply {
        let object = self.object(name)?;
        self.driver.run(py, async move { Ok(Data(object.xattr(key.0).await?)) })
    }

    /// Sets an extended attribute.
    fn set_xattr(&self, py: Python<'_>, name: Name, key: Name, value: Data) -> Reply {
        let object = self.object(name)?;
        self.driver.change(py, async move { object.set_xattr(key.0, value.0).await })
    }

    /// Removes an extended attribute.
    fn remove_xattr(&self, py: Python<'_>, name: Name, key: Name) -> Reply {
        let object = self.object(name)?;
        self.driver.change(py, async move { object.remove_xattr(key.0).await })
    }

    /// Reads all extended attributes.
    fn xattrs(&self, py: Python<'_>, name: Name) -> Reply {
        let object = self.object(name)?;
        self.driver.run(py, async move { Ok(dictionary(object.xattrs().await?)) })
    }

    /// Reads omap entries in key order: up to `limit` of those that have `prefix` and follow the key `after`.
    #[pyo3(signature = (name, *, prefix = None, after = None, limit = None))]
    fn omap(
        &self,
        py: Python<'_>,
        name: Name,
        prefix: Option<Name>,
        after: Option<Name>,
        limit: Option<usize>,
    ) -> Reply {
        let (object, limit) = (self.object(name)?, limit.unwrap_or(usize::MAX));
        let [prefix, after] = [prefix, after].map(|key| key.unwrap_or_default().0);
        self.driver.run(py, async move {
            let (mut entries, mut has_more) = (Vec::<(Vec<u8>, Bytes)>::new(), true);
            while has_more && entries.len() < limit {
                let count = u32::try_from((limit - entries.len()).min(PAGE_KEYS)).expect("a page is small");
                let page = object.omap_page(entries.last().map_or(&after, |(key, _)| key), &prefix, count).await?;
                entries.extend(page.entries);
                has_more = page.more;
            }
            Ok(dictionary(entries))
        })
    }

    /// Atomically sets omap entries.
    fn set_omap(&self, py: Python<'_>, name: Name, entries: &Bound<'_, PyMapping>) -> Reply {
        let (object, entries) = (self.object(name)?, entries.items()?.extract::<Vec<(Name, Data)>>()?);
        let entries = entries.into_iter().map(|(key, value)| (key.0, value.0)).collect();
        self.driver.change(py, async move { object.omap_set(entries).await })
    }

    /// Atomically removes omap entries. Missing keys are ignored.
    fn remove_omap(&self, py: Python<'_>, name: Name, keys: Vec<Name>) -> Reply {
        let (object, keys) = (self.object(name)?, keys.into_iter().map(|key| key.0).collect::<Vec<_>>());
        self.driver.change(py, async move { object.omap_remove(keys).await })
    }

    /// Iterates over the names of the objects, in no useful order.
    fn objects(&self) -> ObjectNames {
        let names = Arc::new(Mutex::new(self.pool.objects()));
        ObjectNames { driver: self.driver, connection: self.connection.clone(), names }
    }
}

/// An iterator over object names, which fetches them in pages.
#[pyclass(frozen, module = "ika")]
pub(crate) struct ObjectNames {
    driver: Driver,
    connection: Connection,
    names: Arc<Mutex<BoxStream<'static, client::Result<ObjectName>>>>,
}

impl ObjectNames {
    fn advance(&self, py: Python<'_>, is_async: bool) -> Reply {
        self.driver.check_mode(is_async)?;
        let names = self.connection.get().map(|_| Arc::clone(&self.names))?;
        self.driver.run(py, async move {
            names.lock().await.try_next().await?.map(|found| Name(found.name)).ok_or(Failure::Exhausted { is_async })
        })
    }
}

#[pymethods]
impl ObjectNames {
    fn __iter__(this: Bound<'_, Self>) -> Bound<'_, Self> {
        this
    }

    fn __aiter__(this: Bound<'_, Self>) -> Bound<'_, Self> {
        this
    }

    fn __next__(&self, py: Python<'_>) -> Reply {
        self.advance(py, false)
    }

    fn __anext__(&self, py: Python<'_>) -> Reply {
        self.advance(py, true)
    }
}
