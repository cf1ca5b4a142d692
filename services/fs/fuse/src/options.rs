//! Mount options, in the syntax of `mount -o` and fstab.
//!
//! A mount inherits `nowsync` from its volume unless it has `wsync`, `sync` or `ro`, and only if `syncfs` and `umount`
//! can make its changes durable. Otherwise it warns, and still has no standby process. The setting does not apply to
//! NFS, to the libraries, or to a subvolume below a mount of the root volume, and backups and mirrors do not copy it.
//!
//! With `nocache`, there is no readahead. Private mappings still use the page cache, and from Linux 6.5 on so do
//! `sendfile`, `splice` and `copy_file_range`, unless the kernel has the fix 10bd6b329652.

use std::collections::BTreeMap;

use nix::mount::MsFlags;

/// Options that mount(8) or systemd interpret, and those that describe what every mount does anyway.
const IGNORED: &[&str] = &[
    "",
    "_netdev",
    "auto",
    "default_permissions",
    "defaults",
    "noauto",
    "nodiratime",
    "nofail",
    "nouser",
    "relatime",
    "user",
    "users",
];

/// Flags of the kernel: the name that sets one, the name that clears it, its bit, and whether it is set by default.
const FLAGS: [(&str, &str, MsFlags, bool); 6] = [
    ("ro", "rw", MsFlags::MS_RDONLY, false),
    ("nodev", "dev", MsFlags::MS_NODEV, true),
    ("nosuid", "suid", MsFlags::MS_NOSUID, true),
    ("noexec", "exec", MsFlags::MS_NOEXEC, false),
    ("noatime", "atime", MsFlags::MS_NOATIME, false),
    ("sync", "async", MsFlags::MS_SYNCHRONOUS, false),
];

/// The options of one mount. As with every FUSE mount, the defaults are `rw`, `nodev` and `nosuid`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options {
    /// Whether other users than the one that mounts have access.
    pub allow_other: bool,
    /// Any signal ends the wait of a caller whose signals the mount cannot inspect.
    pub(crate) is_interruptible: bool,
    /// The option `nocache`.
    pub(crate) bypasses_caches: bool,
    /// The option `wsync`.
    ignores_deferral: bool,
    flags: BTreeMap<&'static str, bool>,
}

impl Options {
    /// Applies one option. A later option overrides an earlier one. Returns false if the option is unknown.
    #[must_use]
    pub fn apply(&mut self, option: &str) -> bool {
        match FLAGS.into_iter().find(|(on, off, ..)| option == *on || option == *off) {
            Some((on, ..)) => drop(self.flags.insert(on, option == on)),
            None if option == "allow_other" => self.allow_other = true,
            None if option == "noallow_other" => self.allow_other = false,
            None if matches!(option, "intr" | "nointr") => self.is_interruptible = option == "intr",
            None if matches!(option, "cache" | "nocache") => self.bypasses_caches = option == "nocache",
            None if option == "wsync" => self.ignores_deferral = true,
            None => return IGNORED.contains(&option) || option.starts_with("x-"),
        }
        true
    }

    /// Whether an option is a setting of the mount's process, which a remount cannot change.
    pub fn is_fixed(option: &str) -> bool {
        matches!(option, "intr" | "nointr" | "cache" | "nocache" | "wsync" | "nowsync" | "noallow_other")
    }

    /// Whether `ro` is in effect.
    pub fn is_read_only(&self) -> bool {
        self.flags.get("ro") == Some(&true)
    }

    /// Whether `sync` is in effect.
    pub fn is_synchronous(&self) -> bool {
        self.flags.get("sync") == Some(&true)
    }

    /// Whether the mount tries to follow its volume's setting `nowsync`.
    pub fn may_inherit_deferral(&self) -> bool {
        !self.ignores_deferral && !self.is_synchronous() && !self.is_read_only()
    }

    pub(crate) fn kernel_flags(&self) -> MsFlags {
        FLAGS
            .into_iter()
            .filter(|(on, .., default)| *self.flags.get(on).unwrap_or(default))
            .map(|flag| flag.2)
            .collect()
    }

    /// The flags that were given, as `fusermount3` takes them.
    pub(crate) fn flag_names(&self) -> impl Iterator<Item = &'static str> {
        FLAGS.into_iter().filter_map(|(on, off, ..)| Some(if *self.flags.get(on)? { on } else { off }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_of_two_opposite_options_wins() {
        let mut options = Options::default();
        assert!("rw,suid,_netdev,x-systemd.automount,ro,nosuid".split(',').all(|option| options.apply(option)));
        assert!(options.is_read_only() && !options.apply("readonly"));
        assert_eq!(options.flag_names().collect::<Vec<_>>(), ["ro", "nosuid"]);
        assert_eq!(options.kernel_flags(), MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV);
    }
}
