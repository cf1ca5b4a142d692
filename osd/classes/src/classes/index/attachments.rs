//! Attachments: bytes that belong to an entry, in a range of the leaf's omap that scans and searches do not read. They
//! need OSDs of release 4.
//!
//! Invariants
//! 1. An attachment exists only while its entry does. Replacing the entry's value keeps the attachment.
//! 2. Attachments count toward the bytes of their leaf, and move with their entries.
//! 3. A leaf that has ever had an attachment has a header of format 2. An older OSD refuses such a leaf, and so cannot
//!    split it without its attachments.

use std::collections::VecDeque;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use types::{Error, Result};

use super::{
    extended::{self, Update},
    format::{ATTACHMENT, ENTRY, FORMAT_WITH_ATTACHMENTS, Usage, check_key, check_size, prefixed},
    leaf::{self, Kind, page_from},
    messages::Reply,
};
use crate::Call;

/// Bytes in an attachment.
pub const ATTACHMENT_BYTES_MAX: usize = 32 << 10;
/// Attachments that are read at once: 1 MiB if each has 4 KiB.
pub(super) const PAGE_ATTACHMENTS: usize = 256;

/// The bytes that belong to an entry. Empty stands for no attachment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Attachment(pub Bytes);

impl Serialize for Attachment {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Attachment {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&[u8]>::deserialize(deserializer).map(|bytes| Self(Bytes::copy_from_slice(bytes)))
    }
}

/// The input of `attached_read`, whose output is a [`Reply`] and an [`Attachment`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AttachedRead {
    /// Returns `Reply::Entries` with the first entry that has this prefix, which lies within one group.
    First(Vec<u8>),
}

/// The input of `attached_write`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AttachedWrite {
    /// Applies an update, and replaces the attachment of one key that the update sets. Fails with `too_large` if the
    /// attachment would grow a group that has twice the limits of a leaf.
    Update(Update, Vec<u8>, Attachment),
}

pub(super) fn read(call: &Call<'_, '_>, AttachedRead::First(prefix): AttachedRead) -> Result<(Reply, Attachment)> {
    check_key(&prefix)?;
    let leaf = leaf::load(call)?;
    if leaf.settings.grouping.start(&[&prefix[..], &[0xff]].concat()).len() > prefix.len() {
        return Err(Error::invalid("invalid prefix: expected one that lies within a group"));
    }
    if let Some(reply) = leaf::redirect(&leaf, &prefix)? {
        return Ok((reply, Attachment::default()));
    }
    let prefix = prefixed(ENTRY, &prefix);
    // A whole key takes one lookup, and no scan.
    let first = match call.omap_value(&prefix)? {
        Some(value) => Some((prefix, value)),
        None => call.omap_page(&prefix, &prefix, 1)?.entries.pop(),
    };
    let attachment = first.as_ref().map(|(record, _)| load(call, &record[1..])).transpose()?.flatten();
    let entries = first.into_iter().map(|(record, value)| (record[1..].to_vec(), value.into())).collect();
    Ok((Reply::Entries { entries, more: false, high: None }, Attachment(attachment.unwrap_or_default())))
}

pub(super) fn write(call: &mut Call<'_, '_>, request: AttachedWrite) -> Result<Reply> {
    let AttachedWrite::Update(update, key, Attachment(bytes)) = request;
    check_size("attachment bytes", bytes.len(), ATTACHMENT_BYTES_MAX)?;
    if update.batch.changes.iter().rfind(|(changed, _)| *changed == key).is_none_or(|(_, value)| value.is_none()) {
        return Err(Error::invalid("invalid attachment: expected the key of an entry that the update sets"));
    }
    call.require_existing()?;
    let (extras, attachment) = (extended::extras(call)?, Some(&bytes).filter(|bytes| !bytes.is_empty()));
    extended::apply(call, extras, &update, Kind::Attaching(&key, attachment))
}

/// Whether the leaf has ever had an attachment.
pub(super) fn are_used(call: &Call<'_, '_>) -> bool {
    call.omap_header().first() == Some(&FORMAT_WITH_ATTACHMENTS)
}

/// Gives the leaf's header the format that permits attachments.
pub(super) fn permit(call: &mut Call<'_, '_>) -> Result<()> {
    match call.omap_header().split_first() {
        Some((&FORMAT_WITH_ATTACHMENTS, _)) | None => Ok(()),
        Some((_, header)) => call.set_omap_header(prefixed(FORMAT_WITH_ATTACHMENTS, header)),
    }
}

pub(super) fn load(call: &Call<'_, '_>, key: &[u8]) -> Result<Option<Bytes>> {
    if are_used(call) { call.omap_value(&prefixed(ATTACHMENT, key)) } else { Ok(None) }
}

/// What an attachment adds to the size of its leaf.
pub(super) fn usage(key: &[u8], attachment: Option<&[u8]>) -> Usage {
    Usage { keys: 0, ..Usage::of(key, attachment) }
}

/// Gives the sizes of entries with their attachments, for keys in ascending order.
#[derive(Default)]
pub(super) struct Sizes {
    /// The attachments that have been read and not asked for.
    ahead: VecDeque<(Vec<u8>, Usage)>,
    is_at_end: bool,
}

impl Sizes {
    pub fn of(&mut self, call: &Call<'_, '_>, key: &[u8], value: &[u8]) -> Result<Usage> {
        if self.ahead.is_empty() && !self.is_at_end && are_used(call) {
            let page = page_from(call, &prefixed(ATTACHMENT, key), &[ATTACHMENT], PAGE_ATTACHMENTS)?;
            let size = |(record, bytes): &(Vec<u8>, Bytes)| (record[1..].to_vec(), usage(&record[1..], Some(bytes)));
            (self.ahead, self.is_at_end) = (page.entries.iter().map(size).collect(), !page.more);
        }
        let mut size = Usage::of(key, Some(value));
        while let Some((_, attachment)) = self.ahead.pop_front_if(|(own, _)| own.as_slice() <= key) {
            size = size.plus(attachment);
        }
        Ok(size)
    }
}
