//! Agreement of one monitor with itself, in memory: for clusters that live and end with one process.
//!
//! Invariant: an entry is applied before its proposal is answered, and entries take effect one after the other.
//!
//! After a crash: nothing is left.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
};

use bytes::Bytes;
use mon_state::{Applied, Members, MembershipStep, State, Vitals, decode_entry};
use tokio::sync::watch;
use types::{Error, MonId, Result};

use super::{Consensus, SharedState, Standing, Voters};

/// Agreement without others.
pub(crate) struct Alone {
    id: MonId,
    shared: Arc<SharedState>,
    standing: watch::Sender<Standing>,
}

impl Alone {
    /// Leads from the beginning, on a state without any entry.
    pub fn start(id: MonId) -> (Self, Arc<SharedState>) {
        Self::resume(id, State::new())
    }

    /// Leads from the beginning, on this state.
    pub fn resume(id: MonId, state: State) -> (Self, Arc<SharedState>) {
        let shared = Arc::new(SharedState::new(state));
        let standing = watch::Sender::new(Standing { leader: Some(id), term: 1, has_stopped: false });
        (Self { id, shared: Arc::clone(&shared), standing }, shared)
    }
}

#[async_trait::async_trait]
impl Consensus for Alone {
    async fn propose(&self, entry: Bytes) -> Result<Applied> {
        let entry = decode_entry(&entry)?;
        let applied = self.shared.write().apply(&entry)?;
        self.shared.publish();
        Ok(applied)
    }

    async fn read_index(&self) -> Result<()> {
        Ok(())
    }

    async fn await_heartbeat(&self, _term: u64) -> Result<()> {
        Ok(())
    }

    fn standing(&self) -> watch::Receiver<Standing> {
        self.standing.subscribe()
    }

    fn members(&self) -> Members {
        let own = BTreeSet::from([self.id]);
        Members { voters: own.clone(), answering: own, ..Members::default() }
    }

    fn voters(&self) -> Voters {
        Voters { all: BTreeSet::from([self.id]), silent: BTreeSet::new() }
    }

    async fn lost_entries(&self) {
        std::future::pending().await
    }

    async fn change_members(&self, _: MembershipStep) -> Result<()> {
        Err(Error::invalid("an in-memory monitor cannot have other members"))
    }

    async fn vitals(&self, _: std::time::Duration) -> BTreeMap<MonId, Vitals> {
        BTreeMap::new()
    }

    async fn is_dismissed(&self, _: &BTreeMap<MonId, SocketAddr>) -> bool {
        false
    }

    fn knows_members(&self) -> bool {
        true
    }

    fn has_left(&self) -> bool {
        false
    }

    fn address_of(&self, _: MonId) -> Option<SocketAddr> {
        None
    }

    async fn hear(&self, method: &str, _: Bytes) -> Result<Bytes> {
        Err(Error::invalid(format!("an in-memory monitor does not serve the method `{method}`")))
    }

    async fn stop(&self) {
        self.standing.send_modify(|standing| standing.leader = None);
    }
}
