//! `index`: the leaves and the root of an ordered index (docs/internals/index.md).
//!
//! Each method takes one request enum and returns a [`Reply`]. Requests, replies and stored records are a format byte
//! followed by postcard, so the order of fields and variants is part of the format.

mod attachments;
mod byte_strings;
mod extended;
mod format;
mod guesses;
mod invariants;
mod leaf;
mod messages;
mod root;
mod split;

pub use attachments::{ATTACHMENT_BYTES_MAX, AttachedRead, AttachedWrite, Attachment};
use bytes::Bytes;
pub use extended::{
    Counters, Expectation, ExtendedRead, ExtendedWrite, Extras, Filter, GROUP_MAX, Update, common_prefix,
};
pub use format::{
    BATCH_BYTES_MAX, BATCH_ITEMS_MAX, FORMAT, Grouping, Header, KEY_BYTES_MAX, Leaf, LeafId, Root, Route, Settings,
    Spare, Split, State, Usage, VALUE_BYTES_MAX, check_key, decode, decode_header, encode,
};
pub use guesses::GuessedWrite;
pub use messages::{Advice, Batch, Condition, Inventory, LeafRead, LeafWrite, Reply, RootRead, RootWrite, Transfer};
use types::Result;

use crate::{Call, Method, ObjectClass, unknown_method};

/// The name of the class.
pub const CLASS: &str = "index";
/// The id of the leaf that a new index starts with.
pub const FIRST_LEAF: LeafId = 1;

/// The class.
#[derive(Debug)]
pub struct Index;

impl ObjectClass for Index {
    fn name(&self) -> &'static str {
        CLASS
    }

    fn methods(&self) -> &'static [Method] {
        const {
            &[
                Method::read("leaf_read"),
                Method::write("leaf_write"),
                Method::read("root_read"),
                Method::write("root_write"),
                Method::read("extended_read"),
                Method::write("extended_write"),
                Method::read("attached_read"),
                Method::write("attached_write"),
                Method::write("guessed_write"),
            ]
        }
    }

    fn call(&self, method: &str, call: &mut Call<'_, '_>, input: &[u8]) -> Result<Bytes> {
        let old = call.omap_header();
        let reply = match method {
            "leaf_read" => leaf::read(call, decode(input)?)?,
            "leaf_write" => leaf::write(call, decode(input)?)?,
            "root_read" => root::read(call, decode(input)?)?,
            "root_write" => root::write(call, decode(input)?)?,
            "extended_read" => return extended::read(call, decode(input)?),
            "extended_write" => extended::write(call, decode(input)?)?,
            "attached_read" => return attachments::read(call, decode(input)?).map(|output| encode(&output)),
            "attached_write" => attachments::write(call, decode(input)?)?,
            "guessed_write" => guesses::write(call, decode(input)?)?,
            _ => return Err(unknown_method(self, method)),
        };
        let new = call.omap_header();
        if old != new
            && let (Ok(old), Ok(new)) = (decode_header(&old), decode_header(&new))
        {
            invariants::assert_step(&old, &new);
        }
        Ok(encode(&reply))
    }
}
