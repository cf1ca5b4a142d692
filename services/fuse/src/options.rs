//! Mount options, in the syntax of `mount -o` and fstab.

use std::collections::BTreeMap;

use fuser::MountOption;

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

/// Flags of the kernel: the name that sets one, the name that clears it, and both values.
const FLAGS: [(&str, &str, MountOption, MountOption); 6] = [
    ("ro", "rw", MountOption::RO, MountOption::RW),
    ("dev", "nodev", MountOption::Dev, MountOption::NoDev),
    ("suid", "nosuid", MountOption::Suid, MountOption::NoSuid),
    ("exec", "noexec", MountOption::Exec, MountOption::NoExec),
    ("atime", "noatime", MountOption::Atime, MountOption::NoAtime),
    ("sync", "async", MountOption::Sync, MountOption::Async),
];

/// The options of one mount. As with every FUSE mount, the defaults are `rw`, `nodev` and `nosuid`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options {
    /// Whether other users than the one that mounts have access.
    pub allow_other: bool,
    flags: BTreeMap<&'static str, MountOption>,
}

impl Options {
    /// Applies one option. A later option overrides an earlier one. Returns false if the option is unknown.
    #[must_use]
    pub fn apply(&mut self, option: &str) -> bool {
        match FLAGS.into_iter().find(|(on, off, ..)| option == *on || option == *off) {
            Some((on, _, set, cleared)) => drop(self.flags.insert(on, if option == on { set } else { cleared })),
            None if option == "allow_other" => self.allow_other = true,
            None if option == "noallow_other" => self.allow_other = false,
            None => return IGNORED.contains(&option) || option.starts_with("x-"),
        }
        true
    }

    /// Whether `ro` is in effect.
    pub fn is_read_only(&self) -> bool {
        self.flags.get("ro") == Some(&MountOption::RO)
    }

    pub(crate) fn kernel_flags(&self) -> impl Iterator<Item = MountOption> {
        self.flags.values().cloned()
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
        assert_eq!(options.kernel_flags().collect::<Vec<_>>(), [MountOption::RO, MountOption::NoSuid]);
    }
}
