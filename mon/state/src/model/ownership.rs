//! Binds client ids and command ids to the entity that owns them (docs/internals/fencing.md).
//!
//! Both bindings are HMACs under the first cluster key, so every monitor can verify them and nothing is stored per client.

use auth::EntityKey;
use bytes::Bytes;
use types::{ClientId, EntityName, Error, Release, Result};
use wire::{ClientClaim, CommandId, ControlReply, Secret};

use super::{
    answers::Known,
    credentials::Secrets,
    daemon_keys::decode_keys,
    state::{State, reserved},
};

impl Secrets {
    /// An entity name has no spaces, so these labels differ from the labels of derived entity keys.
    fn bind(&self, state: &State, what: &str, number: u64, entity: &EntityName) -> EntityKey {
        let stored = decode_keys(state.keys().get(reserved::BINDING_KEY)).ok().and_then(|mut keys| keys.pop());
        EntityKey::derived(stored.as_ref().unwrap_or(&self.cluster).expose(), &format!("{what} {number} of {entity}"))
    }

    /// The reply that issues a client id to an entity.
    pub(crate) fn issue_client(&self, state: &State, entity: &EntityName, client: ClientId) -> ControlReply {
        let bytes = Bytes::copy_from_slice(self.bind(state, "client id", client.0, entity).expose());
        ControlReply::Client(client, Some(Secret { bytes }))
    }

    /// The claimed client id, if it was issued to this entity together with this proof.
    pub(crate) fn verify_claim(&self, state: &State, entity: &EntityName, claim: &ClientClaim) -> Result<ClientId> {
        // Comparing digests keeps the comparison's duration independent of the expected proof.
        let digest = |proof: &[u8; EntityKey::BYTES]| EntityKey::derived(proof, "comparison");
        let expected = digest(self.bind(state, "client id", claim.client.0, entity).expose());
        if claim.proof.bytes[..].try_into().is_ok_and(|proof| digest(proof) == expected) {
            return Ok(claim.client);
        }
        Err(Error::denied(format!("{entity} did not prove that it owns client id {}", claim.client)))
    }

    /// The id under which an entity's command is kept in the duplicate-command table. Entities cannot reach each other's
    /// entries, so none can read another's replies or suppress another's commands.
    ///
    /// Monitors of the first release use the id as it was sent. The same holds here until all monitors are upgraded, and
    /// afterwards for the entries that were stored that way.
    pub(crate) fn command_key(&self, state: &State, entity: &EntityName, id: CommandId) -> CommandId {
        let is_upgraded = state.map().is_some_and(|map| map.daemons_support(Release::SECOND));
        if !is_upgraded || state.known(id) != Known::New {
            return id;
        }
        let key = self.bind(state, "command sender", id.asker, entity);
        CommandId { asker: u64::from_le_bytes(*key.expose().first_chunk().expect("a key has 32 bytes")), ..id }
    }
}
