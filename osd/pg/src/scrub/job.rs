//! The digests of one chunk, made here: for the primary itself, or for the primary that asked.
//!
//! The data of small objects is requested together, so that the store can read it in disk order.

use std::collections::{BTreeMap, VecDeque};

use types::{Cursor, ErrorKind, GENERATION_NONE, ObjectId, Release, Result, StoreRead, StoreReadResult, limits};
use wire::{ObjectDigest, PgBody, ScrubDepth};

use super::{Digesting, Digests, Progress, ScrubHandler, digest::PART_BYTES};
use crate::{Digester, PeerId, outbox::Pending};

/// A page in the making.
#[derive(Debug)]
pub(super) struct DigestJob {
    pub number: u64,
    /// The requesting primary; `None` for the primary's own job.
    pub to: Option<PeerId>,
    depth: ScrubDepth,
    end: Cursor,
    is_listed: bool,
    /// The unfinished digests take turns, so all metadata is known before any data is read.
    open: VecDeque<Digesting>,
    /// The digests whose reads are in progress, in the order of the reads.
    reading: VecDeque<Digesting>,
    /// Each with its parity digest.
    finished: BTreeMap<ObjectId, (ObjectDigest, Option<Vec<u8>>)>,
    digester: Digester,
}

impl DigestJob {
    fn new(number: u64, to: Option<PeerId>, depth: ScrubDepth, end: Cursor, digester: Digester) -> Self {
        Self {
            number,
            to,
            depth,
            end,
            is_listed: false,
            open: VecDeque::new(),
            reading: VecDeque::new(),
            finished: BTreeMap::new(),
            digester,
        }
    }

    fn take(&mut self, result: Result<StoreReadResult>) -> Result<()> {
        if !self.is_listed {
            let StoreReadResult::List { objects, next } = result? else {
                return Err(types::Error::internal("the store returned an unexpected result"));
            };
            self.is_listed = true;
            let begin = |object| Digesting::new(self.digester, object, self.depth);
            self.open = objects.into_iter().filter(is_content).map(begin).collect();
            self.end = self.end.clone().min(next);
            return Ok(());
        }
        let Some(mut digesting) = self.reading.pop_front() else { return Ok(()) };
        match digesting.take(result, &mut 0) {
            Progress::More => self.open.push_back(digesting),
            Progress::Finished => {
                let (digest, parity) = digesting.finish();
                self.finished.insert(digest.object.clone(), (digest, parity));
            }
            Progress::Gone => {}
        }
        Ok(())
    }

    /// What is read next; `None` when the page is done.
    fn questions(&mut self) -> Option<Vec<StoreRead>> {
        let first = self.open.pop_front()?;
        let room = first.next_data_bytes().map_or(0, |bytes| PART_BYTES - bytes);
        self.reading.push_back(first);
        if room > 0 {
            self.add_data_reads(room);
        }
        Some(self.reading.iter().flat_map(Digesting::questions).collect())
    }

    /// Adds the pending reads of data that fit into `room` bytes.
    fn add_data_reads(&mut self, mut room: u64) {
        for other in std::mem::take(&mut self.open) {
            match other.next_data_bytes().filter(|bytes| *bytes <= room) {
                Some(bytes) => {
                    room -= bytes;
                    self.reading.push_back(other);
                }
                None => self.open.push_back(other),
            }
        }
    }
}

/// Whether members compare the object: neither metadata of the group nor a half-received copy.
pub(super) fn is_content(object: &ObjectId) -> bool {
    !object.is_pg_meta() && object.generation == GENERATION_NONE
}

