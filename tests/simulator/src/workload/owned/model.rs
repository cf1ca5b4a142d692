//! The reference: what an object is, and what the steps of an operation answer and make of it. Written down a second time,
//! as plainly as possible, from `docs/reference/operations.md` and not from the machine's code.

use std::{collections::BTreeMap, ops::Range};

use bytes::Bytes;
use types::{ErrorKind, Extent, OmapPage, SnapshotId};
use wire::{Comparison, OpFailure, OpSuccess, StepSet, SubOp, SubOpResult};

/// An object's content.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Content {
    pub bytes: Vec<u8>,
    pub xattrs: BTreeMap<Vec<u8>, Bytes>,
    pub omap: BTreeMap<Vec<u8>, Bytes>,
    pub header: Bytes,
    pub modified_ms: u64,
}

/// What one step must answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Answer {
    Exactly(SubOpResult),
    /// Of a method that writes: also a repeat gets it.
    Output(Bytes),
    /// Where a store keeps data is its own affair; what it leaves out must be zeroes.
    Sparse {
        offset: u64,
        bytes: Vec<u8>,
    },
    Extents {
        offset: u64,
        bytes: Vec<u8>,
    },
    /// The step failed, and was allowed to.
    Failed(ErrorKind),
}

/// What an operation must answer.
pub(super) type Expected = Result<Vec<Answer>, (ErrorKind, Option<u32>)>;

/// What is known besides the object.
#[derive(Clone, Copy)]
pub(super) struct Moment<'a> {
    pub modified_ms: u64,
    /// The object's version as users see it; `None` when the answer that says it has not come.
    pub user_version: Option<u64>,
    /// What the object was at a snapshot.
    pub at: &'a dyn Fn(SnapshotId) -> Option<Content>,
    /// What another object, of which this one becomes a copy, is or was at a snapshot.
    pub source: &'a dyn Fn(SnapshotId) -> Option<Content>,
    /// Steps that may fail without failing the operation.
    pub may_fail: StepSet,
}

/// Carries out the steps. What fails changes nothing.
pub(super) fn carry_out(before: Option<&Content>, ops: &[SubOp], moment: &Moment<'_>) -> (Expected, Option<Content>) {
    let mut course = Course {
        moment,
        modified_ms: before.map_or(moment.modified_ms, |content| content.modified_ms),
        now: before.cloned(),
        bytes_changed: false,
        omap_changed: false,
    };
    let may_fail = |index: &usize| moment.may_fail.contains(*index);
    let is_behind = |first: usize| ops[first + 1..].iter().any(|step| matches!(step, SubOp::Call { .. }));
    if (0..ops.len()).find(may_fail).is_some_and(is_behind) {
        return (Err((ErrorKind::Invalid, None)), before.cloned());
    }
    let mut answers = Vec::with_capacity(ops.len());
    for (index, step) in ops.iter().enumerate() {
        match course.step(step) {
            Ok(answer) => answers.push(answer),
            Err(kind) if may_fail(&index) => answers.push(Answer::Failed(kind)),
            Err(kind) => return (Err((kind, u32::try_from(index).ok())), before.cloned()),
        }
    }
    let mut after = course.now;
    if ops.iter().any(SubOp::is_write)
        && let Some(content) = &mut after
    {
        content.modified_ms = moment.modified_ms;
    }
    (Ok(answers), after)
}

struct Course<'a> {
    moment: &'a Moment<'a>,
    modified_ms: u64,
    now: Option<Content>,
    bytes_changed: bool,
    omap_changed: bool,
}

