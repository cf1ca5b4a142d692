//! The stored form of groups: one JSON record for each group, under its name in the omap of `rbd_groups`.

use bytes::Bytes;
use client::{Error, ErrorCode, Result, classes::rbd::ImageRef};
use serde::{Deserialize, Serialize};
use types::PoolId;

use crate::info::GROUP_SNAPSHOT_PREFIX;

const FORMAT: u8 = 1;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    format: u8,
    /// Random, and the same across renames.
    pub id: u64,
    pub members: Vec<ImageRef>,
    /// Images that have left the group, and may still have parts of its snapshots.
    pub former_members: Vec<ImageRef>,
    pub snapshots: Vec<GroupSnapshot>,
}

/// A snapshot of all images of a group at one instant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GroupSnapshot {
    /// Unique within the group.
    pub name: String,
    /// False while the snapshot is being created or removed, and if that was interrupted.
    pub complete: bool,
    pub(super) token: u64,
    /// The number of images that the group had.
    pub(super) images: usize,
}

/// The value of the key `group` in the omap of a member's header. It counts only if that group lists the image.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Link {
    pub pool: PoolId,
    pub namespace: String,
    pub id: u64,
}

impl GroupSnapshot {
    /// The name of the hidden snapshot that each image has.
    pub fn image_snapshot(&self) -> String {
        format!("{GROUP_SNAPSHOT_PREFIX}{:016x}", self.token)
    }
}

impl Record {
    pub fn new(id: u64) -> Self {
        Self { format: FORMAT, id, members: Vec::new(), former_members: Vec::new(), snapshots: Vec::new() }
    }

    pub fn decode(bytes: &Bytes) -> Result<Self> {
        let record: Self =
            serde_json::from_slice(bytes).map_err(|error| Error::damaged(format!("cannot decode a group: {error}")))?;
        if record.format != FORMAT {
            return Err(Error::coded(
                ErrorCode::Unsupported,
                format!("the group has format {}, which this release cannot read", record.format),
            ));
        }
        Ok(record)
    }

    pub fn snapshot(&mut self, name: &str) -> Result<&mut GroupSnapshot> {
        self.snapshots
            .iter_mut()
            .find(|snapshot| snapshot.name == name)
            .ok_or_else(|| Error::not_found(format!("the group has no snapshot `{name}`")))
    }
}

#[test]
fn golden_records_round_trip() {
    use client::classes::{decode_json, encode_json};
    let golden = concat!(
        r#"{"format":1,"id":7,"members":[{"pool":1,"namespace":"","id":"a"}],"former_members":[],"#,
        r#""snapshots":[{"name":"s","complete":true,"token":9,"images":1}]}"#
    );
    assert_eq!(encode_json(&Record::decode(&golden.into()).unwrap()), golden);
    let link = r#"{"pool":1,"namespace":"n","id":7}"#;
    assert_eq!(encode_json(&decode_json::<Link>(link.as_bytes()).unwrap()), link);
}
