//! Serves one file through FUSE. Data reaches the file at once, and the model decides when each reply is sent.

use std::{
    fs::File,
    io,
    os::unix::fs::FileExt,
    sync::{Arc, Condvar, Mutex, MutexGuard},
    thread,
    time::{Duration, UNIX_EPOCH},
};

use fuser::{
    Errno, FileAttr, FileHandle, FileType, Filesystem, INodeNo, InitFlags, KernelConfig, LockOwner, OpenFlags,
    ReplyAttr, ReplyData, ReplyEmpty, ReplyWrite, Request, WriteFlags,
};
use nix::fcntl::{FallocateFlags, fallocate};
use telemetry::clock::boot_clock_now;

use super::model::{Counters, DISK_BYTES, Job, Medium, Model, Operation};
use crate::figures::number;

type Reply = Box<dyn FnOnce() + Send>;

#[derive(Clone)]
pub(super) struct Image {
    file: Arc<File>,
    model: Arc<Mutex<Model<Reply>>>,
    submitted: Arc<Condvar>,
}

fn now() -> f64 {
    number(boot_clock_now().as_nanoseconds()) / 1e9
}

impl Image {
    /// Starts a thread that runs until the process ends.
    pub fn start(medium: Medium, file: File) -> Self {
        let image = Self { file: file.into(), model: Mutex::new(Model::new(medium)).into(), submitted: Arc::default() };
        let shared = image.clone();
        thread::spawn(move || shared.send_replies());
        image
    }

    pub fn counters(&self) -> Counters {
        self.model().counters
    }

    fn model(&self) -> MutexGuard<'_, Model<Reply>> {
        self.model.lock().expect("the model does not panic")
    }

    fn send_replies(&self) {
        loop {
            let mut model = self.model();
            let (replies, next) = model.advance(now());
            if replies.is_empty() {
                drop(self.submitted.wait_timeout(model, Duration::from_secs_f64((next - now()).clamp(0.0, 60.0))));
            } else {
                drop(model);
                replies.into_iter().for_each(|reply| reply());
            }
        }
    }

    fn submit(&self, operation: Operation, offset: u64, bytes: u32, reply: Reply) {
        self.model().submit(Job { operation, offset, bytes: bytes.into(), arrived: now(), reply: Some(reply) });
        self.submitted.notify_one();
    }
}

#[rustfmt::skip]
impl Filesystem for Image {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        let is_set = config.add_capabilities(InitFlags::FUSE_ASYNC_DIO).is_ok() && config.set_max_background(1024).is_ok();
        if is_set { Ok(()) } else { Err(io::Error::other("the kernel lacks asynchronous direct I/O for FUSE")) }
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let [atime, mtime, ctime, crtime] = [UNIX_EPOCH; 4];
        reply.attr(&Duration::from_secs(86_400), &FileAttr {
            ino, size: DISK_BYTES, blocks: 0, atime, mtime, ctime, crtime, kind: FileType::RegularFile, perm: 0o600,
            nlink: 1, uid: 0, gid: 0, rdev: 0, blksize: 4096, flags: 0,
        });
    }

    fn read(
        &self, _: &Request, _: INodeNo, _: FileHandle, offset: u64, size: u32, _: OpenFlags, _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let mut data = vec![0; size as usize];
        match self.file.read_exact_at(&mut data, offset) {
            Ok(()) => self.submit(Operation::Read, offset, size, Box::new(move || reply.data(&data))),
            Err(error) => reply.error(error.into()),
        }
    }

    fn write(
        &self, _: &Request, _: INodeNo, _: FileHandle, offset: u64, data: &[u8], _: WriteFlags, _: OpenFlags,
        _: Option<LockOwner>, reply: ReplyWrite,
    ) {
        let size = u32::try_from(data.len()).expect("the kernel bounds a write");
        match self.file.write_all_at(data, offset) {
            Ok(()) => self.submit(Operation::Write, offset, size, Box::new(move || reply.written(size))),
            Err(error) => reply.error(error.into()),
        }
    }

    fn fsync(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.submit(Operation::Flush, 0, 0, Box::new(move || reply.ok()));
    }

    fn fallocate(&self, _: &Request, _: INodeNo, _: FileHandle, offset: u64, length: u64, mode: fuser::FallocateFlags, reply: ReplyEmpty) {
        match fallocate(&self.file, FallocateFlags::from_bits_retain(mode.bits()), offset.cast_signed(), length.cast_signed()) {
            Ok(()) => reply.ok(),
            Err(errno) => reply.error(Errno::from_i32(errno as i32)),
        }
    }
}
