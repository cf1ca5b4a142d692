//! A version on its way to another ika cluster, and what the destination does with it. Nothing here does I/O.
//!
//! The sender calls `POST /BUCKET/KEY?ika-replica=SHA256`. The hash, which the signature covers, is that of the message.
//!
//! ```text
//! 0      length of the message, u32, big-endian
//! 4      Message, with a version byte
//! 4+n    the data of the version or part, if the step has any
//! end-16 the MD5 digest of that data
//! ```
//! The reply is a [`Receipt`]. Every step may be repeated, delayed or reordered.
//!
//! If two sites change one version, the later change of tags or of a legal hold wins. The longer retention wins, unless
//! it would end a compliance retention. A version that has waited 30 days for its destination becomes `FAILED`. A
//! resync skips the versions that were deleted at the destination in the last 32 days, so only a new bucket gets those.

use client::classes::s3_index::Tag;
use serde::{Deserialize, Serialize};

use super::{
    continuity::Succession,
    state::{Origin, State},
};
use crate::{
    attributes::{Attributes, Extension},
    encryption::{Envelope, KeySource, Salt},
    lock::{Lock, Mode, Retention},
    objects::{Version, VersionId},
};

/// The query parameter of the call.
pub const PARAMETER: &str = "ika-replica";
/// In the reply to GetBucketVersioning, this header announces the call. A sender that has not seen it there adds it to
/// its ordinary requests, which ika then refuses: their versions would be sent back without end.
pub const HEADER: &str = "x-ika-replica";
/// The value of [`HEADER`] with which a destination also announces [`Step::Succeed`]. Since release 7.
pub const WITH_CONTINUITY: &str = "2";
/// Enough for the sizes of 10,000 parts and the largest metadata.
pub const MESSAGE_BYTES_MAX: usize = 128 << 10;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub replica: Replica,
    pub step: Step,
}

/// A version without its data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// As clients see it.
    pub id: String,
    /// At the site that created the version. With `nonce`, it orders the versions of a key at every site.
    pub position: u64,
    pub nonce: u64,
    pub is_marker: bool,
    pub size: u64,
    pub etag: String,
    pub modified_ms: u64,
    pub lock: Lock,
    /// Only SSE-C keeps its wrapped key, and its data is sent as it is stored.
    pub encryption: Option<Envelope>,
    pub attributes: Attributes,
    pub extension: Extension,
    pub tags_ms: u64,
    pub hold_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Merges the tags and the lock. It never creates a version.
    Update,
    /// Stores a delete marker, or an object with all its data. Only SSE-C has a salt.
    Store {
        salt: Option<Salt>,
    },
    /// Begins a multipart object, or finds the upload of an earlier attempt.
    Begin,
    /// Stores a part with its data.
    Part {
        upload: Tag,
        part: SentPart,
    },
    Complete {
        upload: Tag,
        numbers: Vec<u16>,
    },
    /// Follows a version that has arrived, and changes only the stream's token.
    Succeed(Succession),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentPart {
    pub number: u16,
    pub size: u64,
    pub etag: String,
    pub checksum: Option<crate::checksum::Checksum>,
    pub salt: Option<Salt>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Receipt {
    /// The step has been applied, or the destination needs nothing more of the version.
    Done,
    /// The reply to `Update` if the destination lacks the version, and to `Succeed` if it lacks the token.
    Missing,
    /// The reply to `Begin`, with the numbers of the parts that have arrived.
    Upload { upload: Tag, numbers: Vec<u16> },
}

/// What remains of a deleted version. The fields identify a null version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tombstone {
    pub modified_ms: u64,
    pub etag: String,
}

/// The destination's records that concern one replica.
#[derive(Debug, Default)]
pub struct Found {
    /// The version with the replica's id.
    pub same: Option<Version>,
    pub tombstone: Option<Tombstone>,
    /// The versions within [`WINDOW`] of the replica's position.
    pub neighbours: Vec<Version>,
}

/// How far the position of a replica and that of a version that it must pass can be apart.
pub const WINDOW: u64 = 1024;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    Keep,
    /// Replaces the record of [`Found::same`].
    Merge(Version),
    /// Stores this version, once it has its data. It replaces [`Found::same`], which is an older null version.
    Insert(Version),
}

/// The retention that a version has after a merge. It is never weaker than `own`.
pub fn merged_retention(own: Option<Retention>, other: Option<Retention>, now_ms: u64) -> Option<Retention> {
    let strength = |kept: Option<Retention>| kept.map(|kept| (kept.until_ms, kept.mode == Mode::Compliance));
    let is_binding = own.is_some_and(|own| own.mode == Mode::Compliance && now_ms < own.until_ms);
    let lifts_compliance = is_binding && other.is_some_and(|other| other.mode == Mode::Governance);
    if strength(other) > strength(own) && !lifts_compliance { other } else { own }
}

fn rank(version: &Version) -> (u64, u64) {
    let position = if let Origin::Replica(position) = version.replication.origin { position } else { version.position };
    (position, if let VersionId::Unique { nonce, .. } = version.id { nonce } else { 0 })
}

