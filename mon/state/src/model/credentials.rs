//! Who has a key of his own and what he may do, and the keys under which tickets are sealed.
//!
//! Owns: how both lie in the replicated state, under reserved keys, and what a leader makes new secrets from. Does not
//! know: commands, sessions, who proves what to whom.
//!
//! Invariants
//! 1. A secret is in the state and in answers to those who may see it; never in the cluster log or in a sentence.

use std::{collections::BTreeMap, time::Duration};

use auth::{
    Capabilities, CommandAccess, CommandCapabilities, EntityKey, KeyringEntry, NONCE_BYTES, Permissions, SecretSource,
    Service, ServiceKeys, Ticket,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use types::{EntityKind, EntityName, Error, Result};
use wire::{ControlReply, Secret};

use super::{
    daemon_keys::{client_capabilities, enrollment_state_key, pending_state_key, role_capabilities},
    draft::Draft,
    entry::{decode_versioned, encode_versioned},
    gateways::is_gateway_daemon,
    settings::Settings,
    state::{State, reserved},
};

/// Services that have rotating keys from the start. Managers and metadata servers get theirs with the first daemon key.
/// Until then metadata servers use the keys of the OSDs; the seal covers the service, so tickets cannot be swapped.
const SERVICES: [Service; 1] = [Service::Osd];

/// How old the keys that a daemon has may be: a minute after `auth wipe-rotating-service-keys` no ticket is good. Ten
/// thousand OSDs ask less than two hundred times a second.
const KEYS_AGE_MAX: Duration = Duration::from_secs(60);

/// What a leader makes secrets from.
#[derive(Debug, Clone)]
pub struct Secrets {
    /// The cluster key that this monitor was configured with.
    pub cluster: EntityKey,
    /// The first key of `client.admin`: whoever founds a cluster has it before there are monitors to ask.
    pub admin: EntityKey,
    /// All others.
    pub source: SecretSource,
}

impl Secrets {
    /// The same for a part of the work, which draws secrets of its own.
    #[must_use]
    pub fn fork(&mut self) -> Self {
        Self { cluster: self.cluster.clone(), admin: self.admin.clone(), source: self.source.fork() }
    }
}

#[derive(Serialize, Deserialize)]
struct StoredEntity {
    key: [u8; EntityKey::BYTES],
    capabilities: Capabilities,
}

/// Keys of services, and when they were last replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RotatingKeys {
    /// By the monitors' time, in milliseconds since 1970.
    pub changed_ms: u64,
    pub services: BTreeMap<Service, ServiceKeys>,
}

#[derive(Serialize, Deserialize)]
struct StoredKeys {
    changed_ms: u64,
    services: BTreeMap<Service, Vec<u8>>,
}

pub(crate) fn entity_state_key(name: &EntityName) -> String {
    format!("{}{name}", reserved::ENTITY_PREFIX)
}

pub(crate) fn entity_end_key(name: &EntityName) -> String {
    format!("{}{name}", reserved::ENTITY_END_PREFIX)
}

/// When an entity ends by itself, in milliseconds since 1970 by the monitors' time.
pub(crate) fn encode_end(end_ms: u64) -> Bytes {
    encode_versioned(&end_ms).into()
}

pub(crate) fn encode_entity(entry: &KeyringEntry) -> Bytes {
    encode_versioned(&StoredEntity { key: *entry.key.expose(), capabilities: entry.capabilities.clone() }).into()
}

pub(crate) fn decode_entity(stored: &[u8]) -> Result<KeyringEntry> {
    let stored: StoredEntity = decode_versioned(stored, "an entity's key")?;
    Ok(KeyringEntry { key: EntityKey::new(stored.key), capabilities: stored.capabilities })
}

impl RotatingKeys {
    fn first(secrets: &mut SecretSource, now_ms: u64) -> Self {
        let services = SERVICES.map(|service| (service, ServiceKeys::first(secrets)));
        Self { changed_ms: now_ms, services: services.into() }
    }

    pub fn of(state: &State) -> Result<Option<Self>> {
        state.keys().get(reserved::SERVICE_KEYS_KEY).map(|stored| Self::decode(stored)).transpose()
    }

    pub fn decode(stored: &[u8]) -> Result<Self> {
        let stored: StoredKeys = decode_versioned(stored, "the rotating service keys")?;
        let decode = |(service, bytes): (Service, Vec<u8>)| Ok((service, ServiceKeys::decode(&bytes)?));
        let services = stored.services.into_iter().map(decode).collect::<Result<_>>()?;
        Ok(Self { changed_ms: stored.changed_ms, services })
    }

