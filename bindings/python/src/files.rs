//! The POSIX file system.

use std::{sync::Arc, time::Duration};

use bytes::BytesMut;
use filesystem::{Attr, Credentials, Errno, Handle, InodeId, MountOptions, SetAttr};
use nix::{libc, unistd};
use pyo3::prelude::*;
use tokio::sync::Mutex;

use crate::{
    call::{Driver, Reply, closable_methods},
    failure::{Failure, raise},
    values::{Data, Name, Path},
};

/// Bytes that one request reads.
const READ_BYTES: usize = 16 << 20;

/// A mount, shared by its handle and its open files. Dropping it unmounts in the background.
struct Mount {
    driver: Driver,
    library: filesystem::FileSystem,
    caller: Credentials,
}

impl Drop for Mount {
    fn drop(&mut self) {
        let library = self.library.clone();
        self.driver.clean_up(async move { library.unmount().await });
    }
}

impl Mount {
    async fn find(&self, path: &[u8], follow_last: bool) -> filesystem::Result<Attr> {
        self.library.walk(self.library.root(), path, follow_last, &self.caller).await
    }

    /// The directory that holds the last component of `path`, and that component.
    async fn entry<'a>(&self, path: &'a [u8]) -> filesystem::Result<(InodeId, &'a [u8])> {
        let end = path.iter().rposition(|byte| *byte != b'/').ok_or(Errno(libc::EINVAL))? + 1;
        let start = path[..end].iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1);
        Ok((self.find(&[b"/", &path[..start]].concat(), true).await?.id, &path[start..end]))
    }

    async fn open(&self, path: &[u8], flags: i32, permissions: u32) -> filesystem::Result<(InodeId, Handle)> {
        if flags & libc::O_EXCL == 0 {
            match self.find(path, true).await {
                Ok(found) => return Ok((found.id, self.library.open(found.id, flags, &self.caller).await?)),
                Err(Errno(libc::ENOENT)) if flags & libc::O_CREAT != 0 => {}
                Err(errno) => return Err(errno),
            }
        }
        let (parent, name) = self.entry(path).await?;
        let (created, handle) = self.library.create(parent, name, permissions, 0, flags, &self.caller).await?;
        Ok((created.id, handle))
    }
}

/// The flags for a mode of Python's `open`.
fn open_flags(mode: &str) -> client::Result<i32> {
    let access = if mode.contains('+') { libc::O_RDWR } else { libc::O_WRONLY };
    match mode.replacen('b', "", 1).as_str() {
        "r" => Ok(libc::O_RDONLY),
        "r+" => Ok(access),
        "w" | "w+" => Ok(access | libc::O_CREAT | libc::O_TRUNC),
        "a" | "a+" => Ok(access | libc::O_CREAT | libc::O_APPEND),
        "x" | "x+" => Ok(access | libc::O_CREAT | libc::O_EXCL),
        _ => {
            Err(client::Error::invalid(format!("invalid mode `{mode}`: expected r, w, a or x, and optionally b and +")))
        }
    }
}

/// The attributes of a file. `mode` includes the type, as the module `stat` expects.
#[pyclass(frozen, get_all, module = "ika")]
#[derive(Debug)]
pub(crate) struct FileStat {
    inode: u64,
    mode: u32,
    links: u32,
    uid: u32,
    gid: u32,
    size: u64,
    modified: f64,
}

#[pymethods]
impl FileStat {
    fn __repr__(&self) -> String {
        format!("{self:?}")
    }
}

/// A mounted file system. Paths start at the mounted directory, and the process's user and groups are the caller.
#[pyclass(frozen, module = "ika")]
pub(crate) struct FileSystem {
    driver: Driver,
    mount: Arc<Mount>,
}