impl ScrubHandler<'_> {
    /// Begins a page; one that is being made for an earlier chunk is dropped.
    pub(super) fn begin_digests(
        &mut self,
        number: u64,
        to: Option<PeerId>,
        begin: &Cursor,
        end: &Cursor,
        depth: ScrubDepth,
    ) {
        let range = self.view.range();
        let (begin, end) = (begin.clone().max(range.begin()), end.clone().min(range.end()));
        self.scrub.job =
            Some(DigestJob::new(number, to, depth, end.clone(), self.backend.digester(self.view.me.shard)));
        let read = StoreRead::List { begin, end, objects_max: limits::SCAN_PAGE_OBJECTS };
        self.out.read(vec![read], Pending::ScrubDigest(number));
    }

    /// The store has answered.
    pub(crate) fn continue_digests(&mut self, number: u64, results: Vec<Result<StoreReadResult>>) {
        let Some(job) = self.scrub.job.as_mut().filter(|job| job.number == number) else { return };
        for result in results {
            if let Err(error) = job.take(result) {
                tracing::warn!(pg = %self.view.pg, %error, "cannot list the objects of a scrub");
                let (to, is_damaged) = (job.to, error.kind == ErrorKind::Damaged);
                self.scrub.job = None;
                match to {
                    None if is_damaged => self.abandon_scrub(self.view.me),
                    Some(to) if is_damaged && self.view.map.daemons_support(Release::SIXTH) => {
                        let (end, objects, parity_digests) = (Cursor::Start, Vec::new(), Vec::new());
                        self.out.send(self.view, to, PgBody::ScrubDigests { number, end, objects, parity_digests });
                    }
                    // The primary repeats its request.
                    _ => {}
                }
                return;
            }
        }
        if let Some(reads) = job.questions() {
            self.out.read(reads, Pending::ScrubDigest(number));
            return;
        }
        let Some(job) = self.scrub.job.take() else { return };
        let (objects, parity): (Vec<_>, Vec<_>) = job.finished.into_values().unzip();
        let parity_digests = parity.into_iter().flatten().collect();
        match job.to {
            Some(to) => {
                let body = PgBody::ScrubDigests { number, end: job.end, objects, parity_digests };
                self.out.send(self.view, to, body);
            }
            None => self.take_own_digests(number, Digests::new(job.end, objects, parity_digests)),
        }
    }
}

#[cfg(test)]
mod tests {
    use store::{MemoryStore, ObjectStore};
    use types::{ObjectName, PoolId, StoreOp, Transaction};
    use wire::{ObjectInfo, encode_object_info};

    use super::{super::digest::are_small, *};
    use crate::OBJECT_INFO_XATTR;

    /// The digests of objects of these sizes, and the number of objects in each request for data.
    fn digest(sizes: &[usize]) -> (Vec<ObjectDigest>, Vec<usize>) {
        let store = MemoryStore::new();
        let content = |number: u8, size| vec![number + 1; size];
        for (number, size) in (0..).zip(sizes) {
            let object = ObjectId::head(PoolId(1), 0, ObjectName::new([number]));
            let info = encode_object_info(&ObjectInfo {
                version: types::LogVersion::ZERO,
                user_version: 0,
                modified_ms: 0,
                size: *size as u64,
                snapshot_context: wire::SnapshotContext::default(),
                allocation_hint: None,
                watchers: Vec::new(),
                overlap: None,
                cloned_at: None,
            });
            let write = StoreOp::Write { object: object.clone(), offset: 0, data: content(number, *size).into() };
            let set = StoreOp::SetXattrs { object, xattrs: [(OBJECT_INFO_XATTR.to_vec(), info)].into() };
            store.apply(&Transaction::of(vec![write, set])).unwrap();
        }
        let mut job = DigestJob::new(1, None, ScrubDepth::Data, Cursor::End, Digester(None));
        job.take(store.read(&StoreRead::List { begin: Cursor::Start, end: Cursor::End, objects_max: 100 })).unwrap();
        let mut requests = Vec::new();
        while let Some(reads) = job.questions() {
            requests.extend(matches!(reads[0], StoreRead::Stored { .. }).then_some(reads.len()));
            reads.iter().for_each(|read| job.take(store.read(read)).unwrap());
        }
        let digests: Vec<_> = job.finished.into_values().map(|(digest, _)| digest).collect();
        let expected = (0..).zip(sizes).map(|(number, size)| (crc32fast::hash(&content(number, *size)), &None));
        assert!(digests.iter().map(|digest| (digest.data_crc, &digest.damage)).eq(expected));
        (digests, requests)
    }

    #[test]
    fn small_objects_are_requested_together_and_large_ones_part_by_part() {
        assert_eq!(digest(&[5000; 40]).1, [40]);
        assert_eq!(digest(&[100_000; 50]).1, [41, 9]);
        assert_eq!(digest(&[0, 1, 0, 2]).1, [2]);
        assert_eq!(digest(&[4 << 20, 5 << 20, 4 << 20]).1, [1; 4]);
    }

    #[test]
    fn a_chunk_grows_only_while_it_has_little_data_and_no_omap() {
        let (mut digests, _) = digest(&[1 << 20, 1 << 20, 1]);
        assert!(are_small(&digests[..2], 1) && !are_small(&digests, 1));
        digests[2].omap_crc ^= 1;
        assert!(!are_small(&digests[2..], 1));
    }
}
