//! A growing device that continues in a further file when it reaches the largest file size, as at 16 TiB on ext4
//! (decision 0653).
//!
//! ```text
//! block            bytes 0 to N of the device
//! block.N          bytes N to M
//! block.M          …
//! ```
//!
//! Invariant: a file has its final length durably before its successor exists, so that length names the successor. A
//! crash leaves at most an empty last file. If a file is missing, the device is smaller than its superblock requires.

use std::{
    fs::File,
    path::{Path, PathBuf},
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use types::{DeviceCounts, Error, Result};

use super::{AlignedBuffer, BlockDevice, FileDevice, ReadDone, ReadQueue, position, read_at_once};

/// Each file has a thread for reads. On ext4, this many hold 1 PiB.
const FILES_MAX: usize = 64;

/// One file and its successors. Offsets are relative to the start of this file.
pub(super) struct Chain {
    file: FileDevice,
    first_path: PathBuf,
    /// The bytes and the number of the files before this one.
    before: (u64, usize),
    next: OnceLock<Box<Chain>>,
    may_continue: AtomicBool,
}

impl Chain {
    /// Opens the successors of the file at `path`.
    pub fn open(file: FileDevice, path: &Path) -> Result<Self> {
        // A successor belongs beside the file itself, and not beside a link to it.
        let resolved = path.canonicalize();
        Self::link(
            file,
            resolved.map_err(|error| Error::closed(format!("resolve {}: {error}", path.display())))?,
            (0, 0),
        )
    }

    fn link(file: FileDevice, first_path: PathBuf, before: (u64, usize)) -> Result<Self> {
        let chain = Self { file, first_path, before, next: OnceLock::new(), may_continue: AtomicBool::new(false) };
        if chain.next_path().is_some_and(|path| path.exists()) {
            chain.open_next()?;
        }
        Ok(chain)
    }

    /// `None` if this file can have no successor.
    fn next_path(&self) -> Option<PathBuf> {
        let ((start, files), size) = (self.before, self.file.size_bytes());
        (size > 0 && files + 1 < FILES_MAX).then(|| self.first_path.with_added_extension((start + size).to_string()))
    }

    fn open_next(&self) -> Result<()> {
        let file = FileDevice::open(&self.next_path().expect("the caller has found or created the file"))?;
        let next =
            Self::link(file, self.first_path.clone(), (self.before.0 + self.file.size_bytes(), self.before.1 + 1))?;
        assert!(self.next.set(Box::new(next)).is_ok(), "only one thread grows a device");
        Ok(())
    }

    fn create_next(&self, path: &Path) -> Result<()> {
        self.file.fix_length()?;
        let created = File::options().append(true).create(true).open(path).and_then(|file| file.sync_all());
        let listed = created.and_then(|()| File::open(path.with_file_name("."))?.sync_all());
        listed.map_err(|error| Error::closed(format!("create {}: {error}", path.display())))?;
        tracing::info!("the store has reached the largest file size, and continues in {}", path.display());
        self.open_next()
    }

    /// For a range that ends behind this file: the successor, the range's bytes in this file, and the offset of the rest.
    fn beyond(&self, offset: u64, length: u64) -> Option<(&Self, u64, u64)> {
        let (next, size) = (self.next.get()?, self.file.size_bytes());
        (offset + length > size).then(|| (&**next, size.saturating_sub(offset), offset.saturating_sub(size)))
    }

    /// Calls `each` with the file, the offset in it, the offset in the range and the length of each part of a range.
    fn for_parts(
        &self,
        mut offset: u64,
        length: u64,
        mut each: impl FnMut(&FileDevice, u64, u64, u64) -> Result<()>,
    ) -> Result<()> {
        let (mut link, mut done) = (self, 0);
        while let Some((next, own, rest)) = link.beyond(offset, length - done) {
            if own > 0 {
                each(&link.file, offset, done, own)?;
            }
            (link, offset, done) = (next, rest, done + own);
        }
        each(&link.file, offset, done, length - done)
    }

    fn links(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |link| link.next.get().map(|next| &**next))
    }
}

impl BlockDevice for Chain {
    fn name(&self) -> String {
        self.file.name()
    }

