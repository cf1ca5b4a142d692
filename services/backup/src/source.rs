//! The text that names what is backed up or snapshotted.

use std::{fmt, str::FromStr};

use block::{ImageSpec, Images};
use client::{Cluster, Error, Result};
use serde::{Deserialize, Serialize};

use crate::{bucket, objects::Selection, volume::Volume};

/// `image:POOL/[NAMESPACE/]IMAGE`, `group:POOL/[NAMESPACE/]GROUP`, `volume:FS[/SUBVOLUME]`, `bucket:NAME`,
/// `objects:POOL`, `cluster` or `all`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
#[non_exhaustive]
pub enum Source {
    /// A block image.
    Image(ImageSpec),
    /// A group of images. It has snapshots, but no backups.
    Group(ImageSpec),
    /// A file system, and one of its subvolumes or else its root volume.
    Volume(String, Option<String>),
    /// An S3 bucket.
    Bucket(String),
    /// The objects that applications have written into a pool with librados.
    Objects(String),
    /// The monitors' store, and the users of S3.
    Cluster,
    /// Every other source that exists at the time, with `cluster` and the settings.
    All,
}

impl Source {
    /// The text before the colon.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Image(_) => "image",
            Self::Group(_) => "group",
            Self::Volume(..) => "volume",
            Self::Bucket(_) => "bucket",
            Self::Objects(_) => "objects",
            Self::Cluster => "cluster",
            Self::All => "all",
        }
    }

    /// Fails with `NotFound` unless the cluster has the source.
    pub async fn check_exists(&self, cluster: &Cluster) -> Result<()> {
        let check = async {
            match self {
                Self::Image(spec) => images_of(cluster, spec).await?.id_of(&spec.image).await.map(drop),
                Self::Group(spec) => images_of(cluster, spec).await?.group(&spec.image)?.images().await.map(drop),
                Self::Volume(file_system, name) => Volume::find(cluster, file_system, name.as_deref()).await.map(drop),
                Self::Bucket(name) => bucket::administration(cluster).await?.bucket_owner(name).await.map(drop),
                Self::Objects(pool) => Selection::of(cluster, pool).await.map(drop),
                Self::Cluster | Self::All => Ok(()),
            }
        };
        check.await.map_err(|error| error.context(self))
    }

    /// Fails for a source that cannot be backed up.
    pub fn check_has_backups(&self) -> Result<()> {
        match self {
            Self::Group(_) => Err(Error::invalid(format!("`{self}` cannot be backed up as a whole; name its images"))),
            _ => Ok(()),
        }
    }
}

pub(crate) async fn images_of(cluster: &Cluster, spec: &ImageSpec) -> Result<Images> {
    Images::new(cluster, &spec.pool, &spec.namespace).await
}

impl FromStr for Source {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let invalid = || {
            Error::invalid(format!(
                "invalid source `{text}`: expected image:POOL/IMAGE, volume:FS[/SUBVOLUME], bucket:NAME, \
                 objects:POOL, group:POOL/GROUP, cluster or all"
            ))
        };
        let spec =
            |name: &str| Some(name.parse::<ImageSpec>()?).filter(|spec| spec.snapshot.is_none()).ok_or_else(invalid);
        let Some((kind, name)) = text.split_once(':') else {
            return [Self::Cluster, Self::All].into_iter().find(|source| source.kind() == text).ok_or_else(invalid);
        };
        match (kind, &name.split('/').collect::<Vec<_>>()[..]) {
            ("objects", _) if !name.is_empty() => Ok(Self::Objects(name.to_owned())),
            (_, parts) if parts.contains(&"") => Err(invalid()),
            ("image", _) => spec(name).map(Self::Image),
            ("group", _) => spec(name).map(Self::Group),
            ("volume", [file_system]) => Ok(Self::Volume((*file_system).to_owned(), None)),
            ("volume", [file_system, name]) => Ok(Self::Volume((*file_system).to_owned(), Some((*name).to_owned()))),
            ("bucket", [_]) => Ok(Self::Bucket(name.to_owned())),
            _ => Err(invalid()),
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind())?;
        match self {
            Self::Image(spec) | Self::Group(spec) => write!(f, ":{spec}"),
            Self::Volume(name, None) | Self::Bucket(name) | Self::Objects(name) => write!(f, ":{name}"),
            Self::Volume(file_system, Some(name)) => write!(f, ":{file_system}/{name}"),
            Self::Cluster | Self::All => Ok(()),
        }
    }
}

impl TryFrom<String> for Source {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        text.parse()
    }
}

impl From<Source> for String {
    fn from(source: Source) -> Self {
        source.to_string()
    }
}
