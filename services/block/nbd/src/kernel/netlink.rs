//! Requests to the kernel's NBD driver over generic netlink, as defined in `linux/nbd-netlink.h`.

use std::{
    io::{self, ErrorKind, Read},
    os::fd::{AsRawFd, BorrowedFd},
    process::{Command, Stdio},
    time::Duration,
};

use nix::libc;
use socket2::{Domain, Protocol, Socket, Type};

/// Bytes of the netlink header, and of that header together with the generic one.
const HEADER_BYTES: usize = 16;
const HEADERS_BYTES: usize = 20;
const FLAGS_REQUEST_AND_ACKNOWLEDGE: u16 = 1 | 4;
const MESSAGE_ERROR: u16 = 2;
const ATTRIBUTE_NESTED: u16 = 1 << 15;

const CONTROL_FAMILY: u16 = 16;
const CONTROL_GET_FAMILY: u8 = 3;
const CONTROL_FAMILY_ID: u16 = 1;
const CONTROL_FAMILY_NAME: u16 = 2;

const CONNECT: u8 = 1;
const DISCONNECT: u8 = 2;
const RECONFIGURE: u8 = 3;

const INDEX: u16 = 1;
const SIZE_BYTES: u16 = 2;
const BLOCK_SIZE_BYTES: u16 = 3;
const TIMEOUT: u16 = 4;
const SERVER_FLAGS: u16 = 5;
const SOCKETS: u16 = 7;
const DEAD_CONNECTION_TIMEOUT: u16 = 8;
const BACKEND_IDENTIFIER: u16 = 10;
const SOCKET_ITEM: u16 = 1;
const SOCKET_DESCRIPTOR: u16 = 1;

/// Has flags, trim and write zeroes. Flush and FUA are not offered, because the device has no volatile cache.
const FLAGS_WRITABLE: u64 = 1 | 1 << 5 | 1 << 6;
/// Has flags, and is read-only.
const FLAGS_READ_ONLY: u64 = 1 | 1 << 1;
const SECTOR_BYTES: u64 = 512;

/// The driver's netlink family.
#[derive(Debug, Clone, Copy)]
pub(super) struct Driver(u16);

/// A socket for a device.
pub(super) struct Link<'a> {
    pub backend: &'a str,
    pub socket: BorrowedFd<'a>,
    /// How long requests wait for a new socket before they fail.
    pub reattach_timeout: Duration,
}

impl Link<'_> {
    fn attributes(&self) -> Vec<u8> {
        let descriptor = attribute(SOCKET_DESCRIPTOR, &self.socket.as_raw_fd().to_ne_bytes());
        [
            attribute(SOCKETS | ATTRIBUTE_NESTED, &attribute(SOCKET_ITEM | ATTRIBUTE_NESTED, &descriptor)),
            // With a timeout, the kernel would drop the socket whenever the cluster is slow.
            attribute(TIMEOUT, &0u64.to_ne_bytes()),
            attribute(DEAD_CONNECTION_TIMEOUT, &self.reattach_timeout.as_secs().to_ne_bytes()),
            text_attribute(BACKEND_IDENTIFIER, self.backend),
        ]
        .concat()
    }
}

