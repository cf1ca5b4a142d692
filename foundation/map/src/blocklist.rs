//! Which clients the blocklist covers.

use types::ClientId;

use crate::{BlocklistEntry, ClusterMap};

impl ClusterMap {
    /// Whether the blocklist names the client or its parent.
    #[inline]
    pub fn is_blocklisted(&self, client: ClientId) -> bool {
        let is_listed = |client| self.blocklist.contains_key(&BlocklistEntry::Client(client));
        !self.blocklist.is_empty() && (is_listed(client) || is_listed(client.root()))
    }
}