impl FileSystem {
    pub async fn mount(
        driver: Driver,
        cluster: &client::Cluster,
        name: &str,
        options: MountOptions,
        timeout: Option<Duration>,
    ) -> client::Result<Self> {
        let groups = unistd::getgroups().map_err(|error| client::Error::internal(format!("getgroups: {error}")))?;
        let groups = groups.into_iter().map(u32::from).collect();
        let caller = Credentials::new(unistd::geteuid().into(), unistd::getegid().into(), groups);
        let mounting = filesystem::FileSystem::mount(cluster, name, options);
        let late = |_| client::Error::retry(format!("no metadata server of `{name}` replied in time"));
        let library = tokio::time::timeout(timeout.unwrap_or(Duration::MAX), mounting).await.map_err(late)??;
        Ok(Self { driver, mount: Arc::new(Mount { driver, library, caller }) })
    }
}

async fn naming<T>(path: Name, request: impl Future<Output = filesystem::Result<T>>) -> Result<T, Failure> {
    request.await.map_err(|errno| Failure::File(errno, path))
}

/// Makes a future from the body of a request on a path.
macro_rules! on_path {
    ($this:ident, $mount:ident, $path:ident, $body:block) => {{
        let ($mount, Path(name)) = (Arc::clone(&$this.mount), $path);
        let $path = name.0.clone();
        naming(name, async move $body)
    }};
}

closable_methods!(
    impl FileSystem {
        /// Opens a file for binary I/O with a mode of the built-in `open`. No umask applies to `permissions`.
        #[pyo3(signature = (path, mode = "r", *, permissions = 0o644))]
        fn open(&self, py: Python<'_>, path: Path, mode: &str, permissions: u32) -> Reply {
            let (driver, flags) = (self.driver, open_flags(mode).map_err(raise)?);
            let request = on_path!(self, mount, path, {
                let (id, handle) = mount.open(&path, flags, permissions).await?;
                let appends = flags & libc::O_APPEND != 0;
                let (access, position) = (flags & libc::O_ACCMODE, Mutex::new(Some(0)));
                let file = Arc::new(OpenFile { mount, path: Name(path), id, handle, access, appends, position });
                if appends {
                    *file.position.lock().await = Some(file.size().await?);
                }
                Ok(File { driver, file })
            });
            driver.run(py, request)
        }

        /// Describes a file.
        #[pyo3(signature = (path, *, follow_symlinks = true))]
        fn stat(&self, py: Python<'_>, path: Path, follow_symlinks: bool) -> Reply {
            let request = on_path!(self, mount, path, {
                let Attr { id, kind, mode, nlink, uid, gid, size, mtime, .. } = mount.find(&path, follow_symlinks).await?;
                let modified = mtime.seconds as f64 + f64::from(mtime.nanoseconds) / 1e9;
                Ok(FileStat { inode: id.ino, mode: kind.mode_bits() | mode, links: nlink, uid, gid, size, modified })
            });
            self.driver.run(py, request)
        }

        /// Lists the names in a directory, without `.` and `..`, in no useful order.
        fn listdir(&self, py: Python<'_>, path: Path) -> Reply {
            let request = on_path!(self, mount, path, {
                let (id, mut names, mut position) = (mount.find(&path, true).await?.id, Vec::new(), 0);
                loop {
                    let page = mount.library.read_dir(id, position, &mount.caller).await?;
                    let Some(last) = page.last() else { return Ok(names) };
                    position = last.next;
                    names.extend(page.into_iter().map(|entry| entry.name).filter(|name| name != b"." && name != b"..").map(Name));
                }
            });
            self.driver.run(py, request)
        }

        /// Creates a directory.
        #[pyo3(signature = (path, permissions = 0o755))]
        fn mkdir(&self, py: Python<'_>, path: Path, permissions: u32) -> Reply {
            let request = on_path!(self, mount, path, {
                let (parent, name) = mount.entry(&path).await?;
                mount.library.mkdir(parent, name, permissions, 0, &mount.caller).await.map(drop)
            });
            self.driver.change(py, request)
        }

        /// Removes an empty directory.
        fn rmdir(&self, py: Python<'_>, path: Path) -> Reply {
            let request = on_path!(self, mount, path, {
                let (parent, name) = mount.entry(&path).await?;
                mount.library.rmdir(parent, name, &mount.caller).await
            });
            self.driver.change(py, request)
        }

        /// Removes a file or a symbolic link.
        fn remove(&self, py: Python<'_>, path: Path) -> Reply {
            let request = on_path!(self, mount, path, {
                let (parent, name) = mount.entry(&path).await?;
                mount.library.check_slash(&path, parent, name, &mount.caller).await?;
                mount.library.unlink(parent, name, &mount.caller).await
            });
            self.driver.change(py, request)
        }

        /// Atomically renames a file or a directory, and replaces the target.
        fn rename(&self, py: Python<'_>, path: Path, new_path: Path) -> Reply {
            let request = on_path!(self, mount, path, {
                let ((parent, name), (new_parent, new_name)) = (mount.entry(&path).await?, mount.entry(&new_path.0.0).await?);
                mount.library.check_slash(&path, parent, name, &mount.caller).await?;
                mount.library.check_slash(&new_path.0.0, parent, name, &mount.caller).await?;
                mount.library.rename(parent, name, new_parent, new_name, 0, &mount.caller).await
            });
            self.driver.change(py, request)
        }

        /// Creates a symbolic link at `path`.
        fn symlink(&self, py: Python<'_>, target: Path, path: Path) -> Reply {
            let request = on_path!(self, mount, path, {
                let (parent, name) = mount.entry(&path).await?;
                mount.library.symlink(parent, name, &target.0.0, &mount.caller).await.map(drop)
            });
            self.driver.change(py, request)
        }

        /// Reads the target of a symbolic link.
        fn readlink(&self, py: Python<'_>, path: Path) -> Reply {
            let request = on_path!(self, mount, path, {
                mount.library.readlink(mount.find(&path, false).await?.id).await.map(Name)
            });
            self.driver.run(py, request)
        }

        /// Sets the permission bits.
        fn chmod(&self, py: Python<'_>, path: Path, permissions: u32) -> Reply {
            let request = on_path!(self, mount, path, {
                let changes = SetAttr { mode: Some(permissions & 0o7777), ..SetAttr::default() };
                mount.library.setattr(mount.find(&path, true).await?.id, &changes, None, &mount.caller).await.map(drop)
            });
            self.driver.change(py, request)
        }

        /// Writes all buffered data and ends the session. The open files become unusable.
        fn close(&self, py: Python<'_>) -> Reply {
            let library = self.mount.library.clone();
            self.driver.change(py, naming(Name(b"/".to_vec()), async move { library.unmount().await }))
        }
    }
);

