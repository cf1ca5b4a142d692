//! Stands in for the CSI node driver registrar, with the same arguments and sockets. `real_node.py` compiles it.
//!
//! It implements just enough of HTTP/2 for small unary gRPC calls, and never decodes headers.

use std::{
    env, fs,
    io::{self, Read, Write},
    os::unix::net::{UnixListener, UnixStream},
    process, thread,
    time::Duration,
};

const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
// Frame types.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
// Frame flags.
const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const GRPC: (&str, &str) = ("content-type", "application/grpc");

/// Prefixes a text with its length, as both HPACK and protobuf do below 127 bytes.
fn counted(text: &str) -> Vec<u8> {
    assert!(text.len() < 127, "`{text}` is too long");
    [&[text.len() as u8], text.as_bytes()].concat()
}

struct Connection(UnixStream);

impl Connection {
    fn send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) -> io::Result<()> {
        let length = (payload.len() as u32).to_be_bytes();
        self.0.write_all(&[&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat())
    }

    fn send_headers(&mut self, flags: u8, stream: u32, headers: &[(&str, &str)]) -> io::Result<()> {
        let literals = headers.iter().flat_map(|(name, value)| [vec![0], counted(name), counted(value)].concat());
        self.send(HEADERS, flags | END_HEADERS, stream, &literals.collect::<Vec<_>>())
    }

    fn send_message(&mut self, flags: u8, stream: u32, message: &[u8]) -> io::Result<()> {
        self.send(DATA, flags, stream, &[&[0], &(message.len() as u32).to_be_bytes()[..], message].concat())
    }

    /// Returns the next gRPC message with its stream.
    fn receive(&mut self) -> io::Result<(u32, Vec<u8>)> {
        loop {
            let mut header = [0; 9];
            self.0.read_exact(&mut header)?;
            let [high, middle, low, kind, flags, stream @ ..] = header;
            let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
            self.0.read_exact(&mut payload)?;
            match kind {
                SETTINGS if flags & ACK == 0 => self.send(SETTINGS, ACK, 0, &[])?,
                PING if flags & ACK == 0 => self.send(PING, ACK, 0, &payload)?,
                DATA if !payload.is_empty() => return Ok((u32::from_be_bytes(stream), payload.split_off(5))),
                _ => {}
            }
        }
    }
}

fn driver_name(socket: &str) -> io::Result<String> {
    let mut driver = Connection(UnixStream::connect(socket)?);
    driver.0.write_all(PREFACE)?;
    driver.send(SETTINGS, 0, 0, &[])?;
    let path = (":path", "/csi.v1.Identity/GetPluginInfo");
    driver.send_headers(0, 1, &[(":method", "POST"), (":scheme", "http"), (":authority", "localhost"), path, GRPC])?;
    driver.send_message(END_STREAM, 1, &[])?;
    let (_, reply) = driver.receive()?;
    String::from_utf8(reply[2..][..reply[1].into()].to_vec()).map_err(io::Error::other)
}

/// Serves the kubelet's calls. The request of GetInfo is empty, and that of NotifyRegistrationStatus is not.
fn serve(mut kubelet: Connection, information: &[u8]) -> io::Result<()> {
    kubelet.0.read_exact(&mut [0; PREFACE.len()])?;
    kubelet.send(SETTINGS, 0, 0, &[])?;
    loop {
        let (stream, request) = kubelet.receive()?;
        let reply = match request[..] {
            [] => information,
            [8, 1] => &[],
            _ => {
                eprintln!("the kubelet refused the driver: {}", request.escape_ascii());
                process::exit(1)
            }
        };
        kubelet.send_headers(0, stream, &[(":status", "200"), GRPC])?;
        kubelet.send_message(0, stream, reply)?;
        kubelet.send_headers(END_STREAM, stream, &[("grpc-status", "0")])?;
    }
}

fn main() -> io::Result<()> {
    let option = |name: &str| env::args().find_map(|word| word.strip_prefix(name).map(str::to_owned)).expect(name);
    let name = loop {
        match driver_name(&option("--csi-address=")) {
            Ok(name) => break name,
            Err(error) => eprintln!("waiting for the driver: {error}"),
        }
        thread::sleep(Duration::from_secs(1));
    };
    let fields = ["CSIPlugin", &name, &option("--kubelet-registration-path="), "1.0.0"];
    let information: Vec<u8> =
        (1..).zip(fields).flat_map(|(tag, text)| [vec![tag << 3 | 2], counted(text)].concat()).collect();
    let socket = format!("/registration/{name}-reg.sock");
    if fs::exists(&socket)? {
        fs::remove_file(&socket)?;
    }
    for kubelet in UnixListener::bind(&socket)?.incoming() {
        let (kubelet, information) = (Connection(kubelet?), information.clone());
        thread::spawn(move || eprintln!("a connection has ended: {:?}", serve(kubelet, &information)));
    }
    Ok(())
}
