//! A host's memory budget, and each daemon's default share of it (docs/operating/install.md#memory).
//!
//! The stores of all OSDs get a quarter of the first 4 GiB of RAM and three quarters of the rest, but at most a quarter
//! of a cgroup's limit, and 1 GiB each. Clients' operations in an OSD get half of its store's share, from 16 to 512
//! MiB. Large writes that are being received take half as much again.
//!
//! An NBD server's requests get a sixteenth of the budget, and at least 32 MiB, besides one request of each connection.
//! S3 transfers get a quarter of what exceeds 256 MiB, from 64 MiB to 1.5 GiB. The S3 read cache gets an eighth, up to
//! 512 MiB, and less in a budget below 512 MiB. A metadata server's cache gets an eighth, up to 256 MiB. The idle
//! buffers of each of these daemons get 1/64, up to 72 MiB.
//!
//! The rest is for the other daemons, replication and the buffers of connections. Further requests wait in their
//! sockets.
//!
//! The budget is the RAM as `free` shows it, also in an LXC container, or a lower `MemoryMax=` or `MemoryHigh=`.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Result, ensure};

/// Bytes below which no budget reduces a cache.
const CACHE_BYTES_MIN: u64 = 16 << 20;
const S3_CACHE_BYTES_MAX: u64 = 512 << 20;
/// The RAM that the caches of a large machine's OSDs leave to the other daemons, besides a quarter of it.
const OTHER_DAEMONS_BYTES: u64 = 2 << 30;
/// What a server needs without its OSDs, and for each OSD.
const SERVER_BYTES_MIN: u64 = 256 << 20;
const OSD_BYTES_MIN: u64 = 64 << 20;

/// The file in `etc/osd.N` with the number of the host's OSDs. An OSD's systemd unit hides the others' directories.
pub(crate) const OSD_COUNT_FILE: &str = "osd-count";

/// The number of OSDs in the cluster directory that holds the OSD in `data`.
fn osds_of_host(data: &Path) -> u64 {
    let (Some(cluster), Some(name)) = (data.parent(), data.file_name()) else { return 1 };
    let is_osd = |name: &str| name.strip_prefix("osd.").is_some_and(|id| id.parse::<u32>().is_ok());
    let entries = fs::read_dir(cluster).into_iter().flatten().flatten();
    let visible = entries.filter(|entry| is_osd(&entry.file_name().to_string_lossy())).count() as u64;
    // The file exists only under systemd.
    let recorded = fs::read_to_string(cluster.join("etc").join(name).join(OSD_COUNT_FILE)).unwrap_or_default();
    recorded.trim().parse().unwrap_or(visible).max(1)
}

/// `MemTotal` of `/proc/meminfo`. In an LXC container it is the limit, whose cgroup is out of sight.
fn shown_bytes(meminfo: &str) -> Option<u64> {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    total.trim().strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1024)
}

/// The lowest memory limit of a cgroup and its ancestors.
#[derive(Debug, PartialEq, Eq)]
struct Limit {
    bytes: u64,
    cgroup: PathBuf,
}

impl Limit {
    fn of_process() -> Option<Self> {
        Self::find(&fs::read_to_string("/proc/self/cgroup").ok()?, Path::new("/sys/fs/cgroup"))
    }

    /// `membership` has the format of `/proc/self/cgroup`. In a container, only the root of each path may be mounted.
    fn find(membership: &str, mount: &Path) -> Option<Self> {
        let mut limits = Vec::new();
        for line in membership.lines() {
            // Above `memory.high`, the kernel throttles a cgroup until it has given memory back.
            let (root, files, path): (_, &[&str], _) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
                [_, "", path] => (mount.to_owned(), &["memory.max", "memory.high"], path),
                [_, "memory", path] => (mount.join("memory"), &["memory.limit_in_bytes"], path),
                _ => continue,
            };
            let cgroups = Path::new(path.trim_start_matches('/')).ancestors();
            for (cgroup, file) in cgroups.flat_map(|cgroup| files.iter().map(move |file| (cgroup, file))) {
                // A cgroup without a limit has no such file, or has `max` in it.
                let text = fs::read_to_string(root.join(cgroup).join(file)).unwrap_or_default();
                limits.extend(text.trim().parse().ok().map(|bytes| Self { bytes, cgroup: cgroup.to_owned() }));
            }
        }
        limits.into_iter().min_by_key(|limit| limit.bytes)
    }

    /// Whether the limit is on the systemd unit of one OSD.
    fn is_of_one_osd(&self) -> bool {
        self.cgroup.file_name().is_some_and(|name| name.to_string_lossy().starts_with("ika@osd."))
    }
}

/// The memory that the daemons of a host divide: its RAM, or the limit of their cgroup if that is less.
#[derive(Debug)]
pub struct HostMemory {
    installed: u64,
    limit: Option<Limit>,
}

impl HostMemory {
    /// The memory of an OSD's store on a host that has enough.
    pub const OSD_BYTES_MAX: u64 = 1 << 30;

    /// The budget that applies to this process.
    pub fn of_process() -> Self {
        let installed = nix::sys::sysinfo::sysinfo().map_or(u64::MAX, |info| info.ram_total());
        // A confined daemon may not see the file.
        let shown = fs::read_to_string("/proc/meminfo").ok().and_then(|text| shown_bytes(&text));
        Self { installed: installed.min(shown.unwrap_or(u64::MAX)), limit: Limit::of_process() }
    }

    /// The whole budget.
    pub fn bytes(&self) -> u64 {
        self.limit.as_ref().map_or(self.installed, |limit| limit.bytes.min(self.installed))
    }