    pub fn encode(&self) -> (String, Option<Bytes>) {
        let services = self.services.iter().map(|(service, keys)| (*service, keys.encode().to_vec())).collect();
        let stored = StoredKeys { changed_ms: self.changed_ms, services };
        (reserved::SERVICE_KEYS_KEY.to_owned(), Some(encode_versioned(&stored).into()))
    }
}

/// What a cluster begins with: an administrator who may do everything, and the first keys of services.
pub(crate) fn first_credentials(secrets: &mut Secrets, now_ms: u64) -> Vec<(String, Option<Bytes>)> {
    let admin = EntityName::new(EntityKind::Client, "admin");
    let entry = KeyringEntry { key: secrets.admin.clone(), capabilities: Capabilities::everything() };
    let keys = RotatingKeys::first(&mut secrets.source, now_ms);
    vec![(entity_state_key(&admin), Some(encode_entity(&entry))), keys.encode()]
}

impl State {
    /// The key and the capabilities of an entity, if it has any.
    ///
    /// # Errors
    /// `Damaged` when what is stored cannot be read.
    pub fn entity(&self, name: &EntityName) -> Result<Option<KeyringEntry>> {
        self.keys().get(&entity_state_key(name)).map(|stored| decode_entity(stored)).transpose()
    }

    /// Every entity that has a key of its own, in order of names.
    pub(crate) fn entities(&self) -> impl Iterator<Item = (EntityName, Result<KeyringEntry>)> {
        let stored = self.keys().range(reserved::ENTITY_PREFIX.to_owned()..);
        stored
            .map_while(|(key, stored)| Some((key.strip_prefix(reserved::ENTITY_PREFIX)?, stored)))
            .filter_map(|(name, stored)| Some((name.parse().ok()?, decode_entity(stored))))
    }

    /// The entities that expire, with their expiry times.
    pub(crate) fn entity_ends(&self) -> Result<Vec<(EntityName, u64)>> {
        let stored = self.keys().range(reserved::ENTITY_END_PREFIX.to_owned()..);
        stored
            .map_while(|(key, stored)| Some((key.strip_prefix(reserved::ENTITY_END_PREFIX)?, stored)))
            .map(|(name, stored)| Ok((name.parse()?, decode_versioned(stored, "an entity's expiry time")?)))
            .collect()
    }

    /// The keys under which tickets for the service are sealed.
    fn service_keys(&self, service: Service) -> Result<ServiceKeys> {
        let mut all = RotatingKeys::of(self)?.map(|keys| keys.services).unwrap_or_default();
        let keys = all.remove(&service).or_else(|| all.remove(&Service::Osd).filter(|_| service == Service::Mds));
        keys.ok_or_else(|| {
            Error::retry(format!("the ticket keys for {service} have not been generated yet; try again in a moment"))
        })
    }

    /// The capabilities of a client, or those of a daemon's role.
    pub(crate) fn capabilities(&self, asker: &EntityName, service: Service) -> Result<String> {
        if asker.kind != EntityKind::Client {
            return self.is_limited_to_role(asker).map(|_| role_capabilities(asker.kind, service).to_owned());
        }
        let entity = self.entity(asker)?.ok_or_else(|| Error::denied(format!("{asker} no longer has a key")))?;
        Ok(client_capabilities(asker, entity.capabilities.text(service)).to_owned())
    }

    /// Whether the asker may do this.
    ///
    /// # Errors
    /// `Denied` with the capability that is lacking.
    pub fn check_access(&self, asker: &EntityName, access: &CommandAccess<'_>) -> Result<()> {
        if asker.kind != EntityKind::Client && !self.is_limited_to_role(asker)? {
            return Ok(());
        }
        let capabilities: CommandCapabilities = self.capabilities(asker, Service::Mon)?.parse()?;
        let Err(refusal) = capabilities.may(access) else { return Ok(()) };
        let name = (access.argument)("pool");
        let pool = self.map().zip(name).and_then(|(map, name)| map.pools.values().find(|pool| pool.name == name));
        let pool = pool.filter(|pool| {
            capabilities.may_in_writable_pools(access)
                || (pool.applications.contains_key("rbd") && capabilities.may_in_writable_block_pools(access))
        });
        let Some(pool) = pool else { return Err(refusal.of(asker)) };
        let on_osds: auth::OsdCapabilities = self.capabilities(asker, Service::Osd)?.parse()?;
        on_osds.in_pool(&pool.name, &pool.applications).may_write_a_namespace().map_err(|refusal| refusal.of(asker))
    }

