//! The Unix socket in front of a desk, and how to ask there.
//!
//! ```text
//! request   {"prefix": "ops historic"}            a line; it ends with a line feed or a zero byte
//! answer    length, 4 bytes big-endian | JSON     an error is {"error": {"kind": …, "message": …}}
//! ```
//!
//! One question for each connection, in the manner of Ceph's admin sockets. A thread of its own answers, one asker after the
//! other: it does so while all others of the daemon are busy or stuck.
//!
//! A crash leaves the socket's file behind; the next life of the daemon puts its own in its place.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, BufRead, BufReader, ErrorKind, Read, Write},
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::{
            fs::OpenOptionsExt,
            net::{UnixListener, UnixStream},
        },
    },
    path::{Path, PathBuf},
    time::Duration,
};

use nix::{fcntl::OFlag, sys::stat::Mode};
use serde_json::{Value, json};
use socket2::{Domain, SockAddr, Socket, Type};
use types::{Error, Result};

use super::{AdminDesk, signatures::ARGUMENT};

/// How the file's name ends, behind the daemon's; Ceph's.
pub const SOCKET_SUFFIX: &str = "asok";
/// How long either side waits for bytes of the other.
const BYTES_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the kernel is left alone after it refused us a connection.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);
/// How often, and how long apart, an earlier life of the daemon is looked at until it has ended.
const ENDING_LOOKS: u32 = 20;
const ENDING_PAUSE: Duration = Duration::from_millis(50);
/// A question is some words.
const REQUEST_BYTES_MAX: u64 = 64 << 10;
/// An answer is at most a few thousand lines of JSON.
const ANSWER_BYTES_MAX: u32 = 64 << 20;
/// Askers that wait for their turn.
const WAITING_MAX: i32 = 16;

/// A socket that can be found while this lives. The thread behind it ends with the process.
#[derive(Debug)]
pub struct AdminSocket {
    path: PathBuf,
}

impl AdminSocket {
    /// Answers at `NAME.asok` in the folder, which is made when it is missing. Nobody but the process's own user can open it.
    ///
    /// # Errors
    /// `Exists` when another process answers there; `Invalid` when the socket cannot be made.
    pub fn serve(folder: &Path, name: &str, desk: AdminDesk) -> Result<Self> {
        let path = folder.join(format!("{name}.{SOCKET_SUFFIX}"));
        let cannot = |error: io::Error| Error::invalid(format!("create admin socket {}: {error}", path.display()));
        fs::create_dir_all(folder).map_err(cannot)?;
        let near = Near::of(&path).map_err(cannot)?;
        // A process that was just killed may still be ending.
        for _ in 0..ENDING_LOOKS {
            if UnixStream::connect(near.path()).is_err() {
                break;
            }
            std::thread::park_timeout(ENDING_PAUSE);
        }
        if UnixStream::connect(near.path()).is_ok() {
            return Err(Error::exists(format!("another process is listening on {}", path.display())));
        }
        let listener = listen(&near).map_err(cannot)?;
        std::thread::Builder::new().name("admin".to_owned()).spawn(move || accept(&listener, &desk)).map_err(cannot)?;
        Ok(Self { path })
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for AdminSocket {
    fn drop(&mut self) {
        // If it stays, the next one to ask hears that nobody is there, as after a crash.
        drop(fs::remove_file(&self.path));
    }
}

/// A file named through its open folder: the kernel takes at most 107 bytes for a socket's path, and folders are deeper.
struct Near {
    folder: File,
    name: std::ffi::OsString,
}

impl Near {
    fn of(path: &Path) -> io::Result<Self> {
        let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let folder =
            OpenOptions::new().read(true).custom_flags((OFlag::O_PATH | OFlag::O_DIRECTORY).bits()).open(parent)?;
        let name = path.file_name().ok_or(ErrorKind::InvalidInput)?.to_owned();
        Ok(Self { folder, name })
    }

    fn path(&self) -> PathBuf {
        Path::new("/proc/self/fd").join(self.folder.as_raw_fd().to_string()).join(&self.name)
    }
}

/// Takes the place of what a crash left behind. The mode is set before the file exists, so that nobody slips in.
fn listen(near: &Near) -> io::Result<UnixListener> {
    match fs::remove_file(near.path()) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    nix::sys::stat::fchmod(&socket, Mode::S_IRUSR | Mode::S_IWUSR)?;
    socket.bind(&SockAddr::unix(near.path())?)?;
    socket.listen(WAITING_MAX)?;
    Ok(UnixListener::from(OwnedFd::from(socket)))
}

fn accept(listener: &UnixListener, desk: &AdminDesk) {
    loop {
        match listener.accept() {
            Ok((stream, _)) => {
                if let Err(error) = serve(&stream, desk) {
                    tracing::debug!(%error, "whoever asked at the admin socket went away");
                }
            }
            // All files of the process are open, as a rule: whoever waits is answered when some are closed.
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection on the admin socket");
                std::thread::park_timeout(ACCEPT_PAUSE);
            }
        }
    }
}

fn serve(stream: &UnixStream, desk: &AdminDesk) -> io::Result<()> {
    stream.set_read_timeout(Some(BYTES_TIMEOUT))?;
    stream.set_write_timeout(Some(BYTES_TIMEOUT))?;
    let outcome = understand(&read_line(stream)?).and_then(|line| desk.answer(&line));
    let answer =
        outcome.unwrap_or_else(|error| json!({ "error": { "kind": error.kind.name(), "message": error.message } }));
    let text = answer.to_string();
    let length = u32::try_from(text.len()).map_err(|_| ErrorKind::FileTooLarge)?;
    let mut stream = stream;
    stream.write_all(&length.to_be_bytes())?;
    stream.write_all(text.as_bytes())
}

/// Up to a line feed or a zero byte.
fn read_line(stream: &UnixStream) -> io::Result<Vec<u8>> {
    let mut reader = BufReader::new(stream.take(REQUEST_BYTES_MAX));
    let mut line = Vec::new();
    loop {
        let bytes = reader.fill_buf()?;
        let end = bytes.iter().position(|byte| matches!(byte, b'\n' | 0));
        line.extend_from_slice(&bytes[..end.unwrap_or(bytes.len())]);
        let (length, is_over) = (bytes.len(), bytes.is_empty());
        if end.is_some() || is_over {
            return Ok(line);
        }
        reader.consume(length);
    }
}

fn understand(request: &[u8]) -> Result<String> {
    let example = "invalid admin request: expected JSON such as {\"prefix\": \"help\"}";
    let request: Value =
        serde_json::from_slice(request).map_err(|error| Error::invalid(format!("{example}: {error}")))?;
    let words = std::iter::once(&request["prefix"]).chain(request[ARGUMENT].as_array().into_iter().flatten());
    let words: Option<Vec<&str>> = words.map(Value::as_str).collect();
    words.map(|words| words.join(" ")).ok_or_else(|| Error::invalid(example))
}

/// Asks the daemon behind this socket.
///
/// # Errors
/// `NotFound` when nobody answers there, `Denied` when the socket belongs to another user, and what the daemon says.
pub fn ask(path: &Path, line: &str) -> Result<Value> {
    let near = Near::of(path).and_then(|near| UnixStream::connect(near.path()));
    let stream = near.map_err(|error| match error.kind() {
        ErrorKind::NotFound | ErrorKind::ConnectionRefused => {
            Error::not_found(format!("no daemon is listening on {}; check that it runs on this host", path.display()))
        }
        ErrorKind::PermissionDenied => {
            Error::denied(format!("only the user that runs the daemon can open {}", path.display()))
        }
        _ => Error::invalid(format!("open {}: {error}", path.display())),
    })?;
    let answer = exchange(&stream, line).map_err(|error| match error.kind() {
        ErrorKind::WouldBlock | ErrorKind::TimedOut => Error::retry("the daemon did not reply in time"),
        _ => Error::closed(format!("the connection to the daemon failed: {error}")),
    })?;
    let answer: Value = serde_json::from_slice(&answer)
        .map_err(|error| Error::internal(format!("cannot parse the daemon's reply: {error}")))?;
    let error = &answer["error"];
    match (error["kind"].as_str().and_then(types::ErrorKind::by_name), error["message"].as_str()) {
        (Some(kind), Some(message)) => Err(Error { kind, message: message.to_owned() }),
        _ => Ok(answer),
    }
}

fn exchange(mut stream: &UnixStream, line: &str) -> io::Result<Vec<u8>> {
    // Longer than the daemon waits for any of its own threads.
    stream.set_read_timeout(Some(2 * BYTES_TIMEOUT))?;
    stream.set_write_timeout(Some(BYTES_TIMEOUT))?;
    stream.write_all(format!("{}\n", json!({ "prefix": line })).as_bytes())?;
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length);
    if length > ANSWER_BYTES_MAX {
        return Err(ErrorKind::FileTooLarge.into());
    }
    let mut answer = Vec::new();
    stream.take(u64::from(length)).read_to_end(&mut answer)?;
    if answer.len() as u64 == u64::from(length) { Ok(answer) } else { Err(ErrorKind::UnexpectedEof.into()) }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::admin::Question;

