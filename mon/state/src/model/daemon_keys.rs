//! The keys of daemons (decision 0121): the rights of each role, and how pending keys, enrollments and rotated cluster keys
//! are stored. Every stored value is written by `encode_versioned`.

use auth::{CommandAccess, EntityKey, Permissions, Service};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use types::{EntityKind, EntityName, Error, Result};

use super::{
    entry::{decode_versioned, encode_versioned},
    state::{State, reserved},
};

/// The monitor commands that every daemon needs.
macro_rules! daemon_commands {
    () => {
        r#"allow command "osd getmap", allow command "mgr dump", allow command "crash post",
           allow command "auth own-pending-key", allow command "auth commit-pending""#
    };
}

/// `ika s3 storage-class set` gives the tag to the pool of a class.
pub(crate) const GATEWAY_ON_OSDS: &str =
    "allow rwx pool=.s3.meta, allow rwx pool=.s3.index, allow rwx pool=.s3.data, allow rwx tag rgw use=storage-class";

/// The capabilities of a client. A gateway that was enrolled without the last grant of [`GATEWAY_ON_OSDS`] gets it too.
pub(crate) fn client_capabilities<'a>(name: &EntityName, stored: &'a str) -> &'a str {
    let is_earlier_default = GATEWAY_ON_OSDS.rsplit_once(", ").is_some_and(|(earlier, _)| earlier == stored);
    if name.id.starts_with("s3.") && is_earlier_default { GATEWAY_ON_OSDS } else { stored }
}

/// The capabilities of a daemon's role. Boot messages, beacons and reports need none: each names its sender.
pub(crate) fn role_capabilities(kind: EntityKind, service: Service) -> &'static str {
    match (kind, service) {
        (EntityKind::Osd, Service::Mon) => concat!(daemon_commands!(), r#", allow command "pg record-loss""#),
        // `profile rbd` adds snapshots in the pools that the MDS may write.
        (EntityKind::Mds, Service::Mon) => concat!(daemon_commands!(), ", profile rbd"),
        // The dashboard has a gateway of its own, so a manager also reaches the values below `s3/`.
        (EntityKind::Mgr, Service::Mon) => concat!(
            daemon_commands!(),
            r#", allow rw, allow command "auth dashboard-key", allow command "config-key get" with key prefix server/,
               allow command "config-key get" with key prefix mgr/, allow command "config-key set" with key prefix mgr/,
               allow command "config-key rm" with key prefix mgr/, allow command "config-key exists" with key prefix mgr/"#
        ),
        (EntityKind::Mds, Service::Osd) => "allow rwx tag cephfs *=*",
        (EntityKind::Mgr, Service::Osd) | (EntityKind::Mon, _) => "allow *",
        _ => "",
    }
}

/// Whether an enrolled gateway or host agent fetches or commits its own pending key, which needs no capability.
pub(crate) fn is_own_rotation(state: &State, asker: &EntityName, prefix: &str, entity: Option<&str>) -> bool {
    let commits_own = prefix == "auth commit-pending" && entity == Some(&asker.to_string());
    (prefix == "auth own-pending-key" || commits_own) && state.keys().contains_key(&enrollment_state_key(asker))
}

/// Whether the sender is believed when it reports the state of a daemon. An ordinary client is not.
pub(crate) fn may_report_as_daemon(state: &State, sender: &EntityName) -> bool {
    let needs = Permissions::WRITE;
    let log = CommandAccess { service: Service::Mon, family: "log", prefix: "log", argument: &|_| None, needs };
    sender.kind != EntityKind::Client
        || state.keys().contains_key(&enrollment_state_key(sender))
        || state.check_access(sender, &log).is_ok()
}

/// The host that an entity was enrolled for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Enrollment {
    pub host: String,
    /// The entity that sent `auth enroll`.
    pub creator: EntityName,
}

impl Enrollment {
    pub fn encode(&self) -> Bytes {
        encode_versioned(self).into()
    }

    pub fn decode(stored: &[u8]) -> Result<Self> {
        decode_versioned(stored, "an entity's host")
    }