    /// Whether the asker may see the cluster map: whoever uses objects must.
    ///
    /// # Errors
    /// `Denied` with the capability that is lacking.
    pub fn check_map_access(&self, asker: &EntityName) -> Result<()> {
        let look = Permissions::READ;
        self.check_access(
            asker,
            &CommandAccess {
                service: Service::Mon,
                family: "osd",
                prefix: "osd getmap",
                argument: &|_| None,
                needs: look,
            },
        )
    }
}

/// A ticket that a client shows to OSDs or metadata servers: what the state says of it now.
pub(crate) fn ticket(
    state: &State,
    settings: &Settings,
    secrets: &mut Secrets,
    asker: &EntityName,
    service: Service,
    claim: Option<&wire::ClientClaim>,
) -> Result<ControlReply> {
    let client = claim.map(|claim| secrets.verify_claim(state, asker, claim)).transpose()?;
    let secrets = &mut secrets.source;
    if service == Service::Mgr && asker.kind == EntityKind::Client && !is_gateway_daemon(state, asker)? {
        return Err(Error::denied(format!("{asker} is not a daemon")));
    }
    // An entity that can write the metadata pools directly gains nothing from an MDS.
    let is_implied = service == Service::Mds
        && state.capabilities(asker, Service::Osd)?.parse::<auth::OsdCapabilities>()?.may_do_everything();
    let capabilities = if is_implied { "allow *".to_owned() } else { state.capabilities(asker, service)? };
    let ticket = Ticket { entity: asker.clone(), capabilities, secret: secrets.draw_key(), client };
    let nonce = *secrets.draw().first_chunk::<NONCE_BYTES>().expect("a secret is longer than a nonce");
    let sealed = ticket.seal(service, &state.service_keys(service)?, &nonce);
    Ok(ControlReply::Ticket {
        ticket: sealed.into(),
        secret: Secret { bytes: Bytes::copy_from_slice(ticket.secret.expose()) },
        renew_after: settings.ticket_interval() / 2,
    })
}

impl State {
    /// A ticket with which the holder of a stopped monitor's state reaches the OSDs. `secret` and `nonce` must be random.
    pub fn osd_ticket(&self, monitor: &EntityName, secret: EntityKey, nonce: &[u8; NONCE_BYTES]) -> Result<Bytes> {
        let ticket = Ticket { entity: monitor.clone(), capabilities: "allow *".to_owned(), secret, client: None };
        Ok(ticket.seal(Service::Osd, &self.service_keys(Service::Osd)?, nonce).into())
    }
}

/// The keys that open tickets, for a daemon of the service.
pub(crate) fn ticket_keys(state: &State, settings: &Settings, asker: &EntityName) -> Result<ControlReply> {
    let service = Service::of(asker.kind).ok_or_else(|| Error::denied(format!("{asker} is not a daemon")))?;
    state.is_limited_to_role(asker)?;
    let keys = Secret { bytes: Bytes::copy_from_slice(&state.service_keys(service)?.encode()) };
    Ok(ControlReply::TicketKeys { keys, renew_after: KEYS_AGE_MAX.min(settings.ticket_interval() / 3) })
}

/// The cluster key, for a host that joins. Once daemon keys are required, `profile join` no longer grants it.
pub(crate) fn cluster_key(state: &State, secrets: &Secrets, asker: &EntityName) -> Result<ControlReply> {
    let needs = Permissions::READ | Permissions::EXECUTE;
    let prefix = if state.requires_daemon_keys() { "auth monitor-key" } else { "auth cluster-key" };
    let access = CommandAccess { service: Service::Mon, family: "auth", prefix, argument: &|_| None, needs };
    state.check_access(asker, &access)?;
    let key = state.cluster_keys()?.pop().unwrap_or_else(|| secrets.cluster.clone());
    Ok(ControlReply::ClusterKey(Secret { bytes: Bytes::copy_from_slice(key.expose()) }))
}

/// Returns whether the value existed.
pub(crate) fn remove_value(state: &State, draft: &mut Draft, key: String) -> bool {
    let exists = draft.key(state, &key).is_some();
    if exists {
        draft.set_key(key, None);
    }
    exists
}

/// Removes all that is stored about an entity. Returns whether there was anything.
pub(crate) fn remove_entity(state: &State, draft: &mut Draft, name: &EntityName) -> bool {
    let keys = [entity_state_key(name), entity_end_key(name), pending_state_key(name), enrollment_state_key(name)];
    keys.map(|key| remove_value(state, draft, key)).contains(&true)
}
