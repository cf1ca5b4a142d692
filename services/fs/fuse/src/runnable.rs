//! Finds the threads that the scheduler may have stopped in the middle of using a file (decision 0531).
//!
//! A thread that finds its pages in the cache makes no request, so only a search of `/proc` shows it.
//!
//! The mount waits at most 2 s for a thread that gets no CPU. For a thread that it cannot see or may not inspect, it
//! waits 20 ms for a size or a page, and 0.1 s for a name. If another host changes the size meanwhile, that thread can
//! read zeros at the old or the new end, and a name can stay stale for a second.
//!
//! Before Linux 6.16, the kernel does not report a mapped page that it is about to write back. The mount misses it if a
//! thread is delayed as above or in `close` or `truncate`, or behind 2 s of other write-backs.
//!
//! The kernel changes a file's size and link count for its own host's calls without holding back the readers. A read
//! can return zeros at the end of the file if it overlaps a truncation on the same host, or a write, `link`, `rename`
//! or `unlink` on the same host while another host changes the size too. So can a read whose thread is preempted while
//! the same host extends the file, unless that is a `read` during an `O_APPEND` or `O_DIRECT` write.

use std::{collections::BTreeSet, fs, io, sync::Arc};

use tokio::{sync::Mutex, task::spawn_blocking, time::Instant};

use crate::callers::Caller;

/// A process with more descriptors counts as a user of every file.
const DESCRIPTORS_MAX: usize = 1024;

/// A process with its runnable threads.
#[derive(Debug)]
struct User {
    threads: Vec<u32>,
    /// The inode numbers of its open files, if they are known.
    files: Option<BTreeSet<u64>>,
}

#[derive(Debug)]
struct Search {
    started: Instant,
    users: Vec<User>,
}

/// Callers share a search that has started after their calls.
#[derive(Debug, Default, Clone)]
pub(crate) struct Runnable(Arc<Mutex<Option<Search>>>);

impl Runnable {
    /// The threads that run or wait for a CPU, and may have a file with this inode number open.
    pub async fn users_of(&self, ino: u64) -> Vec<u32> {
        let called = Instant::now();
        let mut newest = self.0.lock().await;
        if newest.as_ref().is_none_or(|search| search.started <= called) {
            let started = Instant::now();
            *newest = spawn_blocking(search).await.ok().map(|users| Search { started, users });
        }
        let users = newest.iter().flat_map(|search| &search.users);
        let users = users.filter(|user| user.files.as_ref().is_none_or(|files| files.contains(&ino)));
        users.flat_map(|user| user.threads.iter().copied()).collect()
    }
}

/// The entries of a directory whose names are numbers.
fn numbers(directory: &str) -> io::Result<impl Iterator<Item = u32> + use<>> {
    Ok(fs::read_dir(directory)?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()))
}

fn search() -> Vec<User> {
    let is_runnable = |&thread: &u32| Caller::read(thread).is_some_and(|caller| caller.is_runnable());
    let user = |process| {
        let threads: Vec<_> = numbers(&format!("/proc/{process}/task")).ok()?.filter(is_runnable).collect();
        // A thread that has ended uses no file. One that this process may not inspect counts as not visible.
        let (thread, descriptors) =
            threads.iter().find_map(|&thread| Some((thread, numbers(&format!("/proc/{thread}/fdinfo")).ok()?)))?;
        Some(User { threads, files: open_files(thread, descriptors.take(DESCRIPTORS_MAX + 1).collect()) })
    };
    let processes = numbers("/proc").ok().filter(|_| Caller::is_own_namespace()).into_iter().flatten();
    processes.filter(|&process| process != std::process::id()).filter_map(user).collect()
}

/// `None` for a thread of the kernel, which has no descriptors, and before Linux 5.14. A `stat` of the descriptors
/// would wait for this mount.
fn open_files(thread: u32, descriptors: Vec<u32>) -> Option<BTreeSet<u64>> {
    if !(1..=DESCRIPTORS_MAX).contains(&descriptors.len()) {
        return None;
    }
    let read = |descriptor| fs::read_to_string(format!("/proc/{thread}/fdinfo/{descriptor}")).ok();
    let inode = |text: String| text.lines().find_map(|line| line.strip_prefix("ino:"))?.trim().parse().ok();
    descriptors.into_iter().filter_map(read).map(inode).collect()
}

#[cfg(test)]
mod tests {
    use std::{os::unix::fs::MetadataExt, process::Stdio};

    use tokio::process::Command;

    use super::*;

    #[tokio::test]
    async fn a_busy_process_is_a_user_of_the_files_that_it_has_inherited() {
        let file = fs::File::open("/dev/zero").unwrap();
        let ino = file.metadata().unwrap().ino();
        let busy = Command::new("cat").stdin(file).stdout(Stdio::null()).kill_on_drop(true).spawn().unwrap();
        let runnable = Runnable::default();
        // The process may sleep while it starts.
        for _ in 0..1000 {
            if runnable.users_of(ino).await.contains(&busy.id().unwrap()) {
                assert!(!runnable.users_of(u64::MAX).await.contains(&busy.id().unwrap()));
                return;
            }
        }
        panic!("no search has found the process");
    }
}