impl Course<'_> {
    fn existing(&self) -> Result<&Content, ErrorKind> {
        self.now.as_ref().ok_or(ErrorKind::NotFound)
    }

    /// The object for a step that removes something of it.
    fn changeable(&mut self) -> Result<&mut Content, ErrorKind> {
        self.now.as_mut().ok_or(ErrorKind::NotFound)
    }

    /// Bytes are answered as they were before the operation, or not at all.
    fn bytes(&self) -> Result<&[u8], ErrorKind> {
        let content = self.existing()?;
        if self.bytes_changed { Err(ErrorKind::Invalid) } else { Ok(&content.bytes) }
    }

    fn omap(&self) -> Result<&BTreeMap<Vec<u8>, Bytes>, ErrorKind> {
        let content = self.existing()?;
        if self.omap_changed { Err(ErrorKind::Invalid) } else { Ok(&content.omap) }
    }

    fn step(&mut self, step: &SubOp) -> Result<Answer, ErrorKind> {
        if let SubOp::Call { method, input, .. } = step {
            return Ok(Answer::Output(self.call(method, input)));
        }
        if step.is_write() {
            self.write(step)?;
            return Ok(Answer::Exactly(SubOpResult::Done));
        }
        self.look(step)
    }

    /// The class `numeric`, on the one key that operations give it.
    fn call(&mut self, method: &str, input: &[u8]) -> Bytes {
        let input = String::from_utf8_lossy(input);
        let mut words = input.split('"').skip(3).step_by(4);
        let (key, value) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        let value: i128 = value.parse().expect("operands are numbers");
        self.omap_changed = true;
        let omap = &mut self.now.get_or_insert_default().omap;
        let stored = omap
            .get(key.as_bytes())
            .map_or(0, |stored| String::from_utf8_lossy(stored).parse().expect("only the class writes this key"));
        let result = if method == "add" { stored + value } else { stored * value };
        let text = Bytes::from(result.to_string());
        omap.insert(key.as_bytes().to_vec(), text.clone());
        text
    }

    fn write(&mut self, step: &SubOp) -> Result<(), ErrorKind> {
        match step {
            SubOp::Create { exclusive: true } if self.now.is_some() => return Err(ErrorKind::Exists),
            SubOp::Create { .. } | SubOp::SetAllocationHint(_) => drop(self.now.get_or_insert_default()),
            SubOp::Write { offset, data } => self.put(place(*offset), data),
            SubOp::Append(data) => {
                let end = self.now.as_ref().map_or(0, |content| content.bytes.len());
                self.put(end, data);
            }
            SubOp::WriteSame { extent, data } => {
                let length = place(extent.length);
                if data.is_empty() || !length.is_multiple_of(data.len()) {
                    return Err(ErrorKind::Invalid);
                }
                self.put(place(extent.offset), &data.repeat(length / data.len()));
            }
            SubOp::WriteFull(data) => {
                self.now.get_or_insert_default().bytes.clear();
                self.put(0, data);
            }
            SubOp::Zero(extent) => {
                let bytes = &mut self.now.get_or_insert_default().bytes;
                let range = clipped(*extent, bytes.len());
                self.bytes_changed |= !range.is_empty();
                bytes[range].fill(0);
            }
            SubOp::Truncate(size) => {
                self.bytes_changed = true;
                self.now.get_or_insert_default().bytes.resize(place(*size), 0);
            }
            SubOp::Remove => {
                self.changeable()?;
                self.now = None;
                (self.bytes_changed, self.omap_changed) = (true, true);
            }
            SubOp::Rollback(snapshot) => {
                self.now = (self.moment.at)(*snapshot);
                (self.bytes_changed, self.omap_changed) = (true, true);
            }
            SubOp::CopyFrom { snapshot, .. } => {
                self.now = Some((self.moment.source)(*snapshot).ok_or(ErrorKind::NotFound)?);
                (self.bytes_changed, self.omap_changed) = (true, true);
            }
            SubOp::SetXattr { name, value } => {
                self.now.get_or_insert_default().xattrs.insert(name.clone(), value.clone());
            }
            SubOp::RemoveXattr(name) => drop(self.changeable()?.xattrs.remove(name)),
            SubOp::ClearXattrs => self.changeable()?.xattrs.clear(),
            _ => return self.write_omap(step),
        }
        Ok(())
    }

    fn write_omap(&mut self, step: &SubOp) -> Result<(), ErrorKind> {
        match step {
            SubOp::OmapSet(entries) => self.now.get_or_insert_default().omap.extend(entries.clone()),
            SubOp::OmapSetHeader(header) => self.now.get_or_insert_default().header = header.clone(),
            SubOp::OmapRemoveKeys(keys) => self.changeable()?.omap.retain(|key, _| !keys.contains(key)),
            SubOp::OmapRemoveRange(begin, end) => {
                self.changeable()?.omap.retain(|key, _| key < begin || key >= end);
            }
            SubOp::OmapClear => {
                let content = self.changeable()?;
                content.omap.clear();
                content.header = Bytes::new();
            }
            other => unreachable!("no operation of this workload has the step {other:?}"),
        }
        self.omap_changed = true;
        Ok(())
    }

    fn put(&mut self, from: usize, data: &[u8]) {
        self.bytes_changed = true;
        let bytes = &mut self.now.get_or_insert_default().bytes;
        bytes.resize(bytes.len().max(from + data.len()), 0);
        bytes[from..from + data.len()].copy_from_slice(data);
    }

    fn look(&self, step: &SubOp) -> Result<Answer, ErrorKind> {
        let data = |data: &[u8]| Answer::Exactly(SubOpResult::Data(Bytes::copy_from_slice(data)));
        let part = |extent: &Extent| self.bytes().map(|bytes| &bytes[clipped(*extent, bytes.len())]);
        Ok(match step {
            SubOp::Read(extent) => data(part(extent)?),
            SubOp::SparseRead(extent) => Answer::Sparse { offset: extent.offset, bytes: part(extent)?.to_vec() },
            SubOp::MapExtents(extent) => Answer::Extents { offset: extent.offset, bytes: part(extent)?.to_vec() },
            SubOp::Checksum { seed, extent, .. } => {
                let bytes = self.bytes()?;
                if place(extent.end()) > bytes.len() {
                    return Err(ErrorKind::Invalid);
                }
                let range = place(extent.offset)..if extent.length == 0 { bytes.len() } else { place(extent.end()) };
                if range.is_empty() { data(&[]) } else { data(&crc32c(*seed, &bytes[range]).to_le_bytes()) }
            }
            SubOp::Stat => {
                let size = self.existing()?.bytes.len() as u64;
                Answer::Exactly(SubOpResult::Stat { size, modified_ms: self.modified_ms })
            }
            SubOp::GetXattr(name) => data(self.existing()?.xattrs.get(name).ok_or(ErrorKind::NotFound)?),
            SubOp::GetXattrs => Answer::Exactly(SubOpResult::Xattrs(self.existing()?.xattrs.clone())),
            SubOp::OmapGetHeader => data(&self.existing()?.header),
            SubOp::OmapGet { after, prefix, keys_max } => {
                let wanted = |key: &Vec<u8>| key > after && key.starts_with(prefix);
                page(self.omap()?, wanted, *keys_max, Shown::Values)
            }
            SubOp::OmapGetNames { after, prefix, keys_max } => {
                let wanted = |key: &Vec<u8>| key > after && key.starts_with(prefix);
                page(self.omap()?, wanted, *keys_max, Shown::Names)
            }
            SubOp::OmapGetRange { begin, end, keys_max } => {
                let wanted = |key: &Vec<u8>| key >= begin && (end.is_empty() || key < end);
                page(self.omap()?, wanted, *keys_max, Shown::Values)
            }
            SubOp::OmapGetKeys(keys) => page(self.omap()?, |key| keys.contains(key), u32::MAX, Shown::Values),
            _ => return self.guard(step).map(|()| Answer::Exactly(SubOpResult::Done)),
        })
    }

    fn guard(&self, step: &SubOp) -> Result<(), ErrorKind> {
        let holds = match step {
            SubOp::AssertExists => self.existing().map(|_| true)?,
            SubOp::AssertVersion(version) => {
                // The version stands with the object: one that is made in this operation has none yet.
                let known = self.moment.user_version.expect("a version is asserted when it is known");
                if self.now.is_some() { known == *version } else { *version == 0 }
            }
            SubOp::CompareExtent { offset, data } => {
                let bytes = self.bytes()?;
                let extent = Extent { offset: *offset, length: data.len() as u64 };
                bytes[clipped(extent, bytes.len())] == data[..]
            }
            SubOp::CompareXattr { name, comparison, value } => {
                let stored = self.existing()?.xattrs.get(name).cloned().unwrap_or_default();
                compare(&stored, *comparison, value)
            }
            SubOp::CompareXattrNumber { name, comparison, value } => {
                let stored = self.existing()?.xattrs.get(name).cloned().unwrap_or_default();
                let stored = if stored.is_empty() { "0".to_owned() } else { String::from_utf8_lossy(&stored).into() };
                compare(&stored.parse::<u64>().map_err(|_| ErrorKind::Invalid)?, *comparison, value)
            }
            SubOp::CompareOmap { key, comparison, value } => {
                compare(&self.omap()?.get(key).cloned().unwrap_or_default(), *comparison, value)
            }
            other => unreachable!("no operation of this workload has the step {other:?}"),
        };
        if holds { Ok(()) } else { Err(ErrorKind::Exists) }
    }
}

