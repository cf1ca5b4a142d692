//! The built-in classes. One file each; the line in `all` makes it known.

mod by_time;
pub mod cmpomap;
pub mod hello;
pub mod index;
pub mod lock;
pub mod log;
pub mod numeric;
pub mod queue;
pub mod rbd;
pub mod refcount;
pub mod s3_index;
pub mod timeindex;
pub mod version;

use types::{OmapPage, Result, limits};

use crate::{Call, ObjectClass};

/// All of them.
pub(crate) fn all() -> Vec<Box<dyn ObjectClass>> {
    vec![
        Box::new(cmpomap::CompareOmap),
        Box::new(hello::Hello),
        Box::new(index::Index),
        Box::new(lock::Lock),
        Box::new(log::Log),
        Box::new(numeric::Numeric),
        Box::new(queue::Queue),
        Box::new(rbd::Rbd),
        Box::new(refcount::Refcount),
        Box::new(s3_index::S3Index),
        Box::new(timeindex::TimeIndex),
        Box::new(version::Version),
    ]
}

/// Bytes of entries that one page answers, at least one entry: with the signs of JSON around them they fit an answer.
const PAGE_BYTES_MAX: usize = limits::OMAP_BATCH_BYTES_MAX;

/// A page of omap entries within the bounds of an answer. Zero `entries_max` is as many as a page may have.
fn omap_page(call: &Call<'_, '_>, after: &[u8], prefix: &str, entries_max: u32) -> Result<OmapPage> {
    let most = usize::try_from(entries_max).unwrap_or(usize::MAX);
    let most = if most == 0 { limits::PAGE_KEYS_MAX } else { most.min(limits::PAGE_KEYS_MAX) };
    let mut page = call.omap_page(after, prefix.as_bytes(), most)?;
    let mut bytes = 0;
    let fitting = page.entries.iter().enumerate().take(most).take_while(|(index, (key, value))| {
        bytes += key.len() + value.len();
        *index == 0 || bytes <= PAGE_BYTES_MAX
    });
    let fitting = fitting.count();
    page.more |= fitting < page.entries.len();
    page.entries.truncate(fitting);
    Ok(page)
}

#[cfg(test)]
mod tests;
