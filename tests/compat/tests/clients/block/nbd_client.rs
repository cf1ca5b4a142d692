//! A minimal NBD client that can also send what real clients never would.

use std::{
    io::{self, Read, Write},
    net::TcpStream,
};

pub const READ: u16 = 0;
pub const WRITE: u16 = 1;
const FLUSH: u16 = 3;
pub const TRIM: u16 = 4;
pub const FUA: u8 = 1;

pub struct NbdClient {
    pub stream: TcpStream,
    pub is_read_only: bool,
}

impl NbdClient {
    /// Opens an export with `NBD_OPT_EXPORT_NAME` and simple replies.
    pub fn open(address: &str, export: &str) -> io::Result<Self> {
        let mut stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.read_exact(&mut [0; 18])?;
        let length = u32::try_from(export.len()).map_err(io::Error::other)?.to_be_bytes();
        stream.write_all(&[b"\0\0\0\x03IHAVEOPT\0\0\0\x01", &length[..], export.as_bytes()].concat())?;
        let mut size_and_flags = [0; 10];
        stream.read_exact(&mut size_and_flags)?;
        Ok(Self { stream, is_read_only: size_and_flags[9] & 2 != 0 })
    }

    pub fn send(&mut self, command: u16, offset: usize, length: usize, payload: &[u8]) -> io::Result<()> {
        self.send_with_flags(0, command, offset, length, payload)
    }

    pub fn send_with_flags(
        &mut self,
        flags: u8,
        command: u16,
        offset: usize,
        length: usize,
        payload: &[u8],
    ) -> io::Result<()> {
        let length = u32::try_from(length).map_err(io::Error::other)?.to_be_bytes();
        let offset = (offset as u64).to_be_bytes();
        let fields: [&[u8]; 7] =
            [b"\x25\x60\x95\x13\0", &[flags], &command.to_be_bytes(), b"a cookie", &offset, &length, payload];
        self.stream.write_all(&fields.concat())
    }

    /// Sends a request and returns the error value of its reply; 0 is success.
    pub fn call(&mut self, command: u16, offset: usize, length: usize, payload: &[u8]) -> io::Result<u8> {
        self.send(command, offset, length, payload)?;
        let mut reply = [0; 16];
        self.stream.read_exact(&mut reply)?;
        assert_eq!((&reply[..7], &reply[8..]), (&b"\x67\x44\x66\x98\0\0\0"[..], &b"a cookie"[..]));
        Ok(reply[7])
    }

    pub fn write(&mut self, offset: usize, data: &[u8]) -> io::Result<()> {
        succeeded(self.call(WRITE, offset, data.len(), data)?)
    }

    pub fn flush(&mut self) -> io::Result<()> {
        succeeded(self.call(FLUSH, 0, 0, &[])?)
    }

    pub fn trim(&mut self, offset: usize, length: usize) -> io::Result<()> {
        succeeded(self.call(TRIM, offset, length, &[])?)
    }

    pub fn read(&mut self, offset: usize, length: usize) -> io::Result<Vec<u8>> {
        succeeded(self.call(READ, offset, length, &[])?)?;
        let mut data = vec![0; length];
        self.stream.read_exact(&mut data).map(|()| data)
    }

    /// Writes `length` random bytes to the export and to `model`.
    pub fn scribble(&mut self, model: &mut [u8], offset: usize, length: usize) -> io::Result<()> {
        let data = super::fixture::noise(u64::from(model[offset]) + (offset + length) as u64, length);
        model[offset..offset + length].copy_from_slice(&data);
        self.write(offset, &data)
    }
}

fn succeeded(errno: u8) -> io::Result<()> {
    if errno == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(errno.into())) }
}
