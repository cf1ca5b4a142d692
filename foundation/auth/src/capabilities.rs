//! What an entity may do, in Ceph's grammar: one text for each service.

mod command;
mod mds;
mod osd;

use std::{collections::BTreeMap, fmt, ops, str::FromStr};

use serde::{Deserialize, Serialize};
use types::{EntityKind, Error, Result};

pub use command::{CommandAccess, CommandCapabilities};
pub use mds::{MdsCapabilities, VolumeAccess};
pub use osd::{OsdCapabilities, PoolRights};

/// Bytes of the capabilities for one service: some dozens of pools. They are part of each ticket.
pub const CAPABILITY_BYTES_MAX: usize = 4096;

/// Who decides by capabilities.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Service {
    /// The monitors.
    Mon,
    /// The OSDs.
    Osd,
    /// The managers.
    Mgr,
    /// The metadata servers.
    Mds,
}

impl Service {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::Mon, Self::Osd, Self::Mgr, Self::Mds];

    /// The word in front of its capabilities.
    pub fn name(self) -> &'static str {
        match self {
            Self::Mon => "mon",
            Self::Osd => "osd",
            Self::Mgr => "mgr",
            Self::Mds => "mds",
        }
    }

    /// Its number in tickets.
    pub(crate) fn number(self) -> u8 {
        match self {
            Self::Mon => 1,
            Self::Osd => 2,
            Self::Mgr => 3,
            Self::Mds => 4,
        }
    }

    /// The service that daemons of this kind are.
    pub fn of(kind: EntityKind) -> Option<Self> {
        match kind {
            EntityKind::Mon => Some(Self::Mon),
            EntityKind::Osd => Some(Self::Osd),
            EntityKind::Mgr => Some(Self::Mgr),
            EntityKind::Mds => Some(Self::Mds),
            EntityKind::Client => None,
        }
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Service {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let found = Self::ALL.into_iter().find(|service| service.name() == text);
        found.ok_or_else(|| {
            Error::invalid(format!("invalid capability service `{text}`: expected mon, osd, mgr or mds"))
        })
    }
}

/// A set of permissions; each step of an operation and each command needs one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Permissions(u8);

impl Permissions {
    /// Nothing.
    pub const NONE: Self = Self(0);
    /// `r`: look.
    pub const READ: Self = Self(1);
    /// `w`: change.
    pub const WRITE: Self = Self(2);
    /// `class-read`: class methods that only look.
    pub const CLASS_READ: Self = Self(4);
    /// `class-write`: class methods that may change.
    pub const CLASS_WRITE: Self = Self(8);
    /// `x`: both kinds of class methods; for monitors, whatever shows or changes keys.
    pub const EXECUTE: Self = Self(4 | 8);
    /// `*`: everything, with what only administrators do.
    pub const ALL: Self = Self(31);

    /// The union of both sets, for use in constants.
    #[must_use]
    pub const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether all of these are in it.
    pub const fn contains(self, needs: Self) -> bool {
        self.0 & needs.0 == needs.0
    }

    /// The permissions of letters like `rwx`, and of the longer words.
    fn of_word(word: &str) -> Option<Self> {
        match word {
            "*" | "all" => return Some(Self::ALL),
            "class-read" => return Some(Self::CLASS_READ),
            "class-write" => return Some(Self::CLASS_WRITE),
            _ => {}
        }
        let letter = |letter| match letter {
            'r' => Some(Self::READ),
            'w' => Some(Self::WRITE),
            'x' => Some(Self::EXECUTE),
            _ => None,
        };
        let all: Option<Vec<Self>> = word.chars().map(letter).collect();
        all.filter(|all| !all.is_empty()).map(|all| all.into_iter().fold(Self::NONE, ops::BitOr::bitor))
    }
}

impl ops::BitOr for Permissions {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl fmt::Display for Permissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.contains(Self::ALL) {
            return f.write_str("*");
        }
        let mut words = vec![
            [(Self::READ, "r"), (Self::WRITE, "w"), (Self::EXECUTE, "x")]
                .iter()
                .filter(|(permission, _)| self.contains(*permission))
                .map(|(_, letter)| *letter)
                .collect::<String>(),
        ];
        if !self.contains(Self::EXECUTE) {
            let single = [(Self::CLASS_READ, "class-read"), (Self::CLASS_WRITE, "class-write")];
            words.extend(single.iter().filter(|(one, _)| self.contains(*one)).map(|(_, word)| (*word).to_owned()));
        }
        words.retain(|word| !word.is_empty());
        f.write_str(&words.join(" "))
    }
}

/// What is lacking.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// For which service.
    pub service: Service,
    /// The capability that would allow it.
    pub missing: String,
}

impl Refusal {
    /// The refusal as an answer to whom it concerns.
    pub fn of(&self, entity: &types::EntityName) -> Error {
        Error::denied(format!("{entity} lacks the capability {} '{}'", self.service, self.missing))
    }
}

/// The capabilities of one entity, as they were given: a checked text for each service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Capabilities(BTreeMap<Service, String>);

impl Capabilities {
    /// Every right there is. No MDS capability is listed: `osd 'allow *'` implies it, and earlier releases cannot read it.
    pub fn everything() -> Self {
        Self([Service::Mon, Service::Osd, Service::Mgr].map(|service| (service, "allow *".to_owned())).into())
    }

    /// Adds a service's capabilities. An empty text takes them away.
    ///
    /// # Errors
    /// What is wrong with the text, and what would be right.
    pub fn set(&mut self, service: Service, text: &str) -> Result<()> {
        let text = text.trim();
        if text.is_empty() {
            self.0.remove(&service);
            return Ok(());
        }
        let checked = match service {
            Service::Osd => text.parse::<OsdCapabilities>().map(drop),
            Service::Mds => text.parse::<MdsCapabilities>().map(drop),
            Service::Mon => text.parse::<CommandCapabilities>().and_then(|parsed| parsed.check_for_monitors()),
            Service::Mgr => text.parse::<CommandCapabilities>().map(drop),
        };
        checked.map_err(|error| error.context(format!("{service} '{text}'")))?;
        self.0.insert(service, text.to_owned());
        Ok(())
    }

    /// A service's capabilities as they were given; empty when there are none.
    pub fn text(&self, service: Service) -> &str {
        self.0.get(&service).map_or("", String::as_str)
    }

    /// All that were given, in order of services.
    pub fn iter(&self) -> impl Iterator<Item = (Service, &str)> {
        self.0.iter().map(|(service, text)| (*service, text.as_str()))
    }
}

/// Refuses what is too long to be part of a ticket.
fn check_length(text: &str) -> Result<()> {
    if text.len() <= CAPABILITY_BYTES_MAX {
        return Ok(());
    }
    let length = text.len();
    Err(Error::invalid(format!("capabilities of {length} bytes are too long; the limit is {CAPABILITY_BYTES_MAX}")))
}

#[cfg(test)]
mod tests;