impl Replica {
    pub fn of(version: &Version) -> Self {
        let (position, nonce) = rank(version);
        let without_key = |envelope: Envelope| match envelope.source {
            KeySource::Customer => envelope,
            source => Envelope { source, wrapped: Vec::new() },
        };
        Self {
            id: version.shown_id(),
            position,
            nonce,
            is_marker: version.is_marker,
            size: version.size,
            etag: version.etag.clone(),
            modified_ms: version.modified_ms,
            lock: version.lock,
            encryption: version.encryption.clone().map(without_key),
            attributes: Attributes { extension: Extension::default(), ..version.attributes.clone() },
            extension: version.attributes.extension.clone(),
            tags_ms: version.replication.tags_ms,
            hold_ms: version.replication.hold_ms,
        }
    }

    /// Describes a change of the tags or the lock. A retention that came from this site's default stays here.
    pub fn of_change(version: &Version) -> Self {
        let retention = version.lock.retention.filter(|_| version.replication.is_retention_changed);
        Self { lock: Lock { retention, ..version.lock }, ..Self::of(version) }
    }

    pub fn is_null(&self) -> bool {
        self.id == VersionId::Null.to_string()
    }

    /// Whether the data is sent as ciphertext.
    pub fn has_customer_key(&self) -> bool {
        self.encryption.as_ref().is_some_and(|envelope| envelope.source == KeySource::Customer)
    }

    /// The version at this position, without its data and encryption.
    pub fn version_at(&self, position: u64) -> Version {
        let id = if self.is_null() { VersionId::Null } else { VersionId::Unique { position, nonce: self.nonce } };
        let (origin, tags_ms, hold_ms) = (Origin::Replica(self.position), self.tags_ms, self.hold_ms);
        Version {
            id,
            position,
            foreign_id: Some(self.id.clone()).filter(|shown| *shown != id.to_string()),
            is_marker: self.is_marker,
            size: self.size,
            etag: self.etag.clone(),
            modified_ms: self.modified_ms,
            lock: self.lock,
            attributes: Attributes { extension: self.extension.clone(), ..self.attributes.clone() },
            replication: State { origin, tags_ms, hold_ms, ..State::default() },
            ..Version::default()
        }
    }

    /// Of two changes of the tags or of the legal hold, the later one wins, and then the greater value.
    fn merged_into(&self, own: &Version, now_ms: u64) -> Version {
        let mut new = own.clone();
        let (state, tags) = (&mut new.replication, &mut new.attributes.extension.tags);
        if (self.tags_ms, &self.extension.tags) > (state.tags_ms, tags) {
            (state.tags_ms, *tags) = (self.tags_ms, self.extension.tags.clone());
        }
        (state.hold_ms, new.lock.legal_hold) =
            (self.hold_ms, self.lock.legal_hold).max((state.hold_ms, own.lock.legal_hold));
        new.lock.retention = merged_retention(own.lock.retention, self.lock.retention, now_ms);
        state.is_matched |= !state.is_shared();
        new
    }

    /// The replica's own position if that keeps the order, and otherwise one between its neighbours.
    fn position_among(&self, neighbours: &[&Version]) -> u64 {
        let (wanted, is_older) = (self.position, |other: &Version| rank(other) < (self.position, self.nonce));
        let below = neighbours.iter().filter(|other| is_older(other)).map(|other| other.position).max();
        let above = neighbours.iter().filter(|other| !is_older(other)).map(|other| other.position).min();
        if below.is_none_or(|below| below < wanted) && above.is_none_or(|above| above > wanted) {
            return wanted;
        }
        let low = below.unwrap_or(0).max(wanted.saturating_sub(WINDOW / 2));
        let high = above.unwrap_or(u64::MAX).min(wanted + WINDOW / 2);
        if high > low + 1 {
            return low.midpoint(high);
        }
        // Versions that were written without a replication rule can have consecutive positions.
        (wanted.max(1)..).find(|at| neighbours.iter().all(|other| other.position != *at)).unwrap_or(wanted)
    }

    /// Of two null versions, the later one wins, and then the one with the greater ETag.
    pub fn decide(&self, found: &Found, now_ms: u64) -> Decision {
        let write = (self.modified_ms, &self.etag);
        match &found.same {
            Some(own) if !self.is_null() || write == (own.modified_ms, &own.etag) => {
                let merged = self.merged_into(own, now_ms);
                return if merged == *own { Decision::Keep } else { Decision::Merge(merged) };
            }
            Some(own) if write < (own.modified_ms, &own.etag) => return Decision::Keep,
            _ => {}
        }
        if found.tombstone.iter().any(|deleted| !self.is_null() || write <= (deleted.modified_ms, &deleted.etag)) {
            return Decision::Keep;
        }
        let stays = |other: &&Version| !(self.is_null() && other.id == VersionId::Null);
        Decision::Insert(
            self.version_at(self.position_among(&found.neighbours.iter().filter(stays).collect::<Vec<_>>())),
        )
    }
}
