//! The process that serves one mapped device.
//!
//! After SIGTERM, the process finishes the requests that it has received, and releases the lock. After a crash, its
//! successor blocklists it within 10 s, and the kernel resends the unanswered requests within 30 s.

use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, ErrorKind, Write},
    mem::MaybeUninit,
    os::{fd::AsFd, unix::net::UnixStream},
    time::Duration,
};

use block::Image;
use client::{Error, Result};
use nix::libc;
use socket2::SockRef;

use super::{
    mapping::{Description, Mapping, RUN_DIRECTORY, failed},
    netlink::{Driver, Link},
    requests,
};

/// A killed predecessor releases its lock file and its socket some time after the signal.
const TAKEOVER_ATTEMPTS: usize = 30;
const TAKEOVER_PAUSE: Duration = Duration::from_millis(100);
/// Time for the requests in flight to finish, and for the lock to be released, at the end.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);
/// `PR_SET_IO_FLUSHER`.
const SET_IO_FLUSHER: libc::c_int = 57;

/// An image that is attached to a device.
#[derive(Debug)]
pub struct DeviceServer {
    image: Image,
    mapping: Mapping,
    driver: Driver,
    socket: UnixStream,
    lock_file: File,
}

impl DeviceServer {
    /// Attaches `image` to the device that waits for it, or else to a free device.
    ///
    /// If this process ends, the device's requests wait `reattach_timeout` for the next one.
    ///
    /// # Errors
    /// `Exists` if another process serves the image on this host, and `Denied` without `CAP_SYS_ADMIN`.
    pub async fn attach(image: Image, reattach_timeout: Duration) -> Result<Self> {
        let (driver, description) = (Driver::find().map_err(failed("map the image"))?, Description::of(&image).await?);
        let find =
            || Ok::<_, Error>(Mapping::list()?.into_iter().find(|found| found.description.key == description.key));
        let Some(lock_file) = lock(&description).await.map_err(failed("lock the device's lock file"))? else {
            let device = find()?.map_or_else(|| "a device".to_owned(), |mapping| mapping.device());
            return Err(Error::exists(format!("`{}` is already mapped to {device}", image.spec())));
        };
        avoid_reclaim_deadlock();
        let (mapping, socket) = match find()? {
            Some(mapping) if mapping.is_read_only() != description.read_only => {
                let mode = if mapping.is_read_only() { "read-only" } else { "writable" };
                return Err(Error::invalid(format!("{} is {mode}; map the image in the same mode", mapping.device())));
            }
            Some(mapping) => {
                let socket = take_over(driver, &mapping, reattach_timeout).await;
                let socket = socket.map_err(failed(&format!("take over {}", mapping.device())))?;
                (mapping, socket)
            }
            None => {
                let (socket, kernels) = UnixStream::pair().map_err(failed("create a socket pair"))?;
                let link = Link { backend: &description.to_backend(), socket: kernels.as_fd(), reattach_timeout };
                let index = driver.connect(&link, image.size(), description.read_only);
                (Mapping { index: index.map_err(failed("set up an NBD device"))?, description }, socket)
            }
        };
        Ok(Self { image, mapping, driver, socket, lock_file })
    }

    /// The device.
    pub fn mapping(&self) -> &Mapping {
        &self.mapping
    }

    /// Serves the device until it is unmapped or `stop` completes, and closes the image. After `stop`, the device
    /// stays and waits for another process.
    ///
    /// # Errors
    /// The failure of the socket, or of closing the image.
    pub async fn run(self, stop: impl Future<Output = ()>) -> Result<()> {
        let Self { image, mapping, driver, socket, lock_file } = self;
        let (stopping, stopped) = tokio::sync::oneshot::channel::<()>();
        let serve_and_close = requests::serve(&image, socket, mapping.is_read_only(), stopped);
        let give_up = async {
            stop.await;
            drop(stopping);
            platform::pause(SHUTDOWN_TIMEOUT).await;
        };
        let outcome = tokio::select! {
            outcome = serve_and_close => outcome,
            () = give_up => Err(Error::closed("stopped with requests in flight; the kernel will send them again")),
            never = follow_size(&image, driver, &mapping) => match never {},
        };
        drop(lock_file);
        outcome
    }
}

/// Locks the device's lock file for as long as the result is open. `None` if another process holds the lock.
async fn lock(description: &Description) -> io::Result<Option<File>> {
    fs::create_dir_all(RUN_DIRECTORY)?;
    let mut file = OpenOptions::new().create(true).append(true).open(description.lock_path())?;
    for _ in 0..TAKEOVER_ATTEMPTS {
        match file.try_lock() {
            Ok(()) => {
                return file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id())).map(|()| Some(file));
            }
            Err(TryLockError::WouldBlock) => platform::pause(TAKEOVER_PAUSE).await,
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
    Ok(None)
}

async fn take_over(driver: Driver, mapping: &Mapping, reattach_timeout: Duration) -> io::Result<UnixStream> {
    let backend = &mapping.description.to_backend();
    for _ in 0..TAKEOVER_ATTEMPTS {
        let (socket, kernels) = UnixStream::pair()?;
        driver.reconnect(mapping.index, &Link { backend, socket: kernels.as_fd(), reattach_timeout })?;
        drop(kernels);
        // The other end is closed now, unless the kernel has kept it.
        let flags = libc::MSG_PEEK | libc::MSG_DONTWAIT;
        match SockRef::from(&socket).recv_with_flags(&mut [MaybeUninit::uninit()], flags) {
            Ok(0) => platform::pause(TAKEOVER_PAUSE).await,
            Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
            _ => return Ok(socket),
        }
    }
    Err(io::Error::other("the kernel still uses the socket of another process"))
}

/// Tells the kernel the image's size now, because it may have changed while the device had no server, and after
/// every resize.
async fn follow_size(image: &Image, driver: Driver, mapping: &Mapping) -> std::convert::Infallible {
    let mut told = None;
    loop {
        let (revision, size) = (image.revision(), image.size());
        if told.replace(size) != Some(size) {
            let (index, backend) = (mapping.index, mapping.description.to_backend());
            let resized = tokio::task::spawn_blocking(move || driver.resize(index, &backend, size)).await;
            if let Err(error) = resized.map_err(io::Error::other).flatten() {
                tracing::warn!(device = mapping.device(), size, %error, "cannot resize the device");
            }
        }
        if image.changed(revision).await.is_err() {
            // The image is closed or fenced, which the requests report.
            std::future::pending::<!>().await;
        }
    }
}

/// Keeps this thread's allocations from waiting for the write-back of pages, which may need this very thread.
fn avoid_reclaim_deadlock() {
    let (enable, unused): (libc::c_ulong, libc::c_ulong) = (1, 0);
    // SAFETY: the call takes no pointers.
    if unsafe { libc::prctl(SET_IO_FLUSHER, enable, unused, unused, unused) } != 0 {
        tracing::warn!(error = %io::Error::last_os_error(), "the device may stall under memory pressure");
    }
}
