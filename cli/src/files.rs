//! Files and standard streams, read and written in chunks without stopping the connection meanwhile.

use std::{
    io::{self, SeekFrom},
    os::unix::fs::FileTypeExt,
    path::{Path, PathBuf},
};

use bytes::{Bytes, BytesMut};
use client::{Error, Result};
use nix::{
    errno::Errno,
    unistd::{Whence, lseek},
};
use platform::durable::rename_if_absent;
use tokio::{
    fs::{self, File},
    io::{AsyncRead, AsyncReadExt, AsyncSeekExt, AsyncWrite, AsyncWriteExt, BufReader},
    task::spawn_blocking,
};

/// Bytes read or written at once: a piece of a striped object.
pub(crate) const CHUNK_BYTES: usize = 4 << 20;

/// Where bytes come from.
pub(crate) struct Source {
    input: Input,
    name: String,
    /// Known for files only.
    pub size: Option<u64>,
}

enum Input {
    RegularFile(File),
    Stream(Box<dyn AsyncRead + Unpin>),
}

impl Source {
    /// The file, or standard input for `-`.
    pub async fn open(path: &Path) -> Result<Self> {
        if path == Path::new("-") {
            return Ok(Self {
                input: Input::Stream(Box::new(tokio::io::stdin())),
                name: "standard input".into(),
                size: None,
            });
        }
        let name = path.display().to_string();
        let fail = |error: io::Error| cannot("read", &name, &error);
        let file = File::open(path).await.map_err(fail)?;
        let metadata = file.metadata().await.map_err(fail)?;
        if metadata.is_dir() {
            return Err(Error::invalid(format!("{name} is a directory; use --recursive to store all its files")));
        }
        // Devices and pipes say zero.
        let size = metadata.is_file().then_some(metadata.len());
        let input = if metadata.is_file() { Input::RegularFile(file) } else { Input::Stream(Box::new(file)) };
        Ok(Self { input, name, size })
    }

    pub fn reader(&mut self) -> &mut (dyn AsyncRead + Unpin) {
        match &mut self.input {
            Input::RegularFile(file) => file,
            Input::Stream(stream) => stream,
        }
    }

    /// Moves past the hole of a sparse file at the current position, and returns its length.
    pub async fn skip_hole(&mut self) -> Result<u64> {
        let Input::RegularFile(file) = &mut self.input else { return Ok(0) };
        let skipped = async {
            let position = file.stream_position().await?;
            let target = match lseek(&*file, position.cast_signed(), Whence::SeekData) {
                Ok(data) => SeekFrom::Start(data.cast_unsigned()),
                Err(Errno::ENXIO) => SeekFrom::End(0),
                // The file system does not report holes.
                Err(Errno::EINVAL) => SeekFrom::Start(position),
                Err(errno) => return Err(errno.into()),
            };
            Ok(file.seek(target).await?.saturating_sub(position))
        };
        skipped.await.map_err(|error| cannot("read", &self.name, &error))
    }

    /// Bytes at hand.
    #[cfg(test)]
    pub fn of(bytes: Vec<u8>) -> Self {
        let size = Some(bytes.len() as u64);
        Self { input: Input::Stream(Box::new(io::Cursor::new(bytes))), name: "a test".into(), size }
    }

    /// The next chunk; shorter than `CHUNK_BYTES` only at the end, empty behind it.
    pub async fn chunk(&mut self) -> Result<Bytes> {
        let expected = self.size.and_then(|size| usize::try_from(size).ok()).unwrap_or(CHUNK_BYTES);
        // One byte more finds the end of a small file without another read of a whole chunk.
        let mut chunk = BytesMut::with_capacity(CHUNK_BYTES.min(expected.saturating_add(1)));
        while chunk.len() < CHUNK_BYTES {
            let left = (CHUNK_BYTES - chunk.len()) as u64;
            let read = self.reader().take(left).read_buf(&mut chunk).await;
            if read.map_err(|error| cannot("read", &self.name, &error))? == 0 {
                break;
            }
        }
        Ok(chunk.freeze())
    }
}

/// Where bytes go: a file that appears under its name when it is whole, or a stream.
pub(crate) struct Sink {
    output: Output,
    name: String,
    /// What is renamed to what in the end.
    rename: Option<(PathBuf, PathBuf)>,
    may_replace: bool,
}

enum Output {
    RegularFile(File),
    Stream(Box<dyn AsyncWrite + Unpin>),
}

impl Sink {
    /// The file, or standard output for `-`.
    pub async fn create(path: &Path) -> Result<Self> {
        if path == Path::new("-") {
            return Ok(Self {
                output: Output::Stream(Box::new(tokio::io::stdout())),
                name: "standard output".into(),
                rename: None,
                may_replace: true,
            });
        }
        let name = path.display().to_string();
        let fail = |error: io::Error| cannot("write", &name, &error);
        let is_special = match fs::metadata(path).await {
            Ok(metadata) if metadata.is_dir() => {
                return Err(Error::invalid(format!("{name} is a directory: expected a file name")));
            }
            Ok(metadata) => !metadata.is_file(),
            Err(_) => false,
        };
        if is_special {
            let file = File::options().write(true).open(path).await.map_err(fail)?;
            return Ok(Self { output: Output::Stream(Box::new(file)), name, rename: None, may_replace: true });
        }
        let mut part = path.as_os_str().to_owned();
        part.push(format!(".part-{}", std::process::id()));
        let part = PathBuf::from(part);
        let file = File::create(&part).await.map_err(fail)?;
        Ok(Self { output: Output::RegularFile(file), name, rename: Some((part, path.to_owned())), may_replace: true })
    }

