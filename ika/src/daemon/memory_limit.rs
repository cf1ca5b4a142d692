//! Fits a daemon's default cache size to the memory limit of its cgroup.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// The caches of all OSDs below one limit get a quarter of it. Operations in flight, the other daemons and the page
/// cache need the rest.
const OSD_DIVISOR: u64 = 4;
const MDS_DIVISOR: u64 = 8;
const S3_DIVISOR: u64 = 8;
const S3_BYTES_DEFAULT: u64 = 512 << 20;
/// Bytes below which no limit reduces a cache.
const CACHE_BYTES_MIN: u64 = 32 << 20;
/// The default of `ika osd run --memory`.
pub const OSD_BYTES_DEFAULT: u64 = 1 << 30;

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
            let (root, file, path) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
                [_, "", path] => (mount.to_owned(), "memory.max", path),
                [_, "memory", path] => (mount.join("memory"), "memory.limit_in_bytes", path),
                _ => continue,
            };
            for cgroup in Path::new(path.trim_start_matches('/')).ancestors() {
                // A cgroup without a limit has no such file, or has `max` in it.
                let text = fs::read_to_string(root.join(cgroup).join(file)).unwrap_or_default();
                limits.extend(text.trim().parse().ok().map(|bytes| Self { bytes, cgroup: cgroup.to_owned() }));
            }
        }
        limits.into_iter().min_by_key(|limit| limit.bytes)
    }

    fn fit(&self, default: u64, divisor: u64) -> u64 {
        let bytes = (self.bytes / divisor).max(CACHE_BYTES_MIN).min(default);
        if bytes < default {
            tracing::info!(
                "the cache gets {} MiB, because the cgroup's limit is {} MiB",
                bytes >> 20,
                self.bytes >> 20
            );
        }
        bytes
    }

    /// The OSDs below the limit: those of the cluster directory, unless the limit is on the OSD's own systemd unit.
    fn osds(&self, data: &Path) -> u64 {
        let is_own = self.cgroup.file_name().is_some_and(|name| name.to_string_lossy().starts_with("ika@osd."));
        let siblings = data.parent().filter(|_| !is_own).and_then(|directory| fs::read_dir(directory).ok());
        let is_osd = |name: &str| name.strip_prefix("osd.").is_some_and(|id| id.parse::<u32>().is_ok());
        let osds =
            siblings.into_iter().flatten().flatten().filter(|entry| is_osd(&entry.file_name().to_string_lossy()));
        osds.count().max(1) as u64
    }
}

/// The memory budget of the OSD in `data`, if no option sets it.
pub fn osd_bytes(data: &Path) -> u64 {
    Limit::of_process().map_or(OSD_BYTES_DEFAULT, |limit| limit.fit(OSD_BYTES_DEFAULT, OSD_DIVISOR * limit.osds(data)))
}

/// The cache size of a metadata server, if no option sets it.
pub fn mds_bytes(default: u64) -> u64 {
    Limit::of_process().map_or(default, |limit| limit.fit(default, MDS_DIVISOR))
}

/// The size of an S3 gateway's read cache, if no option sets it. The host's memory counts as a limit too.
pub fn s3_bytes() -> u64 {
    let installed = nix::sys::sysinfo::sysinfo().map_or(u64::MAX, |info| info.ram_total());
    let default = S3_BYTES_DEFAULT.min(installed / S3_DIVISOR);
    Limit::of_process().map_or(default, |limit| limit.fit(default, S3_DIVISOR))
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
    }

    #[test]
    fn the_osds_of_a_directory_share_a_limit() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["osd.0", "osd.1", "osd.1.old", "mon.a"] {
            fs::create_dir(directory.path().join(name)).unwrap();
        }
        let mebibytes = |limit: u64, cgroup: &str| {
            let limit = Limit { bytes: limit << 20, cgroup: cgroup.into() };
            limit.fit(OSD_BYTES_DEFAULT, OSD_DIVISOR * limit.osds(&directory.path().join("osd.0"))) >> 20
        };
        assert_eq!([100, 2048, 1 << 20].map(|limit| mebibytes(limit, "")), [32, 256, 1024]);
        assert_eq!(mebibytes(2048, "system.slice/ika@osd.0.service"), 512);
    }
}