fn place(bytes: u64) -> usize {
    usize::try_from(bytes).expect("objects of this workload are small")
}

/// The part of the range that lies in so many bytes.
fn clipped(extent: Extent, length: usize) -> Range<usize> {
    place(extent.offset).min(length)..place(extent.end()).min(length)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Shown {
    Values,
    Names,
}

fn page(omap: &BTreeMap<Vec<u8>, Bytes>, wanted: impl Fn(&Vec<u8>) -> bool, keys_max: u32, shown: Shown) -> Answer {
    let keys_max = usize::try_from(keys_max).expect("32 bits fit");
    let value_of = |value: &Bytes| if shown == Shown::Names { Bytes::new() } else { value.clone() };
    let all = omap.iter().filter(|(key, _)| wanted(key)).map(|(key, value)| (key.clone(), value_of(value)));
    let mut entries: Vec<_> = all.collect();
    let more = entries.len() > keys_max;
    entries.truncate(keys_max);
    Answer::Exactly(SubOpResult::Omap(OmapPage { entries, more }))
}

fn compare<T: Ord>(stored: &T, comparison: Comparison, given: &T) -> bool {
    match comparison {
        Comparison::Equal => stored == given,
        Comparison::NotEqual => stored != given,
        Comparison::Greater => stored > given,
        Comparison::GreaterOrEqual => stored >= given,
        Comparison::Less => stored < given,
        Comparison::LessOrEqual => stored <= given,
    }
}

/// Bit by bit, reflected, without a final inversion.
fn crc32c(seed: u64, bytes: &[u8]) -> u32 {
    const POLYNOMIAL: u32 = 0x82f6_3b78;
    let mut remainder = u32::try_from(seed).expect("seeds of this workload have 32 bits");
    for byte in bytes {
        remainder ^= u32::from(*byte);
        for _ in 0..8 {
            remainder = (remainder >> 1) ^ if remainder & 1 == 1 { POLYNOMIAL } else { 0 };
        }
    }
    remainder
}

impl Answer {
    fn fits(&self, result: &SubOpResult) -> bool {
        match (self, result) {
            (Self::Exactly(expected), _) => expected == result,
            (Self::Output(output), SubOpResult::Data(data)) => output == data,
            (Self::Failed(kind), SubOpResult::Failed(error)) => *kind == error.kind,
            (Self::Sparse { offset, bytes }, SubOpResult::Sparse { extents, data }) => {
                let (mut laid_out, mut rest) = (vec![0; bytes.len()], &data[..]);
                for extent in extents {
                    let from = place(extent.offset.saturating_sub(*offset)).min(bytes.len());
                    let length = place(extent.length).min(bytes.len() - from).min(rest.len());
                    laid_out[from..from + length].copy_from_slice(&rest[..length]);
                    rest = &rest[length..];
                }
                rest.is_empty() && laid_out == *bytes
            }
            (Self::Extents { offset, bytes }, SubOpResult::Extents(extents)) => {
                let is_named = |at: u64| extents.iter().any(|extent| (extent.offset..extent.end()).contains(&at));
                (*offset..).zip(bytes).all(|(at, byte)| *byte == 0 || is_named(at))
            }
            _ => false,
        }
    }
}

/// Whether an outcome is the expected one. Of a write that is answered again, only what methods answered is remembered, and which
/// steps failed.
pub(super) fn is_right(expected: &Expected, ops: &[SubOp], outcome: &Result<OpSuccess, OpFailure>) -> bool {
    match (expected, outcome) {
        (Err((kind, step)), Err(failure)) => *kind == failure.error.kind && *step == failure.step,
        (Ok(answers), Ok(success)) => {
            let is_write = ops.iter().any(SubOp::is_write);
            let is_remembered = |answer: &Answer, result: &SubOpResult| match answer {
                Answer::Output(_) | Answer::Failed(_) => answer.fits(result),
                _ => *result == SubOpResult::Done,
            };
            let pairs = || answers.iter().zip(&success.results);
            answers.len() == success.results.len()
                && (pairs().all(|(answer, result)| answer.fits(result))
                    || is_write && pairs().all(|(answer, result)| is_remembered(answer, result)))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The catalogue of CRCs gives e3069283 for CRC-32C, which inverts at both ends.
    #[test]
    fn the_reference_computes_published_sums() {
        assert_eq!(!crc32c(0xffff_ffff, b"123456789"), 0xe306_9283);
    }

    #[test]
    fn what_a_sparse_answer_leaves_out_must_be_zeroes() {
        let answer = Answer::Sparse { offset: 2, bytes: vec![0, 0, 7, 8, 0] };
        let sparse = |offset, data: &'static [u8]| SubOpResult::Sparse {
            extents: vec![Extent { offset, length: data.len() as u64 }],
            data: Bytes::from_static(data),
        };
        assert!(answer.fits(&sparse(4, &[7, 8])) && answer.fits(&sparse(2, &[0, 0, 7, 8, 0])));
        assert!(!answer.fits(&sparse(3, &[7, 8])) && !answer.fits(&sparse(4, &[7])));
    }
}
