//! Requests of the transmission phase: decoding, and validation against what was negotiated.

use bytes::Buf;
use client::{Error, ErrorCode, ErrorKind};

/// Bytes of a request's header.
pub const REQUEST_HEADER_BYTES: usize = 28;
/// Bytes of one read or write: the size that the protocol lets every client assume.
pub(crate) const PAYLOAD_BYTES_MAX: u32 = 32 << 20;
const REQUEST_MAGIC: u32 = 0x2560_9513;

const CMD_READ: u16 = 0;
const CMD_WRITE: u16 = 1;
const CMD_DISCONNECT: u16 = 2;
const CMD_FLUSH: u16 = 3;
const CMD_TRIM: u16 = 4;
const CMD_WRITE_ZEROES: u16 = 6;
const CMD_BLOCK_STATUS: u16 = 7;

/// Force unit access. Such a write bypasses the write cache; other changes are always durable before their reply.
const FLAG_FUA: u16 = 1 << 0;
const FLAG_NO_HOLE: u16 = 1 << 1;
/// Don't fragment. It needs no work, because every read is answered with one chunk.
const FLAG_DF: u16 = 1 << 2;
const FLAG_REQ_ONE: u16 = 1 << 3;

/// What client and server negotiated for one export.
#[derive(Debug, Clone, Copy)]
pub struct Agreement {
    /// The size that the client was told, in bytes.
    pub size: u64,
    /// Whether writes are refused.
    pub is_read_only: bool,
    /// Whether replies are structured.
    pub has_structured_replies: bool,
    /// Whether the client selected the `base:allocation` context.
    pub has_block_status: bool,
}

/// A request's header.
#[derive(Debug, Clone, Copy)]
pub struct Request {
    flags: u16,
    kind: u16,
    pub(crate) cookie: u64,
    pub(crate) offset: u64,
    pub(crate) length: u32,
}

/// A valid request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Command {
    /// Read the range.
    Read,
    /// Write the payload.
    Write,
    /// Wait for the writes in flight.
    Flush,
    /// Deallocate the range.
    Trim,
    /// Make the range read as zeroes.
    WriteZeroes {
        /// Whether the range must stay allocated.
        keeps_allocation: bool,
    },
    /// Report which parts of the range are allocated.
    BlockStatus {
        /// Whether the client wants the first extent only.
        only_first: bool,
    },
}

impl Command {
    /// The label of its metrics.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Flush => "flush",
            Self::Trim => "trim",
            Self::WriteZeroes { .. } => "write_zeroes",
            Self::BlockStatus { .. } => "block_status",
        }
    }
}

/// The error values of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Errno {
    NotPermitted = 1,
    Io = 5,
    Invalid = 22,
    NoSpace = 28,
}

/// Why a request failed.
#[derive(Debug, PartialEq, Eq)]
pub struct Failure {
    pub(crate) errno: Errno,
    pub(crate) message: String,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let errno = match (error.kind, error.code()) {
            (_, Some(ErrorCode::Blocklisted)) => Errno::Io,
            (ErrorKind::Denied, _) | (_, Some(ErrorCode::ReadOnly)) => Errno::NotPermitted,
            (ErrorKind::Full, _) => Errno::NoSpace,
            (ErrorKind::Invalid, _) => Errno::Invalid,
            _ => Errno::Io,
        };
        Self { errno, message: error.message }
    }
}

impl Request {
    /// Decodes a header.
    ///
    /// # Errors
    /// The reason to close the connection: the start of the next request is unknown.
    pub fn decode(header: &[u8; REQUEST_HEADER_BYTES]) -> Result<Self, String> {
        let mut header = &header[..];
        let magic = header.get_u32();
        if magic != REQUEST_MAGIC {
            return Err(format!("invalid request magic {magic:#010x}: expected {REQUEST_MAGIC:#010x}"));
        }
        let (flags, kind, cookie) = (header.get_u16(), header.get_u16(), header.get_u64());
        let request = Self { flags, kind, cookie, offset: header.get_u64(), length: header.get_u32() };
        if request.payload_bytes() > PAYLOAD_BYTES_MAX {
            return Err(format!("a write has {} bytes; the limit is {PAYLOAD_BYTES_MAX}", request.length));
        }
        Ok(request)
    }

    /// Bytes that follow the header.
    pub fn payload_bytes(&self) -> u32 {
        if self.kind == CMD_WRITE { self.length } else { 0 }
    }

    /// Bytes of data that the server holds while it handles the request.
    pub(crate) fn buffer_bytes(&self) -> u32 {
        if matches!(self.kind, CMD_READ | CMD_WRITE) { self.length.min(PAYLOAD_BYTES_MAX) } else { 0 }
    }