/// Dropping it closes the file in the background.
struct OpenFile {
    mount: Arc<Mount>,
    path: Name,
    id: InodeId,
    handle: Handle,
    /// `O_RDONLY`, `O_WRONLY` or `O_RDWR`.
    access: i32,
    appends: bool,
    /// `None` once the file is closed. The lock makes the calls on one file run in turn.
    position: Mutex<Option<u64>>,
}

impl OpenFile {
    /// The library's `EBADF` for the wrong access mode would be raised as `ClosedError`.
    fn refuse_if(&self, access: i32) -> filesystem::Result<()> {
        if self.access == access { Err(Errno(libc::EINVAL)) } else { Ok(()) }
    }

    async fn size(&self) -> filesystem::Result<u64> {
        Ok(self.mount.library.getattr(self.id).await?.size)
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        if self.position.get_mut().is_some() {
            let (mount, handle) = (Arc::clone(&self.mount), self.handle);
            self.mount.driver.clean_up(async move { mount.library.close(handle).await });
        }
    }
}

/// An open file with a position. Written data is durable after `fsync` or `close`.
#[pyclass(frozen, module = "ika")]
pub(crate) struct File {
    driver: Driver,
    file: Arc<OpenFile>,
}

/// Makes a future from the body of a request on an open file.
macro_rules! on_file {
    ($this:ident, $file:ident, $position:pat, $body:block) => {{
        let $file = Arc::clone(&$this.file);
        naming($file.path.clone(), async move {
            let mut position = $file.position.lock().await;
            let $position = position.as_mut().ok_or(Errno(libc::EBADF))?;
            $body
        })
    }};
}