    /// Like [`create`](Self::create), but refuses a disk, and a file that exists now or when the new one is whole.
    pub async fn create_new(path: &Path) -> Result<Self> {
        let kind = fs::metadata(path).await.map(|metadata| metadata.file_type());
        // A dangling link also takes the name.
        let is_taken = kind.map_or_else(|_| path.is_symlink(), |kind| kind.is_file() || kind.is_block_device());
        if path != Path::new("-") && is_taken {
            return Err(Error::exists(format!("{} already exists", path.display())));
        }
        let mut sink = Self::create(path).await?;
        sink.may_replace = false;
        Ok(sink)
    }

    pub fn writer(&mut self) -> &mut (dyn AsyncWrite + Unpin) {
        match &mut self.output {
            Output::RegularFile(file) => file,
            Output::Stream(stream) => stream,
        }
    }

    /// Appends zeroes; in a regular file they are a hole.
    pub async fn write_zeroes(&mut self, length: u64) -> Result<()> {
        let written = async {
            match &mut self.output {
                _ if length == 0 => Ok(()),
                Output::RegularFile(file) => {
                    let end = file.seek(SeekFrom::Current(length.try_into().map_err(io::Error::other)?)).await?;
                    file.set_len(end).await
                }
                Output::Stream(stream) => {
                    let mut zeroes = BufReader::with_capacity(1 << 20, tokio::io::repeat(0).take(length));
                    tokio::io::copy_buf(&mut zeroes, stream).await.map(drop)
                }
            }
        };
        written.await.map_err(|error| cannot("write", &self.name, &error))
    }

    /// Like [`finish`](Self::finish), and a regular file and its name survive a power loss.
    pub async fn finish_durably(mut self) -> Result<()> {
        let (name, path) = (self.name.clone(), self.rename.as_ref().map(|(_, whole)| whole.clone()));
        let fail = |error: io::Error| cannot("write", &name, &error);
        if let Output::RegularFile(file) = &mut self.output {
            file.flush().await.map_err(fail)?;
            file.sync_all().await.map_err(fail)?;
        }
        self.finish().await?;
        let Some(path) = path else { return Ok(()) };
        File::open(path.with_file_name(".")).await.map_err(fail)?.sync_all().await.map_err(fail)
    }

    pub async fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.writer().write_all(bytes).await.map_err(|error| cannot("write", &self.name, &error))
    }

    /// Puts the file in its place.
    pub async fn finish(mut self) -> Result<()> {
        let flushed = self.writer().flush().await;
        let fail = |error: io::Error| cannot("write", &self.name, &error);
        flushed.map_err(fail)?;
        let Some((part, whole)) = self.rename.clone() else { return Ok(()) };
        let renamed = if self.may_replace {
            fs::rename(part, whole).await
        } else {
            spawn_blocking(move || rename_if_absent(&part, &whole)).await.unwrap_or_else(|error| Err(error.into()))
        };
        renamed.map_err(fail)?;
        self.rename = None;
        Ok(())
    }
}

impl Drop for Sink {
    fn drop(&mut self) {
        if let Some((part, _)) = &self.rename
            && let Err(error) = std::fs::remove_file(part)
        {
            tracing::warn!(%error, file = %part.display(), "cannot remove the partial download");
        }
    }
}

fn cannot(verb: &str, name: &str, error: &io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::NotFound => Error::not_found(format!("{name} does not exist")),
        io::ErrorKind::AlreadyExists => Error::exists(format!("{name} already exists")),
        io::ErrorKind::PermissionDenied => Error::denied(format!("cannot {verb} {name}: {error}")),
        io::ErrorKind::StorageFull => Error::full(format!("cannot {verb} {name}: {error}")),
        _ => Error::invalid(format!("cannot {verb} {name}: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_new_file_does_not_replace_one_that_has_appeared_meanwhile() -> Result<()> {
        let directory = tempfile::tempdir().unwrap();
        let (taken, free) = (directory.path().join("taken"), directory.path().join("free"));
        let (mut late, mut first) = (Sink::create_new(&taken).await?, Sink::create_new(&free).await?);
        late.write(b"late").await?;
        first.write(b"first").await?;
        std::fs::write(&taken, "kept").unwrap();
        assert_eq!(late.finish_durably().await.unwrap_err().kind, client::ErrorKind::Exists);
        first.finish_durably().await?;
        assert_eq!([taken, free].map(|path| std::fs::read_to_string(path).unwrap()), ["kept", "first"]);
        assert_eq!(directory.path().read_dir().unwrap().count(), 2);
        Ok(())
    }

    #[tokio::test]
    async fn a_new_file_does_not_replace_a_dangling_link() {
        let directory = tempfile::tempdir().unwrap();
        let link = directory.path().join("link");
        std::os::unix::fs::symlink("missing", &link).unwrap();
        assert_eq!(Sink::create_new(&link).await.err().unwrap().kind, client::ErrorKind::Exists);
    }
}
