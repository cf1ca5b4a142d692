//! One sub-operation: how it is built from C arguments, and where its result goes.

use std::{ffi::c_int, sync::Arc};

use client::{AllocationHint, ChecksumKind, Comparison, Error, ErrorCode, SubOp, SubOpResult};
use libc::{time_t, timespec};
use types::{Extent, error_text::mismatch_offset, limits};

use super::entries::Entries;
use crate::{
    errno::{Errno, Result, fit},
    pointers::{Array, Buffer, Handle, Input, Out, Text},
};

/// `rados_checksum_type_t`.
pub(crate) type ChecksumType = c_int;

/// A failed extent comparison returns `-(MAX_ERRNO + index of the first byte that differs)`.
const MAX_ERRNO: c_int = 4095;

/// Where a sub-operation's result goes.
#[derive(Clone)]
pub(super) enum Sink {
    None,
    /// The caller's buffer.
    Buffer {
        buffer: Buffer,
        capacity: usize,
        used: Out<usize>,
    },
    /// A new buffer, which the caller frees.
    Allocated {
        buffer: Out<Buffer>,
        used: Out<usize>,
    },
    /// The caller's buffer, as a 32-bit count followed by checksums of `width` bytes.
    Checksums {
        buffer: Buffer,
        capacity: usize,
        width: usize,
    },
    Stat {
        size: Out<u64>,
        seconds: Out<time_t>,
        precise: Out<timespec>,
    },
    /// An iterator that the caller already has.
    Entries {
        entries: Arc<Entries>,
        more: Out<u8>,
    },
    /// An iterator that the caller gets only on success.
    NewEntries(Out<Handle<Entries>>),
}

impl Sink {
    pub fn buffer(buffer: Buffer, capacity: usize, used: Out<usize>) -> Result<Self> {
        Ok(Self::Buffer { buffer: buffer.required_for(capacity)?, capacity, used })
    }

    /// Gives the caller an empty iterator now.
    pub fn entries(iterator: Out<Handle<Entries>>, more: Out<u8>) -> Result<Self> {
        let entries = Arc::<Entries>::default();
        iterator.required()?.set(Handle::new(Arc::clone(&entries)));
        Ok(Self::Entries { entries, more })
    }

    /// Writes a result to the caller's memory. Returns the number of bytes that were put into a buffer.
    fn deliver(&self, result: SubOpResult) -> Result<usize> {
        match (self, result) {
            (Self::None, _) => {}
            (Self::Buffer { buffer, capacity, used }, SubOpResult::Data(data)) => {
                buffer.fill(*capacity, &data)?;
                used.set(data.len());
                return Ok(data.len());
            }
            (Self::Allocated { buffer, used }, SubOpResult::Data(data)) => buffer.set_allocated(*used, &data)?,
            (Self::Checksums { buffer, .. }, _) if buffer.is_null() => {}
            (Self::Checksums { buffer, capacity, width }, SubOpResult::Data(sums)) => {
                let count: u32 = fit(sums.len() / width)?;
                buffer.fill(*capacity, &[&count.to_le_bytes(), &sums[..]].concat())?;
            }
            (Self::Stat { size: size_out, seconds, precise }, SubOpResult::Stat { size, modified_ms }) => {
                let time = timespec { tv_sec: fit(modified_ms / 1000)?, tv_nsec: fit(modified_ms % 1000 * 1_000_000)? };
                size_out.set(size);
                seconds.set(time.tv_sec);
                precise.set(time);
            }
            (Self::Entries { entries, .. }, SubOpResult::Xattrs(xattrs)) => entries.fill(xattrs)?,
            (Self::Entries { entries, more }, SubOpResult::Omap(page)) => {
                more.set(page.more.into());
                entries.fill(page.entries)?;
            }
            (Self::NewEntries(iterator), SubOpResult::Xattrs(xattrs)) => {
                let entries = Entries::default();
                entries.fill(xattrs)?;
                iterator.required()?.set(Handle::new(entries));
            }
            _ => return Err(Errno::IO),
        }
        Ok(0)
    }

    fn clear(&self) {
        match self {
            Self::Buffer { used, .. } => used.set(0),
            Self::Allocated { buffer, used } => {
                buffer.set(Buffer::NULL);
                used.set(0);
            }
            _ => {}
        }
    }
}