    pub(crate) fn is_flush(&self) -> bool {
        self.kind == CMD_FLUSH
    }

    /// Requires the request's data to be durable before the reply.
    pub(crate) fn force_unit_access(&mut self) {
        self.flags |= FLAG_FUA;
    }

    pub(crate) fn forces_unit_access(&self) -> bool {
        self.flags & FLAG_FUA != 0
    }

    pub(crate) fn is_disconnect(&self) -> bool {
        self.kind == CMD_DISCONNECT
    }

    /// Validates the request.
    ///
    /// # Errors
    /// The failure to reply with; the connection stays usable.
    pub fn command(&self, agreement: &Agreement) -> Result<Command, Failure> {
        let fail = |errno, message| Err(Failure { errno, message });
        let Self { flags, kind, offset, length, .. } = *self;
        let (command, known_flags) = match kind {
            CMD_READ => (Command::Read, if agreement.has_structured_replies { FLAG_DF } else { 0 }),
            CMD_WRITE => (Command::Write, 0),
            CMD_FLUSH => (Command::Flush, 0),
            CMD_TRIM => (Command::Trim, 0),
            CMD_WRITE_ZEROES => (Command::WriteZeroes { keeps_allocation: flags & FLAG_NO_HOLE != 0 }, FLAG_NO_HOLE),
            CMD_BLOCK_STATUS if agreement.has_block_status && length > 0 => {
                (Command::BlockStatus { only_first: flags & FLAG_REQ_ONE != 0 }, FLAG_REQ_ONE)
            }
            CMD_BLOCK_STATUS => {
                return fail(Errno::Invalid, "block status needs the base:allocation context and a length".to_owned());
            }
            _ => return fail(Errno::Invalid, format!("command {kind} is not supported")),
        };
        let adds_data = matches!(command, Command::Write | Command::WriteZeroes { .. });
        if flags & !(known_flags | FLAG_FUA) != 0 {
            return fail(Errno::Invalid, format!("invalid flags {flags:#x} for {}", command.name()));
        }
        if agreement.is_read_only && (adds_data || command == Command::Trim) {
            return fail(Errno::NotPermitted, "the export is read-only".to_owned());
        }
        if command == Command::Read && length > PAYLOAD_BYTES_MAX {
            return fail(Errno::Invalid, format!("a read has {length} bytes; the limit is {PAYLOAD_BYTES_MAX}"));
        }
        if offset.checked_add(length.into()).is_none_or(|end| end > agreement.size) {
            let message = format!("{length} bytes at offset {offset} are past the export's end, {}", agreement.size);
            return fail(if adds_data { Errno::NoSpace } else { Errno::Invalid }, message);
        }
        Ok(command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITABLE: Agreement =
        Agreement { size: 1 << 30, is_read_only: false, has_structured_replies: true, has_block_status: false };

    fn errno(kind: u16, flags: u16, offset: u64, length: u32, agreement: &Agreement) -> Option<Errno> {
        Request { flags, kind, cookie: 0, offset, length }.command(agreement).err().map(|failure| failure.errno)
    }

    #[test]
    fn invalid_requests_get_the_errors_that_the_protocol_names() {
        let end = WRITABLE.size;
        assert_eq!(errno(CMD_READ, FLAG_DF | FLAG_FUA, end - 512, 512, &WRITABLE), None);
        assert_eq!(errno(CMD_READ, 0, end - 511, 512, &WRITABLE), Some(Errno::Invalid));
        assert_eq!(errno(CMD_TRIM, 0, u64::MAX, 2, &WRITABLE), Some(Errno::Invalid));
        assert_eq!(errno(CMD_WRITE, 0, end, 1, &WRITABLE), Some(Errno::NoSpace));
        assert_eq!(errno(CMD_READ, 0, 0, PAYLOAD_BYTES_MAX, &WRITABLE), None);
        assert_eq!(errno(CMD_READ, 0, 0, PAYLOAD_BYTES_MAX + 1, &WRITABLE), Some(Errno::Invalid));
        assert_eq!(errno(CMD_WRITE, FLAG_NO_HOLE, 0, 1, &WRITABLE), Some(Errno::Invalid));
        assert_eq!(errno(CMD_BLOCK_STATUS, 0, 0, 1, &WRITABLE), Some(Errno::Invalid));
        assert_eq!(errno(5, 0, 0, 1, &WRITABLE), Some(Errno::Invalid));
        for kind in [CMD_WRITE, CMD_TRIM, CMD_WRITE_ZEROES] {
            assert_eq!(errno(kind, 0, 0, 1, &Agreement { is_read_only: true, ..WRITABLE }), Some(Errno::NotPermitted));
        }
    }
}
