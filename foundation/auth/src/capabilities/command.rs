//! Capabilities for monitors and managers: which commands, by service, by name, by arguments.
//!
//! ```text
//! allow r, allow service osd rw
//! allow command "osd blocklist add" with client=client.7
//! profile rbd
//! ```
//!
//! The command table states the service of each command (`osd`, `pg`, `mon`, `auth`, `config`, …) and the permissions that
//! it requires: `r` to read, `w` to change, and also `x` to read or change secrets.
//!
//! `profile rbd` creates and removes self-managed snapshots only in pools where the key may write at least one whole
//! namespace. In pools with the application `rbd`, `allow r` is enough under the same condition. For managers, the
//! profile also takes `pool=` and `namespace=`.

use std::{fmt, str::FromStr};

use types::{Error, Result};

use super::{Permissions, Refusal, Service, check_length};
use crate::words::{Words, quote};

/// What an argument must be.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Condition {
    Equals(String),
    BeginsWith(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Grant {
    Everything(Permissions),
    Service {
        name: String,
        permissions: Permissions,
    },
    Command {
        prefix: String,
        with: Vec<(String, Condition)>,
    },
    Profile(&'static str),
    /// A profile for the commands whose `pool` and `namespace` arguments have these values.
    ScopedProfile(&'static str, Vec<(&'static str, String)>),
}

/// An entity's capabilities for monitors or managers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CommandCapabilities {
    grants: Vec<Grant>,
}

/// A command that somebody wants carried out.
#[derive(Clone, Copy)]
pub struct CommandAccess<'a> {
    /// Who decides.
    pub service: Service,
    /// The name by which `allow service NAME` grants the command.
    pub family: &'a str,
    /// Its fixed words.
    pub prefix: &'a str,
    /// The text of an argument, if it is given.
    pub argument: &'a dyn Fn(&str) -> Option<String>,
    /// What it does.
    pub needs: Permissions,
}

const READ_WRITE: Permissions = Permissions(1 | 2);

/// A profile's name and what it allows.
struct Profile {
    name: &'static str,
    /// Of every service.
    everything: Permissions,
    services: &'static [(&'static str, Permissions)],
    commands: &'static [&'static str],
}

/// Ceph: `df`, `status`, `health` and `fsid` belong to the service `mon`, which its client profiles may read.
const CLIENT_SERVICES: &[(&str, Permissions)] = &[
    ("mon", Permissions::READ),
    ("osd", Permissions::READ),
    ("pg", Permissions::READ),
    ("df", Permissions::READ),
    ("status", Permissions::READ),
    ("health", Permissions::READ),
    ("fsid", Permissions::READ),
];

/// Ceph's profiles that make sense here. Whoever uses objects must see the monitors' and the OSDs' part of the map.
const PROFILES: &[Profile] = &[
    Profile { name: "read-only", everything: Permissions::READ, services: &[], commands: &[] },
    Profile { name: "read-write", everything: READ_WRITE, services: &[], commands: &[] },
    Profile { name: "simple-rados-client", everything: Permissions::NONE, services: CLIENT_SERVICES, commands: &[] },
    // Ceph: "The rbd profile permits to blocklist other clients", which is how an image's exclusive lock is broken.
    Profile { name: "rbd", everything: Permissions::NONE, services: CLIENT_SERVICES, commands: &["osd blocklist add"] },
    Profile { name: "rbd-read-only", everything: Permissions::NONE, services: CLIENT_SERVICES, commands: &[] },
    Profile {
        name: "osd",
        everything: Permissions::READ,
        services: &[("osd", READ_WRITE), ("pg", READ_WRITE), ("log", READ_WRITE)],
        commands: &[],
    },
    Profile { name: "mgr", everything: READ_WRITE, services: &[], commands: &[] },
    // A host that joins: the key of its daemons, numbers for its OSDs, and the map that says where monitors are.
    Profile {
        name: "join",
        everything: Permissions::NONE,
        services: &[],
        commands: &["auth cluster-key", "auth enroll", "osd new", "osd getmap"],
    },
];

