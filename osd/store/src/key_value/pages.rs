//! Reads and rewrites the pages of a file on a disk that may have bad sectors (decision 0610).
//!
//! A bad sector fails every read of its folio in the page cache, which can have hundreds of pages. It also fails a write
//! of a part of its block, because the kernel reads the block first.

use std::{
    cell::OnceCell,
    fs::File,
    io,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::Path,
};

use nix::fcntl::{OFlag, PosixFadviseAdvice, posix_fadvise};
use platform::is_bad_sector;

use crate::device::AlignedBuffer;

pub(super) const PAGE_BYTES: usize = 4096;

/// Reads through the page cache until the first I/O error, and page by page from the disk afterwards.
pub(super) struct PageReader<'a> {
    path: &'a Path,
    file: File,
    /// Set at the first I/O error. `None` inside if the file system refuses `O_DIRECT`.
    direct: OnceCell<Option<File>>,
}

/// Makes later reads come from the disk. A folio that has failed once would otherwise fail as a whole again.
pub(super) fn drop_cache(file: &File) -> io::Result<()> {
    Ok(posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?)
}

impl<'a> PageReader<'a> {
    pub fn open(path: &'a Path) -> io::Result<Self> {
        Ok(Self { path, file: File::open(path)?, direct: OnceCell::new() })
    }

    /// Fills `page`, which has at most [`PAGE_BYTES`], from the start of a page.
    pub fn read(&self, page: &mut [u8], offset: u64) -> io::Result<()> {
        if self.direct.get().is_none() {
            match self.file.read_exact_at(page, offset) {
                Err(error) if is_bad_sector(&error) => {
                    drop_cache(&self.file)?;
                    posix_fadvise(&self.file, 0, 0, PosixFadviseAdvice::POSIX_FADV_RANDOM)?;
                }
                outcome => return outcome,
            }
        }
        let open = || File::options().read(true).custom_flags(OFlag::O_DIRECT.bits()).open(self.path).ok();
        let mut buffer = AlignedBuffer::zeroed(PAGE_BYTES);
        match self.direct.get_or_init(open).as_ref().map(|direct| direct.read_at(&mut buffer, offset)) {
            Some(Ok(length)) if length >= page.len() => {
                page.copy_from_slice(&buffer[..page.len()]);
                Ok(())
            }
            Some(Err(error)) if is_bad_sector(&error) => Err(error),
            _ => self.file.read_exact_at(page, offset),
        }
    }

    /// The whole file with zeros for its unreadable pages, and the offsets of those pages.
    pub fn read_around_damage(&self) -> io::Result<(Vec<u8>, Vec<usize>)> {
        let length = usize::try_from(self.file.metadata()?.len()).map_err(io::Error::other)?;
        let (mut content, mut unreadable) = (vec![0; length], Vec::new());
        for (offset, page) in (0..).step_by(PAGE_BYTES).zip(content.chunks_mut(PAGE_BYTES)) {
            match self.read(page, offset as u64) {
                Err(error) if is_bad_sector(&error) => {
                    page.fill(0);
                    unreadable.push(offset);
                }
                outcome => outcome?,
            }
        }
        Ok((content, unreadable))
    }
}

/// Overwrites ascending pages durably. Adjacent ones go in one write, because a file system's block may have several.
///
/// With `final_length`, the file never grows again. Its last page is then written whole, and cut to that length.
pub(super) fn overwrite(path: &Path, pages: &[(u64, Vec<u8>)], final_length: Option<u64>) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    let write = |run: &[(u64, Vec<u8>)]| {
        let mut bytes: Vec<u8> = run.iter().flat_map(|(_, page)| page).copied().collect();
        if final_length.is_some() {
            bytes.resize(bytes.len().next_multiple_of(PAGE_BYTES), 0);
        }
        file.write_all_at(&bytes, run[0].0)
    };
    pages.chunk_by(|one, next| one.0 + PAGE_BYTES as u64 == next.0).try_for_each(write)?;
    file.sync_data()?;
    final_length.map_or(Ok(()), |length| file.set_len(length))?;
    file.sync_all()?;
    drop_cache(&file)
}