impl Driver {
    /// Finds the driver, and loads its module if necessary.
    pub fn find() -> io::Result<Self> {
        let look_up = || request(CONTROL_FAMILY, CONTROL_GET_FAMILY, &text_attribute(CONTROL_FAMILY_NAME, "nbd"));
        let reply = match look_up() {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let loaded = Command::new("modprobe").arg("nbd").stdout(Stdio::null()).stderr(Stdio::null()).status();
                if !loaded.is_ok_and(|status| status.success()) {
                    return Err(io::Error::new(
                        ErrorKind::NotFound,
                        "the kernel has no NBD driver, and `modprobe nbd` failed",
                    ));
                }
                look_up()?
            }
            reply => reply?,
        };
        find_attribute(&reply, CONTROL_FAMILY_ID).map(u16::from_ne_bytes).map(Self)
    }

    /// Sets up a free device, and returns its number.
    pub fn connect(self, link: &Link<'_>, size: u64, is_read_only: bool) -> io::Result<u32> {
        let flags = if is_read_only { FLAGS_READ_ONLY } else { FLAGS_WRITABLE };
        let numbers = [(SIZE_BYTES, size), (BLOCK_SIZE_BYTES, SECTOR_BYTES), (SERVER_FLAGS, flags)];
        let numbers = numbers.map(|(kind, value)| attribute(kind, &value.to_ne_bytes())).concat();
        let reply = request(self.0, CONNECT, &[numbers, link.attributes()].concat())?;
        find_attribute(&reply, INDEX).map(u32::from_ne_bytes)
    }

    /// Replaces the dead socket of a device. If the old socket is not dead yet, the kernel ignores the new one.
    pub fn reconnect(self, index: u32, link: &Link<'_>) -> io::Result<()> {
        request(self.0, RECONFIGURE, &[attribute(INDEX, &index.to_ne_bytes()), link.attributes()].concat()).map(drop)
    }

    /// Changes the size. The kernel may first wait for the device's requests in flight.
    pub fn resize(self, index: u32, backend: &str, size: u64) -> io::Result<()> {
        let (index, size) = (attribute(INDEX, &index.to_ne_bytes()), attribute(SIZE_BYTES, &size.to_ne_bytes()));
        request(self.0, RECONFIGURE, &[index, size, text_attribute(BACKEND_IDENTIFIER, backend)].concat()).map(drop)
    }

    pub fn disconnect(self, index: u32) -> io::Result<()> {
        request(self.0, DISCONNECT, &attribute(INDEX, &index.to_ne_bytes())).map(drop)
    }
}

fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = u16::try_from(value.len() + 4).expect("attributes hold numbers and a few names");
    let mut bytes = [&length.to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

fn text_attribute(kind: u16, text: &str) -> Vec<u8> {
    attribute(kind, &[text.as_bytes(), b"\0"].concat())
}

fn field<const N: usize>(bytes: &[u8], offset: usize) -> io::Result<[u8; N]> {
    let found = bytes.get(offset..).and_then(<[u8]>::first_chunk).copied();
    found.ok_or_else(|| io::Error::other("the kernel's reply is incomplete"))
}

fn find_attribute<const N: usize>(attributes: &[u8], wanted: u16) -> io::Result<[u8; N]> {
    let mut offset = 0;
    while u16::from_ne_bytes(field(attributes, offset + 2)?) != wanted {
        offset += usize::from(u16::from_ne_bytes(field(attributes, offset)?)).max(4).next_multiple_of(4);
    }
    field(attributes, offset + 4)
}

/// Sends a request and returns the attributes of its reply, if it has one.
fn request(family: u16, command: u8, attributes: &[u8]) -> io::Result<Vec<u8>> {
    let socket = Socket::new(Domain::from(libc::AF_NETLINK), Type::DGRAM, Some(Protocol::from(libc::NETLINK_GENERIC)))?;
    let length = u32::try_from(HEADERS_BYTES + attributes.len()).map_err(io::Error::other)?.to_ne_bytes();
    let (family, flags) = (family.to_ne_bytes(), FLAGS_REQUEST_AND_ACKNOWLEDGE.to_ne_bytes());
    socket.send(&[&length[..], &family, &flags, &[0; 8], &[command, 1, 0, 0], attributes].concat())?;
    // The reply and the acknowledgement each come in a datagram of their own.
    let (mut reply, mut buffer) = (Vec::new(), vec![0; 16 << 10]);
    loop {
        let received = (&socket).read(&mut buffer)?;
        let message = &buffer[..received];
        if u16::from_ne_bytes(field(message, 4)?) != MESSAGE_ERROR {
            reply = message.get(HEADERS_BYTES..).unwrap_or_default().to_vec();
            continue;
        }
        return match i32::from_ne_bytes(field(message, HEADER_BYTES)?) {
            0 => Ok(reply),
            errno => Err(io::Error::from_raw_os_error(errno.saturating_neg())),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_are_padded_and_found() {
        let attributes = [text_attribute(2, "hello"), attribute(1, &7u32.to_ne_bytes())].concat();
        assert_eq!(attributes.len(), 12 + 8);
        assert_eq!(find_attribute(&attributes, 1).map(u32::from_ne_bytes).unwrap(), 7);
        assert!(find_attribute::<4>(&attributes, 3).is_err());
        assert!((0..attributes.len()).all(|length| find_attribute::<4>(&attributes[..length], 1).is_err()));
        assert!(find_attribute::<4>(&[0; 64], 1).is_err());
    }
}