impl Grant {
    fn allows(&self, wanted: &CommandAccess<'_>) -> bool {
        match self {
            Self::Everything(_) | Self::Service { .. } => false,
            Self::ScopedProfile(name, scope) => {
                scope.iter().all(|(argument, value)| (wanted.argument)(argument).as_ref() == Some(value))
                    && Self::Profile(name).permissions(wanted.family).contains(wanted.needs)
            }
            Self::Command { prefix, with } => {
                prefix == wanted.prefix
                    && with.iter().all(|(name, condition)| {
                        (wanted.argument)(name).is_some_and(|found| match condition {
                            Condition::Equals(wanted) => found == *wanted,
                            Condition::BeginsWith(head) => found.starts_with(head),
                        })
                    })
            }
            Self::Profile(name) => profile(name).is_some_and(|profile| profile.commands.contains(&wanted.prefix)),
        }
    }

    /// What it allows of all commands of the family.
    fn permissions(&self, family: &str) -> Permissions {
        match self {
            Self::Everything(permissions) => *permissions,
            Self::Service { name, permissions } if name == family => *permissions,
            Self::Profile(name) => profile(name).map_or(Permissions::NONE, |profile| {
                let of_family = profile.services.iter().filter(|(service, _)| *service == family);
                of_family.fold(profile.everything, |held, (_, permissions)| held | *permissions)
            }),
            Self::Service { .. } | Self::Command { .. } | Self::ScopedProfile(..) => Permissions::NONE,
        }
    }
}

fn profile(name: &str) -> Option<&'static Profile> {
    PROFILES.iter().find(|profile| profile.name == name)
}

impl CommandCapabilities {
    /// Whether the command may be carried out.
    pub fn may(&self, wanted: &CommandAccess<'_>) -> Result<(), Refusal> {
        let family = wanted.family;
        let held = self.grants.iter().fold(Permissions::NONE, |held, grant| held | grant.permissions(family));
        if held.contains(wanted.needs) || self.grants.iter().any(|grant| grant.allows(wanted)) {
            return Ok(());
        }
        Err(Refusal { service: wanted.service, missing: format!("allow service {} {}", quote(family), wanted.needs) })
    }

    /// Whether the command manages self-managed snapshots and `profile rbd` is granted. The command is then allowed in
    /// the pools that the entity's OSD capabilities let it write.
    pub fn may_in_writable_pools(&self, wanted: &CommandAccess<'_>) -> bool {
        manages_snapshots(wanted) && self.grants.contains(&Grant::Profile("rbd"))
    }

    /// Whether the command manages self-managed snapshots and the entity may read the OSD map. The command is then
    /// allowed in the pools with the application `rbd` that the entity may write. Keys that predate profiles need this.
    pub fn may_in_writable_block_pools(&self, wanted: &CommandAccess<'_>) -> bool {
        manages_snapshots(wanted) && self.may(&CommandAccess { needs: Permissions::READ, ..*wanted }).is_ok()
    }

    /// Ceph: only a manager's profile takes a pool or a namespace.
    pub(super) fn check_for_monitors(&self) -> Result<()> {
        match self.grants.iter().find(|grant| matches!(grant, Grant::ScopedProfile(..))) {
            Some(grant) => Err(Error::invalid(format!("invalid grant `{grant}`: expected no pool or namespace"))),
            None => Ok(()),
        }
    }
}

fn manages_snapshots(wanted: &CommandAccess<'_>) -> bool {
    matches!(wanted.prefix, "osd pool self-managed-snap create" | "osd pool self-managed-snap rm")
}

fn permissions(words: &mut Words) -> Option<Permissions> {
    let word = words.keyword()?.to_owned();
    let found = Permissions::of_word(&word)?;
    words.accept(&word);
    Some(found)
}