    /// The store's share for the OSD in `data`. The OSDs of one cluster directory get equal shares.
    pub fn osd_bytes(&self, data: &Path) -> u64 {
        let osds = osds_of_host(data);
        let of_machine = (self.installed / 4).max((self.installed / 4 * 3).saturating_sub(OTHER_DAEMONS_BYTES)) / osds;
        let of_cgroup = |limit: &Limit| limit.bytes / 4 / if limit.is_of_one_osd() { 1 } else { osds };
        of_machine.min(self.limit.as_ref().map_or(u64::MAX, of_cgroup)).clamp(CACHE_BYTES_MIN, Self::OSD_BYTES_MAX)
    }

    /// The most that a metadata server's cache should take.
    pub fn mds_bytes(&self) -> u64 {
        (self.bytes() / 8).max(CACHE_BYTES_MIN)
    }

    /// The most that an S3 gateway's uploads and downloads should take.
    pub fn s3_transfer_bytes(&self) -> u64 {
        self.bytes().saturating_sub(SERVER_BYTES_MIN) / 4
    }

    /// The size of an S3 gateway's read cache.
    pub fn s3_cache_bytes(&self) -> u64 {
        (self.bytes() / 8).min(self.s3_transfer_bytes()).min(S3_CACHE_BYTES_MAX)
    }

    /// The most that one daemon should keep in idle payload buffers.
    pub fn idle_buffer_bytes(&self) -> u64 {
        self.bytes() / 64
    }

    /// Fails with the figure that is needed if the budget is too small for a server with this many directories.
    pub fn check_server(&self, directories: usize) -> Result<()> {
        let needed = SERVER_BYTES_MIN + OSD_BYTES_MIN * directories as u64;
        let (source, remedy) = if self.bytes() < self.installed {
            ("its cgroup's limit is", "raise the memory limit of the container or service")
        } else {
            ("the machine has", "add memory")
        };
        let (needed, present) = (needed >> 20, self.bytes() >> 20);
        ensure!(present >= needed, "this server needs {needed} MiB of memory, but {source} {present} MiB; {remedy}");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_either_cgroup_version_counts() {
        let mount = tempfile::tempdir().unwrap();
        let files = [("a/b/memory.max", "max\n"), ("a/memory.max", "500\n"), ("memory/memory.limit_in_bytes", "700\n")];
        for (path, text) in files {
            fs::create_dir_all(mount.path().join(path).parent().unwrap()).unwrap();
            fs::write(mount.path().join(path), text).unwrap();
        }
        let find = |membership| Limit::find(membership, mount.path());
        assert_eq!(find("0::/a/b\n"), Some(Limit { bytes: 500, cgroup: "a".into() }));
        assert_eq!(find("4:memory:/docker/x\n1:cpu:/a\n0::/\n"), Some(Limit { bytes: 700, cgroup: "".into() }));
        assert_eq!(find("0::/other\n"), None);
        fs::write(mount.path().join("a/b/memory.high"), "400\n").unwrap();
        assert_eq!(find("0::/a/b\n"), Some(Limit { bytes: 400, cgroup: "a/b".into() }));
    }

    #[test]
    fn the_memory_that_an_lxc_container_shows_is_read() {
        assert_eq!(shown_bytes("MemTotal:        1048576 kB\nMemFree:  5 kB\n"), Some(1 << 30));
        assert_eq!(["", "MemTotal: 5 pages\n"].map(shown_bytes), [None; 2]);
    }

    #[test]
    fn the_osds_of_a_directory_share_a_limit() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["osd.0", "osd.1", "osd.1.old", "mon.a"] {
            fs::create_dir(directory.path().join(name)).unwrap();
        }
        let mebibytes = |memory: HostMemory| memory.osd_bytes(&directory.path().join("osd.0")) >> 20;
        assert_eq!([100, 2048, 1 << 20].map(|limit| mebibytes(limited(limit, ""))), [16, 256, 1024]);
        assert_eq!(mebibytes(limited(2048, "system.slice/ika@osd.0.service")), 512);
        assert_eq!([512, 4096, 6144].map(|installed| mebibytes(machine(installed))), [64, 512, 1024]);
    }

    #[test]
    fn an_osd_that_sees_no_others_uses_the_recorded_count() {
        let directory = tempfile::tempdir().unwrap();
        let [data, settings] = ["osd.3", "etc/osd.3"].map(|name| directory.path().join(name));
        for path in [&data, &settings] {
            fs::create_dir_all(path).unwrap();
        }
        assert_eq!(machine(4096).osd_bytes(&data), 1 << 30);
        fs::write(settings.join(OSD_COUNT_FILE), "8\n").unwrap();
        assert_eq!(machine(4096).osd_bytes(&data), 128 << 20);
    }

    fn machine(mebibytes: u64) -> HostMemory {
        HostMemory { installed: mebibytes << 20, limit: None }
    }

    fn limited(mebibytes: u64, cgroup: &str) -> HostMemory {
        HostMemory { limit: Some(Limit { bytes: mebibytes << 20, cgroup: cgroup.into() }), ..machine(1 << 20) }
    }

    #[test]
    fn a_budget_that_is_too_small_is_refused_with_the_figure_needed() {
        assert!(machine(448).check_server(3).is_ok() && limited(320, "").check_server(1).is_ok());
        let refusal = |memory: HostMemory, directories| memory.check_server(directories).unwrap_err().to_string();
        assert!(refusal(machine(447), 3).contains("needs 448 MiB of memory, but the machine has 447 MiB"));
        assert!(refusal(limited(319, ""), 1).contains("needs 320 MiB of memory, but its cgroup's limit is 319 MiB"));
    }
}