    fn size_bytes(&self) -> u64 {
        self.links().map(|link| link.file.size_bytes()).sum()
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<()> {
        self.for_parts(offset, buffer.len() as u64, |file, at, from, length| {
            file.read(at, &mut buffer[position(from)..position(from + length)])
        })
    }

    fn reads_alone(&self) -> bool {
        self.file.reads_alone()
    }

    fn begin_read(&self, offset: u64, buffer: AlignedBuffer, queue: Option<&mut ReadQueue>, done: ReadDone) {
        match self.beyond(offset, buffer.len() as u64) {
            None => self.file.begin_read(offset, buffer, queue, done),
            Some((next, 0, rest)) => next.begin_read(rest, buffer, queue, done),
            Some(_) => read_at_once(self, offset, buffer, done),
        }
    }

    fn write(&self, offset: u64, buffer: &[u8]) -> Result<()> {
        self.for_parts(offset, buffer.len() as u64, |file, at, from, length| {
            file.write(at, &buffer[position(from)..position(from + length)])
        })
    }

    fn write_many(&self, writes: &[(u64, &[u8])]) -> Result<()> {
        let Some(next) = self.next.get() else { return self.file.write_many(writes) };
        let (mut here, mut later) = (Vec::new(), Vec::new());
        for &(offset, buffer) in writes {
            match self.beyond(offset, buffer.len() as u64) {
                None => here.push((offset, buffer)),
                Some((_, own, rest)) => {
                    let (head, tail) = buffer.split_at(position(own));
                    here.extend((own > 0).then_some((offset, head)));
                    later.push((rest, tail));
                }
            }
        }
        let batches: [(&dyn BlockDevice, _); 2] = [(&self.file, here), (&**next, later)];
        batches.iter().filter(|(_, batch)| !batch.is_empty()).try_for_each(|(device, batch)| device.write_many(batch))
    }

    fn flush(&self) -> Result<()> {
        self.links().try_for_each(|link| link.file.flush())
    }

    fn write_durably(&self, offset: u64, buffer: &[u8]) -> Result<()> {
        self.for_parts(offset, buffer.len() as u64, |file, at, from, length| {
            file.write_durably(at, &buffer[position(from)..position(from + length)])
        })
    }

    fn discard(&self, offset: u64, length: u64) -> Result<()> {
        self.for_parts(offset, length, |file, at, _, length| file.discard(at, length))
    }

    fn reserve(&self, offset: u64, length: u64) -> Result<()> {
        let reserve = || self.for_parts(offset, length, |file, at, _, length| file.reserve(at, length));
        reserve().or_else(|error| {
            let last = self.links().last().expect("a chain has a file");
            match last.next_path().filter(|_| last.file.is_at_size_limit() && self.may_continue.load(Ordering::Relaxed))
            {
                Some(path) => last.create_next(&path).and_then(|()| reserve()),
                None => Err(error),
            }
        })
    }

    fn allow_further_files(&self) {
        self.may_continue.store(true, Ordering::Relaxed);
    }

    fn available_bytes(&self) -> Result<u64> {
        self.file.available_bytes()
    }

    fn counts(&self) -> DeviceCounts {
        self.links().map(|link| link.file.counts()).reduce(super::sum_of_counts).expect("a chain has a file")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;

    use types::SeededRandom;

    use super::*;

    const BLOCK: u64 = 4096;

    fn open(path: &Path) -> Chain {
        Chain::open(FileDevice::open(path).unwrap(), path).unwrap()
    }

    /// Files of two blocks each.
    fn create(path: &Path, files: usize) -> Chain {
        FileDevice::create_file(path, 2 * BLOCK).unwrap();
        let chain = open(path);
        for _ in 1..files {
            let last = chain.links().last().unwrap();
            last.create_next(&last.next_path().unwrap()).unwrap();
            chain.reserve(chain.size_bytes() - BLOCK, 3 * BLOCK).unwrap();
        }
        chain
    }

    #[test]
    fn requests_cross_the_ends_of_files_and_a_missing_file_shortens_the_device() {
        tests_kit::for_each_seed(1..2, |seed| {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("block");
            let (chain, mut random, mut model) =
                (create(&path, 4), SeededRandom::new(seed), vec![0; position(8 * BLOCK)]);
            let mut any_range = || {
                let first = random.below(8);
                (first * BLOCK, AlignedBuffer::zeroed(position((1 + random.below(8 - first)) * BLOCK)))
            };
            for round in 0..100_u8 {
                let (offset, mut buffer) = any_range();
                buffer.chunks_mut(position(BLOCK)).zip(round..).for_each(|(block, byte)| block.fill(byte));
                match round % 4 {
                    0 => chain.write(offset, &buffer).unwrap(),
                    1 => chain.write_durably(offset, &buffer).unwrap(),
                    2 => chain.write_many(&[(offset, &buffer[..])]).unwrap(),
                    _ => chain.discard(offset, buffer.len() as u64).map(|()| buffer.fill(0)).unwrap(),
                }
                model[position(offset)..][..buffer.len()].copy_from_slice(&buffer);
                let ((offset, buffer), (done, read)) = (any_range(), sync_channel(1));
                chain.begin_read(offset, buffer, None, Box::new(move |filled| done.send(filled).unwrap()));
                assert!(model[position(offset)..].starts_with(&read.recv().unwrap().unwrap()), "round {round}");
            }
            drop(chain);
            let names = ["block", "block.8192", "block.16384", "block.24576"].map(|name| path.with_file_name(name));
            assert!(names.iter().flat_map(|file| std::fs::read(file).unwrap()).eq(model), "the stored form is fixed");
            assert_eq!(open(&path).size_bytes(), 8 * BLOCK);
            std::fs::remove_file(&names[2]).unwrap();
            assert_eq!(open(&path).size_bytes(), 4 * BLOCK);
        });
    }

    #[test]
    fn the_number_of_files_is_limited() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(create(&directory.path().join("block"), FILES_MAX).links().last().unwrap().next_path(), None);
    }
}
