//! The I/O requests that the blocking and the asynchronous functions share.

use std::ffi::c_int;

use block::{Image, REQUEST_BYTES_MAX};
use bytes::Bytes;
use client::ErrorCode;
use libc::iovec;

use super::{aio::RbdAio, open::Rbd};
use crate::{
    errno::{Errno, Result, fit},
    executor::Admission,
    pointers::{Array, Buffer, Input, Out},
};

/// `RBD_WRITE_ZEROES_FLAG_THICK_PROVISION`.
const THICK_PROVISION: c_int = 1;
/// `LIBRADOS_OP_FLAG_FADVISE_FUA`.
const FORCE_UNIT_ACCESS: c_int = 1 << 7;
/// A repeated pattern is written in parts of about this many bytes.
const PATTERN_BYTES: usize = 4 << 20;

/// The caller's buffers for one request, which hold at most [`REQUEST_BYTES_MAX`] together.
pub(super) struct Buffers(Vec<(Buffer, usize)>);

impl Buffers {
    pub fn one(buffer: Buffer, length: usize) -> Result<Self> {
        Self::checked(vec![(buffer, length)])
    }

    pub fn vector(vector: Array<iovec>, count: c_int) -> Result<Self> {
        Self::checked(vector.slice(fit(count)?)?.iter().map(Buffer::of_iovec).collect())
    }

    fn checked(parts: Vec<(Buffer, usize)>) -> Result<Self> {
        let mut room = REQUEST_BYTES_MAX;
        for (buffer, length) in &parts {
            buffer.required_for(*length)?;
            room = room.checked_sub(*length).ok_or(Errno::TOO_BIG)?;
        }
        Ok(Self(parts))
    }

    fn length(&self) -> usize {
        self.0.iter().map(|(_, length)| length).sum()
    }

    fn gather(&self) -> Result<Bytes> {
        let mut data = Vec::with_capacity(self.length());
        for (buffer, length) in &self.0 {
            data.extend_from_slice(buffer.slice(*length)?);
        }
        Ok(data.into())
    }

    fn scatter(&self, mut data: &[u8]) -> Result<()> {
        for (buffer, length) in &self.0 {
            let part;
            (part, data) = data.split_at(data.len().min(*length));
            buffer.fill(*length, part)?;
        }
        Ok(())
    }
}

enum Kind {
    Read(Buffers),
    Write { data: Bytes, is_durable: bool },
    WriteSame(Bytes),
    Zero { deallocate: bool },
    CompareAndWrite { expected: Bytes, data: Bytes, mismatch: Out<u64> },
}

/// A request with a copy of its input.
pub(super) struct Request {
    offset: u64,
    length: u64,
    kind: Kind,
}

impl Request {
    pub fn read(offset: u64, buffers: Buffers) -> Self {
        Self { offset, length: buffers.length() as u64, kind: Kind::Read(buffers) }
    }

    pub fn write(offset: u64, buffers: &Buffers, hints: c_int) -> Result<Self> {
        let kind = Kind::Write { data: buffers.gather()?, is_durable: hints & FORCE_UNIT_ACCESS != 0 };
        Ok(Self { offset, length: buffers.length() as u64, kind })
    }

    pub fn write_same(image: Rbd, offset: u64, length: usize, pattern: Input, pattern_length: usize) -> Result<Self> {
        if pattern_length == 0 || !length.is_multiple_of(pattern_length) {
            return Err(Errno::INVALID);
        }
        let pattern = Buffers::one(pattern, pattern_length)?.gather()?;
        let is_zero = pattern.iter().all(|byte| *byte == 0);
        let deallocate = image.get()?.discards_zero_patterns;
        let kind = if is_zero { Kind::Zero { deallocate } } else { Kind::WriteSame(pattern) };
        Ok(Self { offset, length: length as u64, kind })
    }

    pub fn discard(offset: u64, length: u64) -> Self {
        Self { offset, length, kind: Kind::Zero { deallocate: true } }
    }

