//! The text that names what is mirrored.

use std::{fmt, str::FromStr};

use block::ImageSpec;
use client::{Cluster, Error, Result};
use serde::{Deserialize, Serialize};

use crate::volume::Record;

/// `pool:POOL`, `image:POOL/[NAMESPACE/]IMAGE`, `fs:FS` or `volume:FS[/SUBVOLUME]`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
#[non_exhaustive]
pub enum Resource {
    /// The images in all namespaces of a pool.
    Pool(String),
    /// One image.
    Image(ImageSpec),
    /// A file system, and one of its subvolumes or else its root volume.
    Volume(String, Option<String>),
    /// The root volume and all subvolumes of a file system. Since release 6.
    FileSystem(String),
}

impl Resource {
    /// Whether `other` is this resource, an image of this pool, or a volume of this file system.
    pub fn contains(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Pool(pool), Self::Image(image)) => image.pool == *pool,
            (Self::FileSystem(name), Self::Volume(file_system, _)) => name == file_system,
            _ => self == other,
        }
    }

    /// Fails with `NotFound` unless the cluster has the pool of the resource, or its volume.
    pub(crate) async fn check_exists(&self, cluster: &Cluster) -> Result<()> {
        match self {
            Self::Pool(pool) | Self::Image(ImageSpec { pool, .. }) => cluster.pool(pool).await.map(drop),
            Self::FileSystem(name) => Record::find(cluster, name, None).await.map(drop),
            Self::Volume(file_system, name) => Record::find(cluster, file_system, name.as_deref()).await.map(drop),
        }
    }
}

impl FromStr for Resource {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let invalid = || {
            Error::invalid(format!(
                "invalid resource `{text}`: expected pool:POOL, image:POOL/IMAGE, fs:FS or volume:FS[/SUBVOLUME]"
            ))
        };
        let (kind, name) = text.split_once(':').ok_or_else(invalid)?;
        match (kind, &name.split('/').collect::<Vec<_>>()[..]) {
            (_, parts) if parts.contains(&"") => Err(invalid()),
            ("pool", [_]) => Ok(Self::Pool(name.to_owned())),
            ("image", _) if !name.contains('@') => name.parse().map(Self::Image),
            ("fs", [_]) => Ok(Self::FileSystem(name.to_owned())),
            ("volume", [_]) => Ok(Self::Volume(name.to_owned(), None)),
            ("volume", [file_system, name]) => Ok(Self::Volume((*file_system).to_owned(), Some((*name).to_owned()))),
            _ => Err(invalid()),
        }
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pool(name) => write!(f, "pool:{name}"),
            Self::FileSystem(name) => write!(f, "fs:{name}"),
            Self::Image(spec) => write!(f, "image:{spec}"),
            Self::Volume(file_system, None) => write!(f, "volume:{file_system}"),
            Self::Volume(file_system, Some(name)) => write!(f, "volume:{file_system}/{name}"),
        }
    }
}

impl TryFrom<String> for Resource {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        text.parse()
    }
}

impl From<Resource> for String {
    fn from(resource: Resource) -> Self {
        resource.to_string()
    }
}
