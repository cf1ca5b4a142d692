//! The contents of `ika._native`.

#[pyo3::pymodule(name = "_native")]
mod native {
    #[pymodule_export]
    use crate::{
        call::{Call, Inbox},
        cluster::{Cluster, connect, connect_async},
        files::{File, FileStat, FileSystem},
        images::{Image, Images, Snapshot},
        objects::{ObjectNames, ObjectStat, Pool},
    };
}