    pub fn write_zeroes(offset: u64, length: usize, flags: c_int) -> Result<Self> {
        if flags & !THICK_PROVISION != 0 {
            return Err(Errno::INVALID);
        }
        Ok(Self { offset, length: length as u64, kind: Kind::Zero { deallocate: flags == 0 } })
    }

    pub fn compare_and_write(offset: u64, expected: &Buffers, data: &Buffers, mismatch: Out<u64>) -> Result<Self> {
        let kind = Kind::CompareAndWrite { expected: expected.gather()?, data: data.gather()?, mismatch };
        Ok(Self { offset, length: data.length() as u64, kind })
    }

    /// Returns the number of bytes that the request covered.
    async fn execute(self, image: Image) -> Result<u64> {
        let Self { offset, length, kind } = self;
        if image.is_read_only() && !image.is_write_protected() && !matches!(kind, Kind::Read(_)) {
            return Err(Errno(libc::EROFS));
        }
        let length = clip(&image, offset, length)?;
        match kind {
            _ if length == 0 => {}
            Kind::Read(buffers) => buffers.scatter(&image.read(offset, fit(length)?).await.map_err(errno)?)?,
            Kind::Write { data, is_durable } => {
                let data = data.slice(..fit::<usize>(length)?);
                let written =
                    if is_durable { image.write(offset, data).await } else { image.write_cached(offset, data).await };
                written.map_err(errno)?;
            }
            Kind::WriteSame(pattern) => write_same(&image, offset, length, &pattern).await?,
            Kind::Zero { deallocate } => image.write_zeroes(offset, length, deallocate).await.map_err(errno)?,
            Kind::CompareAndWrite { expected, data, mismatch } => {
                if let Some(position) = image.compare_and_write(offset, expected, data).await.map_err(errno)? {
                    mismatch.set(position);
                    return Err(Errno(libc::EILSEQ));
                }
            }
        }
        Ok(length)
    }
}

/// The part of a request that lies within the image. As in Ceph, a request must begin before the end.
pub(super) fn clip(image: &Image, offset: u64, length: u64) -> Result<u64> {
    match image.size().saturating_sub(offset) {
        0 if length > 0 => Err(Errno::INVALID),
        room => Ok(length.min(room)),
    }
}

/// The errno of a request that needs the exclusive lock or lies within the image.
pub(super) fn errno(error: client::Error) -> Errno {
    match error.code() {
        Some(ErrorCode::LockBusy) => Errno(libc::EROFS),
        Some(ErrorCode::TooLarge) => Errno::INVALID,
        _ => error.into(),
    }
}

async fn write_same(image: &Image, offset: u64, length: u64, pattern: &[u8]) -> Result<()> {
    let part_length = fit::<usize>(length.min(PATTERN_BYTES as u64))?;
    let part = Bytes::from(pattern.repeat(part_length.div_ceil(pattern.len())));
    for start in (0..length).step_by(part.len()) {
        let data = part.slice(..fit::<usize>((length - start).min(part.len() as u64))?);
        image.write(offset + start, data).await.map_err(errno)?;
    }
    Ok(())
}

impl Rbd {
    /// Runs a request, and returns the number of bytes that it covered.
    pub(super) fn execute<T: TryFrom<u64>>(self, request: Request) -> Result<T> {
        let image = self.get()?;
        fit(image.connection.block_on(request.execute(image.selected()))??)
    }

    /// Starts a request. The completion's value is the number of bytes for a read, and 0 for the other requests.
    pub(super) fn start(self, completion: RbdAio, request: Request) -> Result<c_int> {
        let (image, completion) = (self.get()?, completion.get()?);
        // QEMU calls this from its main loop, so the request queues in the image's client instead of blocking here.
        let admission = Admission { bytes: None, writer: Some(image.number) };
        let (is_read, selected) = (matches!(request.kind, Kind::Read(_)), image.selected());
        image.start(completion, admission, async move {
            request.execute(selected).await.and_then(|length| if is_read { fit(length) } else { Ok(0) }).into()
        })
    }
}
