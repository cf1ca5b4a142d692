//! Finds members that have moved, and records their addresses in the Raft membership.
//!
//! A wrong address cannot break the consensus, because every Raft call names its addressee (`network.rs`, invariant 1).

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use openraft::{BasicNode, ChangeMembers, async_runtime::WatchReceiver};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use types::{Error, MonGroup, MonId, Result};
use wire::{ControlReply, ControlRequest};

use super::{Consensus, RaftConsensus, SharedState, not_leading};

/// The method by which two monitors exchange a [`Location`]. The number is the version of the format.
pub(super) const LOCATE: &str = "locate.1";
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// The sender of a request or reply, as JSON. A reply has no address, because the caller knows it.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Location {
    group: MonGroup,
    member: u64,
    address: Option<SocketAddr>,
}

impl RaftConsensus {
    /// Sends this monitor's address to the members and to `also`, and notes which member replies where.
    pub async fn exchange_addresses(&self, own: SocketAddr, also: &[SocketAddr]) {
        let members = self.others().into_keys().filter_map(|member| self.address_of(MonId(member)));
        let addresses: BTreeSet<SocketAddr> = members.chain(also.iter().copied()).collect();
        let mut calls = JoinSet::new();
        for address in addresses {
            let request = ControlRequest::Consensus { method: LOCATE.to_owned(), body: self.location(Some(own)) };
            let client = Arc::clone(&self.client);
            calls.spawn(async move { (address, client.call_at(address, request, REPLY_TIMEOUT).await) });
        }
        while let Some(Ok((address, reply))) = calls.join_next().await {
            let noted = reply.and_then(|reply| match reply {
                ControlReply::Consensus(body) => self.note_location(&body, Some(address)),
                other => Err(Error::invalid(format!("unexpected reply to `{LOCATE}`: {other:?}"))),
            });
            if let Err(error) = noted {
                tracing::debug!(%error, %address, "cannot exchange addresses");
            }
        }
    }

    pub(super) fn handle_locate(&self, body: &[u8]) -> Result<Bytes> {
        self.note_location(body, None).map(|()| self.location(None))
    }

    fn location(&self, address: Option<SocketAddr>) -> Bytes {
        let location = Location { group: self.own.group, member: self.own.member, address };
        serde_json::to_vec(&location).expect("a location has only numbers and text").into()
    }

    fn note_location(&self, body: &[u8], called: Option<SocketAddr>) -> Result<()> {
        let Location { group, member, address } = serde_json::from_slice(body)
            .map_err(|error| Error::invalid(format!("invalid `{LOCATE}` message: {error}")))?;
        if let Some(address) = called.or(address).filter(|_| group == self.own.group && member != self.own.member) {
            self.contacts.note_address(member, address);
        }
        Ok(())
    }

    /// Copies changed addresses from the map into the membership. Only the leader can do this.
    pub async fn record_addresses(&self, shared: &SharedState) -> Result<()> {
        if self.moved_members(shared).is_empty() {
            return Ok(());
        }
        // A new leader may not have applied the newest map yet.
        self.read_index().await?;
        let moved = self.moved_members(shared);
        if !moved.is_empty() {
            self.raft
                .change_membership(ChangeMembers::SetNodes(moved), false)
                .await
                .map_err(|error| not_leading(&error))?;
        }
        Ok(())
    }

    /// Empty during a change of voters, which any further membership entry would complete.
    fn moved_members(&self, shared: &SharedState) -> BTreeMap<u64, BasicNode> {
        let stored = Arc::clone(&self.raft.metrics().borrow_watched().membership_config);
        let membership = stored.membership();
        if membership.get_joint_config().len() > 1 {
            return BTreeMap::new();
        }
        let nodes = shared.monitor_addresses().into_iter().map(|(id, address)| (id.0, BasicNode::new(address)));
        nodes.filter(|(id, node)| membership.get_node(id).is_some_and(|known| known != node)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_keeps_its_text() {
        let text = r#"{"group":"08080808-0808-0808-0808-080808080808","member":2,"address":"[fd00::1]:3300"}"#;
        assert_eq!(serde_json::to_string(&serde_json::from_str::<Location>(text).unwrap()).unwrap(), text);
    }
}
