//! The record of a migration: JSON under the key `migration` in the omap of both images' headers.
//!
//! Only the source's record has the current state. The destination's record leads to the source.

use block::{Image, Images};
use client::{
    Error, ErrorCode, OpBuilder, Result,
    classes::{decode_json, encode_json, rbd::ImageRef},
};
use serde::{Deserialize, Serialize};

const KEY: &str = "migration";
const FORMAT: u8 = 1;

/// How far a migration has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum State {
    /// The destination is being created.
    Preparing,
    /// Clients use the destination, which reads from the source.
    Prepared,
    /// The remaining data is being copied.
    Executing,
    /// The destination has all data.
    Executed,
    /// The source is being removed.
    Committing,
    /// The source is being restored.
    Aborting,
}

impl State {
    /// The state in one lower-case word.
    pub fn name(self) -> &'static str {
        self.describe().0
    }

    /// The command that continues the migration.
    pub(super) fn next_step(self) -> &'static str {
        self.describe().1
    }

    fn describe(self) -> (&'static str, &'static str) {
        match self {
            Self::Preparing => ("preparing", "abort"),
            Self::Prepared => ("prepared", "execute"),
            Self::Executing => ("executing", "execute"),
            Self::Executed => ("executed", "commit"),
            Self::Committing => ("committing", "commit"),
            Self::Aborting => ("aborting", "abort"),
        }
    }
}

/// The source or the destination of a migration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct End {
    /// The destination's id is empty until that image exists.
    pub image: ImageRef,
    /// The name at the start of the migration.
    pub name: String,
}

impl End {
    pub(super) fn new(images: &Images, id: &str, name: &str) -> Self {
        let image = ImageRef { pool: images.pool().id(), namespace: images.namespace().to_owned(), id: id.to_owned() };
        Self { image, name: name.to_owned() }
    }
}

/// A migration that is neither committed nor aborted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    format: u8,
    /// How far the migration has come.
    pub state: State,
    /// The image that is moved.
    pub source: End,
    /// The image that replaces it.
    pub destination: End,
}

impl Status {
    pub(super) fn new(source: End, destination: End) -> Self {
        Self { format: FORMAT, state: State::Preparing, source, destination }
    }

    /// The destination's name until clients may use it.
    pub(super) fn staged_name(&self) -> String {
        format!("migration-{}.incomplete", self.source.image.id)
    }

    /// The record of an open image. In the destination's record, the state is not current.
    ///
    /// # Errors
    /// When the record cannot be read.
    pub async fn of(image: &Image) -> Result<Option<Self>> {
        image.header_object().omap_values([KEY]).await?.values().next().map(|bytes| Self::decode(bytes)).transpose()
    }

    fn decode(bytes: &[u8]) -> Result<Self> {
        let status: Self =
            decode_json(bytes).map_err(|error| Error::damaged(format!("cannot decode a migration: {error}")))?;
        if status.format != FORMAT {
            let message = format!("the migration has format {}, which this release cannot read", status.format);
            return Err(Error::coded(ErrorCode::Unsupported, message));
        }
        Ok(status)
    }

    pub(super) async fn store(&self, image: &Image) -> Result<()> {
        image.header_object().operate(change().omap_set([(KEY.into(), encode_json(self))].into())).await?;
        Ok(())
    }

    pub(super) async fn clear(image: &Image) -> Result<()> {
        image.header_object().operate(change().omap_remove([KEY])).await?;
        Ok(())
    }
}

/// An image must be able to leave a full pool.
fn change() -> OpBuilder {
    OpBuilder::new().use_reserve().full_try().assert_exists()
}

#[test]
fn the_golden_record_round_trips() {
    let golden = concat!(
        r#"{"format":1,"state":"prepared","source":{"image":{"pool":1,"namespace":"","id":"a"},"name":"x"},"#,
        r#""destination":{"image":{"pool":2,"namespace":"n","id":"b"},"name":"y"}}"#
    );
    assert_eq!(encode_json(&Status::decode(golden.as_bytes()).unwrap()), golden);
    assert_eq!(
        Status::decode(golden.replacen('1', "2", 1).as_bytes()).unwrap_err().code(),
        Some(ErrorCode::Unsupported)
    );
}