    /// A test that rules out the stored enrollments of other hosts without decoding them. The host is the first field.
    pub fn may_be_on(host: &str) -> impl Fn(&[u8]) -> bool + use<> {
        let (version, own) = (encode_versioned(&()), encode_versioned(&host));
        move |stored| stored.starts_with(&own) || !stored.starts_with(&version)
    }
}

pub(crate) fn pending_state_key(name: &EntityName) -> String {
    format!("{}{name}", reserved::PENDING_KEY_PREFIX)
}

pub(crate) fn enrollment_state_key(name: &EntityName) -> String {
    format!("{}{name}", reserved::ENROLLMENT_PREFIX)
}

pub(crate) fn encode_keys(keys: &[EntityKey]) -> Bytes {
    encode_versioned(&keys.iter().map(|key| *key.expose()).collect::<Vec<_>>()).into()
}

pub(crate) fn decode_keys(stored: Option<&Bytes>) -> Result<Vec<EntityKey>> {
    let Some(stored) = stored else { return Ok(Vec::new()) };
    let keys: Vec<[u8; EntityKey::BYTES]> = decode_versioned(stored, "a list of keys")?;
    Ok(keys.into_iter().map(EntityKey::new).collect())
}

impl State {
    /// Whether only monitors may prove the cluster key.
    pub fn requires_daemon_keys(&self) -> bool {
        self.keys().contains_key(reserved::DAEMON_KEYS_REQUIRED_KEY)
    }

    /// The key that is about to replace the entity's key, or to become its first one.
    pub fn pending_key(&self, name: &EntityName) -> Result<Option<EntityKey>> {
        Ok(decode_keys(self.keys().get(&pending_state_key(name)))?.pop())
    }

    /// The cluster key and, during a rotation, its successor. Empty while the configured key is the only one.
    pub fn cluster_keys(&self) -> Result<Vec<EntityKey>> {
        decode_keys(self.keys().get(reserved::CLUSTER_KEYS_KEY))
    }

    /// Whether the daemon is limited to the rights of its role. A holder of the cluster key could act as a monitor anyway.
    ///
    /// # Errors
    /// `Denied` if the daemon's key was revoked.
    pub(crate) fn is_limited_to_role(&self, daemon: &EntityName) -> Result<bool> {
        if daemon.kind == EntityKind::Mon {
            return Ok(false);
        }
        let stored = [super::credentials::entity_state_key(daemon), pending_state_key(daemon)];
        match stored.iter().any(|key| self.keys().contains_key(key)) {
            false if self.requires_daemon_keys() => Err(Error::denied(format!("{daemon} no longer has a key"))),
            has_key => Ok(has_key),
        }
    }

    /// The entities that have a value below this prefix.
    pub(crate) fn by_entity(&self, prefix: &'static str) -> impl Iterator<Item = (EntityName, &Bytes)> {
        let stored = self.keys().range(prefix.to_owned()..);
        let named = stored.map_while(move |(key, value)| Some((key.strip_prefix(prefix)?, value)));
        named.filter_map(|(name, value)| Some((name.parse().ok()?, value)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_values_keep_their_bytes() {
        let keys = [EntityKey::new([7; 32])];
        assert_eq!(encode_keys(&keys), [&[1, 1, 1][..], &[7; 32]].concat());
        assert!(decode_keys(Some(&encode_keys(&keys))).unwrap() == keys);
        let enrollment = Enrollment { host: "h".to_owned(), creator: "client.a".parse().unwrap() };
        assert_eq!(enrollment.encode(), b"\x01\x01\x01h\x08client.a"[..]);
        assert_eq!(Enrollment::decode(&enrollment.encode()).unwrap(), enrollment);
        assert_eq!(
            ["h", "g", "h1", ""].map(|host| Enrollment::may_be_on(host)(&enrollment.encode())),
            [true, false, false, false]
        );
        assert!(Enrollment::may_be_on("g")(b"\x02\x01\x01h"), "another version must be decoded");
    }
}