closable_methods!(
    impl File {
        /// Reads `length` bytes, or fewer at the end of the file. A negative length reads to the end.
        #[pyo3(signature = (length = -1))]
        fn read(&self, py: Python<'_>, length: isize) -> Reply {
            let length = usize::try_from(length).unwrap_or(usize::MAX);
            let request = on_file!(self, file, position, {
                file.refuse_if(libc::O_WRONLY)?;
                let mut data = BytesMut::new();
                while data.len() < length {
                    let (offset, wanted) = (*position + data.len() as u64, (length - data.len()).min(READ_BYTES));
                    let part = file.mount.library.read(file.handle, offset, wanted).await?;
                    data.extend_from_slice(&part);
                    if part.len() < wanted {
                        break;
                    }
                }
                *position += data.len() as u64;
                Ok(Data(data.freeze()))
            });
            self.driver.run(py, request)
        }

        /// Writes all of `data`, and returns its length.
        fn write(&self, py: Python<'_>, data: Data) -> Reply {
            let request = on_file!(self, file, position, {
                file.refuse_if(libc::O_RDONLY)?;
                let mut rest = &data.0[..];
                while !rest.is_empty() {
                    let written = file.mount.library.write(file.handle, *position, rest).await?;
                    (rest, *position) = (&rest[written..], *position + written as u64);
                }
                if file.appends {
                    *position = file.size().await?;
                }
                Ok(data.0.len())
            });
            self.driver.run(py, request)
        }

        /// Moves the position from the start (0), the position (1) or the end (2), and returns the new position.
        #[pyo3(signature = (offset, whence = 0))]
        fn seek(&self, py: Python<'_>, offset: i64, whence: i32) -> Reply {
            let request = on_file!(self, file, position, {
                let base = match whence {
                    libc::SEEK_SET => 0,
                    libc::SEEK_CUR => *position,
                    libc::SEEK_END => file.size().await?,
                    _ => return Err(Errno(libc::EINVAL)),
                };
                let target = base.checked_add_signed(offset).filter(|target| i64::try_from(*target).is_ok());
                *position = target.ok_or(Errno(libc::EINVAL))?;
                Ok(*position)
            });
            self.driver.run(py, request)
        }

        /// Returns the position.
        fn tell(&self, py: Python<'_>) -> Reply {
            self.seek(py, 0, libc::SEEK_CUR)
        }

        /// Shortens the file, or extends it with zeroes.
        fn truncate(&self, py: Python<'_>, size: u64) -> Reply {
            let request = on_file!(self, file, _, {
                file.refuse_if(libc::O_RDONLY)?;
                let (Mount { library, caller, .. }, changes) = (&*file.mount, SetAttr { size: Some(size), ..SetAttr::default() });
                library.setattr(file.id, &changes, Some(file.handle), caller).await.map(drop)
            });
            self.driver.change(py, request)
        }

        /// Makes the written data durable.
        fn fsync(&self, py: Python<'_>) -> Reply {
            self.driver.change(py, on_file!(self, file, _, { file.mount.library.fsync(file.handle).await }))
        }

        /// Makes the written data durable and closes the file. Closing it again does nothing.
        fn close(&self, py: Python<'_>) -> Reply {
            let file = Arc::clone(&self.file);
            let request = naming(file.path.clone(), async move {
                let mut position = file.position.lock().await;
                if position.is_none() {
                    return Ok(());
                }
                let closed = file.mount.library.close(file.handle).await;
                *position = None;
                closed
            });
            self.driver.change(py, request)
        }
    }
);