#[derive(Clone)]
pub(super) struct Step {
    pub op: SubOp,
    pub sink: Sink,
    /// Receives 0 or the negative errno of this sub-operation.
    pub status: Out<c_int>,
    pub may_fail: bool,
}

impl From<SubOp> for Step {
    fn from(op: SubOp) -> Self {
        Self { op, sink: Sink::None, status: Out::NULL, may_fail: false }
    }
}

impl Step {
    pub fn into_sink(self, sink: Sink) -> Self {
        Self { sink, ..self }
    }

    pub fn reporting(self, status: Out<c_int>) -> Self {
        Self { status, ..self }
    }

    /// Delivers the result of a sub-operation that ran. Returns the number of bytes that were put into a buffer.
    pub fn finish(&self, result: SubOpResult) -> Result<usize> {
        let delivered = match result {
            SubOpResult::Failed(error) => Err(self.errno(&error)),
            // A lookup by keys cannot tell the caller that its reply was cut short.
            SubOpResult::Omap(page) if page.more && matches!(self.op, SubOp::OmapGetKeys(_)) => Err(Errno::TOO_BIG),
            result => self.sink.deliver(result),
        };
        self.status.set(0);
        delivered.inspect_err(|errno| self.fail(*errno))
    }

    pub fn fail(&self, errno: Errno) {
        self.sink.clear();
        self.status.set(-errno.0);
    }

    pub fn errno(&self, error: &Error) -> Errno {
        let (SubOp::CompareExtent { offset, .. }, Some(ErrorCode::ExtentMismatch)) = (&self.op, error.code()) else {
            return error.into();
        };
        let index = mismatch_offset(error).and_then(|position| c_int::try_from(position.checked_sub(*offset)?).ok());
        index.and_then(|index| index.checked_add(MAX_ERRNO)).map_or(Errno::IO, Errno)
    }

    /// The bytes that the sub-operation sends or asks for.
    pub fn payload_bytes(&self) -> usize {
        match (&self.op, &self.sink) {
            (SubOp::Read(_), Sink::Buffer { capacity, .. }) => (*capacity).min(limits::OPERATION_PAYLOAD_BYTES_MAX),
            (SubOp::Write { data, .. } | SubOp::WriteFull(data) | SubOp::Append(data), _) => data.len(),
            (SubOp::CompareExtent { data, .. } | SubOp::Call { input: data, .. }, _) => data.len(),
            (SubOp::OmapSet(entries), _) => entries.iter().map(|(key, value)| key.len() + value.len()).sum(),
            _ => 0,
        }
    }

    pub fn read(buffer: Buffer, length: usize, offset: u64, used: Out<usize>) -> Result<Self> {
        c_int::try_from(length).map_err(|_| Errno(libc::EDOM))?;
        let read = SubOp::Read(Extent { offset, length: length as u64 });
        Ok(Self::from(read).into_sink(Sink::buffer(buffer, length, used)?))
    }

    pub fn write(data: Input, length: usize, offset: u64) -> Result<Self> {
        Ok(SubOp::Write { offset, data: data.payload(length)? }.into())
    }

    pub fn write_full(data: Input, length: usize) -> Result<Self> {
        Ok(SubOp::WriteFull(data.payload(length)?).into())
    }

    pub fn append(data: Input, length: usize) -> Result<Self> {
        Ok(SubOp::Append(data.payload(length)?).into())
    }

    pub fn write_same(data: Input, data_length: usize, length: usize, offset: u64) -> Result<Self> {
        if length > limits::OPERATION_PAYLOAD_BYTES_MAX {
            return Err(Errno::TOO_BIG);
        }
        let data = data.payload(data_length)?;
        if data.is_empty() || !length.is_multiple_of(data.len()) {
            return Err(Errno::INVALID);
        }
        Ok(SubOp::WriteSame { extent: Extent { offset, length: length as u64 }, data }.into())
    }

    pub fn stat(size: Out<u64>, seconds: Out<time_t>, precise: Out<timespec>) -> Result<Self> {
        Ok(Self::from(SubOp::Stat).into_sink(Sink::Stat { size, seconds, precise }))
    }