fn parse_grant(words: &mut Words) -> Result<Grant> {
    let not_understood = |words: &Words| {
        Error::invalid(format!(
            "unexpected {}: expected a grant such as `allow r`, `allow service osd rw`, `allow command \"osd \
             blocklist add\" with client=client.7` or `profile rbd`",
            words.describe_next()
        ))
    };
    let is_allowed = words.accept("allow");
    if words.accept("profile") {
        let name = words.word("the profile's name")?;
        let known = profile(&name).ok_or_else(|| {
            let names: Vec<&str> = PROFILES.iter().map(|profile| profile.name).collect();
            Error::invalid(format!("unknown profile `{name}`: expected one of {}", names.join(", ")))
        })?;
        let mut scope = Vec::new();
        for argument in ["pool", "namespace"] {
            if known.name.starts_with("rbd") && words.accept(argument) {
                scope.push((argument, words.value("a name")?));
            }
        }
        return Ok(if scope.is_empty() { Grant::Profile(known.name) } else { Grant::ScopedProfile(known.name, scope) });
    }
    if !is_allowed {
        return Err(not_understood(words));
    }
    if words.accept("service") {
        let name = words.value("the service name, such as `osd`,")?;
        let permissions = permissions(words).ok_or_else(|| {
            Error::invalid(format!("`allow service {name}` must be followed by permissions, such as `rw`"))
        })?;
        return Ok(Grant::Service { name, permissions });
    }
    if words.accept("command") {
        let prefix = words.value("the quoted command")?;
        let mut with = Vec::new();
        if words.accept("with") {
            while !words.is_at_end_of_grant() {
                let name = words.word("an argument's name")?;
                let condition = if words.accept("prefix") {
                    Condition::BeginsWith(words.word("the argument's prefix")?)
                } else {
                    Condition::Equals(words.value("the argument's value")?)
                };
                with.push((name, condition));
            }
            if with.is_empty() {
                return Err(Error::invalid("`with` must be followed by an argument, such as `client=client.7`"));
            }
        }
        return Ok(Grant::Command { prefix, with });
    }
    let mut all = permissions(words).ok_or_else(|| not_understood(words))?;
    while let Some(more) = permissions(words) {
        all = all | more;
    }
    Ok(Grant::Everything(all))
}

impl FromStr for CommandCapabilities {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        check_length(text)?;
        let mut words = Words::of(text)?;
        let mut grants = Vec::new();
        words.skip_separators();
        while !words.is_at_end() {
            grants.push(parse_grant(&mut words)?);
            if !words.is_at_end_of_grant() {
                let found = words.describe_next();
                return Err(Error::invalid(format!("unexpected {found}: separate grants with a comma")));
            }
            words.skip_separators();
        }
        Ok(Self { grants })
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Everything(permissions) => write!(f, "allow {permissions}"),
            Self::Service { name, permissions } => write!(f, "allow service {} {permissions}", quote(name)),
            Self::Profile(name) => write!(f, "profile {name}"),
            Self::ScopedProfile(name, scope) => {
                write!(f, "profile {name}")?;
                scope.iter().try_for_each(|(argument, value)| write!(f, " {argument}={}", quote(value)))
            }
            Self::Command { prefix, with } => {
                write!(f, "allow command {}", quote(prefix))?;
                for (index, (name, condition)) in with.iter().enumerate() {
                    f.write_str(if index == 0 { " with " } else { " " })?;
                    match condition {
                        Condition::Equals(value) => write!(f, "{}={}", quote(name), quote(value))?,
                        Condition::BeginsWith(head) => write!(f, "{} prefix {}", quote(name), quote(head))?,
                    }
                }
                Ok(())
            }
        }
    }
}

impl fmt::Display for CommandCapabilities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let grants: Vec<String> = self.grants.iter().map(ToString::to_string).collect();
        f.write_str(&grants.join(", "))
    }
}