    #[test]
    fn a_daemon_answers_its_own_user_through_a_deep_folder_and_after_a_crash() {
        let place = tempfile::tempdir().unwrap();
        // Longer than a socket's path may be.
        let folder = place.path().join("a-folder-of-a-cluster/".repeat(8)).join("run");
        let desk = AdminDesk::default();
        let question = Question { words: "echo", also: &[], argument: "[WORDS]", help: "the words" };
        desk.declare(question, |words| match words {
            "" => Err(Error::denied("say something")),
            words => Ok(json!({ "words": words, "long": "x".repeat(1 << 20) })),
        });
        let socket = AdminSocket::serve(&folder, "osd.3", desk.clone()).unwrap();
        let path = folder.join("osd.3.asok");
        assert_eq!(socket.path(), path);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let answer = ask(&path, "echo a b").unwrap();
        assert_eq!((answer["words"].as_str(), answer["long"].as_str().map(str::len)), (Some("a b"), Some(1 << 20)));
        assert_eq!(ask(&path, "echo"), Err(Error::denied("say something")));
        assert_eq!(AdminSocket::serve(&folder, "osd.3", desk.clone()).unwrap_err().kind, types::ErrorKind::Exists);
        drop(socket);
        assert_eq!(ask(&path, "help").unwrap_err().kind, types::ErrorKind::NotFound);

        // What a process that was killed leaves behind: a file at which nobody answers.
        drop(listen(&Near::of(&path).unwrap()).unwrap());
        assert_eq!(ask(&path, "help").unwrap_err().kind, types::ErrorKind::NotFound);
        let _socket = AdminSocket::serve(&folder, "osd.3", desk).unwrap();
        assert!(ask(&path, "version").unwrap()["version"].is_string());
    }

    #[test]
    fn questions_of_other_programs_are_understood_or_refused() {
        assert_eq!(understand(br#"{ "prefix": "perf dump" }"#).unwrap(), "perf dump");
        for wrong in [&b"perf dump"[..], b"", b"{}", b"[1]", b"\xff"] {
            assert!(understand(wrong).unwrap_err().message.contains("\"prefix\""), "{wrong:?}");
        }
    }
}