    pub fn compare_extent(data: Input, length: usize, offset: u64) -> Result<Self> {
        Ok(SubOp::CompareExtent { offset, data: data.payload(length)? }.into())
    }

    pub fn get_xattr(name: Text, buffer: Buffer, length: usize) -> Result<Self> {
        Ok(Self::from(SubOp::GetXattr(name.bytes()?.to_vec())).into_sink(Sink::buffer(buffer, length, Out::NULL)?))
    }

    pub fn get_xattrs(iterator: Out<Handle<Entries>>) -> Result<Self> {
        Ok(Self::from(SubOp::GetXattrs).into_sink(Sink::NewEntries(iterator.required()?)))
    }

    pub fn set_xattr(name: Text, value: Input, length: usize) -> Result<Self> {
        Ok(SubOp::SetXattr { name: name.bytes()?.to_vec(), value: value.payload(length)? }.into())
    }

    pub fn remove_xattr(name: Text) -> Result<Self> {
        Ok(SubOp::RemoveXattr(name.bytes()?.to_vec()).into())
    }

    /// Ceph evaluates `given OPERATOR stored` for xattrs, and ika `stored OPERATOR given`.
    pub fn compare_xattr(name: Text, operator: u8, value: Input, length: usize) -> Result<Self> {
        let comparison = match comparison(operator)? {
            Comparison::Greater => Comparison::Less,
            Comparison::GreaterOrEqual => Comparison::LessOrEqual,
            Comparison::Less => Comparison::Greater,
            Comparison::LessOrEqual => Comparison::GreaterOrEqual,
            symmetric => symmetric,
        };
        Ok(SubOp::CompareXattr { name: name.bytes()?.to_vec(), comparison, value: value.payload(length)? }.into())
    }

    /// For omap values, Ceph too evaluates `stored OPERATOR given`.
    pub fn compare_omap(key: &[u8], operator: u8, value: Input, length: usize) -> Result<Self> {
        Ok(SubOp::CompareOmap { key: key.to_vec(), comparison: comparison(operator)?, value: value.payload(length)? }
            .into())
    }

    pub fn call(class: Text, method: Text, input: Input, length: usize) -> Result<Self> {
        Ok(SubOp::Call { class: class.text()?.into(), method: method.text()?.into(), input: input.payload(length)? }
            .into())
    }

    pub fn allocation_hint(object_bytes: u64, write_bytes: u64, flags: u32) -> Result<Self> {
        Ok(SubOp::SetAllocationHint(AllocationHint { object_bytes, write_bytes, flags }).into())
    }

    pub fn checksum(
        kind: ChecksumType,
        seed: &[u8],
        extent: Extent,
        chunk: usize,
        out: (Buffer, usize),
    ) -> Result<Self> {
        let kind = match kind {
            0 => ChecksumKind::XxHash32,
            1 => ChecksumKind::XxHash64,
            2 => ChecksumKind::Crc32c,
            _ => return Err(Errno::INVALID),
        };
        let (width, mut padded) = (kind.bytes(), [0; 8]);
        padded[..width].copy_from_slice(seed.get(..width).ok_or(Errno::INVALID)?);
        let checksum = SubOp::Checksum { kind, seed: u64::from_le_bytes(padded), extent, chunk: fit(chunk)? };
        Ok(Self::from(checksum).into_sink(Sink::Checksums { buffer: out.0, capacity: out.1, width }))
    }
}

fn comparison(operator: u8) -> Result<Comparison> {
    Ok(match operator {
        1 => Comparison::Equal,
        2 => Comparison::NotEqual,
        3 => Comparison::Greater,
        4 => Comparison::GreaterOrEqual,
        5 => Comparison::Less,
        6 => Comparison::LessOrEqual,
        _ => return Err(Errno::INVALID),
    })
}

/// Copies an array of byte strings. Without `lengths`, they end with NUL bytes.
pub(super) fn strings(items: Array<Text>, lengths: Option<Array<usize>>, count: usize) -> Result<Vec<Vec<u8>>> {
    let items = items.slice(count)?.iter();
    match lengths {
        Some(lengths) => {
            items.zip(lengths.slice(count)?).map(|(item, length)| Ok(item.payload(*length)?.into())).collect()
        }
        None => items.map(|item| Ok(item.bytes()?.to_vec())).collect(),
    }
}
