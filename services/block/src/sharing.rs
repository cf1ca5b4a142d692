//! The shared lock, under which several clients write to an image without the feature `exclusive-lock`.
//!
//! A client that takes the exclusive lock keeps new holders out, and then waits until the others have left.

use std::time::Duration;

use client::{
    ClientId, Error, Result,
    classes::rbd::{SHARER_PREFIX, SharingChange},
};
use futures::future::try_join_all;
use platform::pause;
use types::Backoff;

use crate::{
    location::{Location, call, list_omap, reserved},
    peers::{Message, POLL_INTERVAL},
    session::Session,
};

/// The first pause for a holder to finish its writes. All writers wait meanwhile.
const DRAIN_PAUSE_MIN: Duration = Duration::from_millis(2);

impl Location {
    pub async fn change_sharing(&self, change: &SharingChange) -> Result<()> {
        call(&self.header(), reserved(), "sharing_change", change).await.map(drop)
    }

    /// The holders of the shared lock.
    pub async fn sharers(&self) -> Result<Vec<ClientId>> {
        let parse = |id: String| {
            id.parse()
                .map(ClientId)
                .map_err(|_| Error::damaged(format!("invalid holder `{id}` of the shared lock: expected a client id")))
        };
        list_omap(&self.header(), SHARER_PREFIX).await?.into_keys().map(parse).collect()
    }

    /// Fences a client, stores the barrier, and removes the client from the holders of the shared lock.
    pub async fn evict(&self, client: ClientId) -> Result<()> {
        tracing::warn!(image = self.image.id, %client, "fencing an unresponsive writer of the image");
        let barrier = self.cluster().blocklist(client).await?;
        self.change_sharing(&SharingChange::Evict { client, barrier }).await
    }
}

impl Session {
    /// Waits until no other client holds the shared lock. The caller owns the exclusive lock.
    pub async fn drain_sharers(&self) -> Result<()> {
        let mut others = self.location.sharers().await?;
        others.retain(|client| *client != self.location.cluster().client_id());
        try_join_all(others.into_iter().map(|client| self.drain(client))).await.map(drop)
    }

    async fn drain(&self, client: ClientId) -> Result<()> {
        let mut backoff = Backoff::new(DRAIN_PAUSE_MIN, POLL_INTERVAL);
        loop {
            self.check_open()?;
            let has_replied = self.location.ask(client, &Message::Release { owner: client }).await?.is_some();
            // A client that closes the image leaves first and unwatches second. It needs no fence.
            let is_present = has_replied || self.location.is_present(client).await?;
            pause(backoff.next_pause()).await;
            if !self.location.sharers().await?.contains(&client) {
                return Ok(());
            }
            if !is_present {
                return self.location.evict(client).await;
            }
        }
    }
}
