//! The daemon's side of `ika tell`.

use std::{convert::Infallible, time::Duration};

use bytes::Bytes;
use client::{Config, Error, Result};
use net::{Identity, control::ControlClient};
use platform::random_number;
use replies::mon::MgrMap;
use telemetry::admin::AdminDesk;
use types::{Backoff, BootNonce, EntityName, Seed};
use wire::{CommandId, ControlRequest};

use super::{Completion, POLL, POLL_SECONDS, Task, poll_length};
use crate::shared_state::MONITORS_DEADLINE;

/// The pause after a failure.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(3));
/// A manager that has not replied so long after the end of a poll may be frozen, and the monitors may have replaced it.
const POLL_GRACE: Duration = Duration::from_secs(2);

struct Agent {
    control: ControlClient,
    managers: ControlClient,
    desk: AdminDesk,
    id: CommandId,
    backoff: Backoff,
}

/// Executes the commands of `ika tell` for the daemon `entity`. Admin commands block, so run this on a thread of its own.
///
/// # Errors
/// Only at the start, when the configuration has no key for the daemon.
pub async fn serve_tells(config: &Config, entity: EntityName, desk: AdminDesk) -> Result<Infallible> {
    let (credential, nonce) = (Config { name: entity.clone(), ..config.clone() }.credential()?, random_number()?);
    let identity = Identity { cluster: config.cluster, entity, nonce: BootNonce(nonce), credential };
    let control = ControlClient::new(identity, config.monitors.clone());
    let mut agent = Agent {
        managers: control.for_managers(),
        control,
        desk,
        id: CommandId { asker: nonce, sequence: 0 },
        backoff: BACKOFF.with_jitter(Seed(nonce)),
    };
    loop {
        platform::pause(agent.backoff.next_pause()).await;
        let Err(error) = agent.serve().await;
        tracing::debug!(%error, "cannot poll the active manager");
    }
}

impl Agent {
    fn request(&mut self, prefix: &str, arguments: &[(&str, &str)], input: Bytes) -> ControlRequest {
        self.id.sequence += 1;
        self.id.request(prefix, arguments, input)
    }

    /// Finds the active manager, and polls it until that fails.
    async fn serve(&mut self) -> Result<Infallible> {
        let request = self.request("mgr dump", &[], Bytes::new());
        let managers: MgrMap = parse(&self.control.call(request, MONITORS_DEADLINE).await?.into_answer()?.output)?;
        let address = managers.active_addr.ok_or_else(|| Error::retry("no manager is active"))?;
        let (mut input, mut offer) = (Bytes::new(), String::new());
        loop {
            let accepted = (!offer.is_empty()).then_some((POLL_SECONDS, offer.as_str()));
            let request = self.request(POLL, accepted.as_slice(), std::mem::take(&mut input));
            let reply =
                self.managers.poll_at(address, request, poll_length(&offer) + POLL_GRACE).await?.into_answer()?;
            let task = reply.output;
            offer = reply.status;
            self.backoff.reset();
            if !task.is_empty() {
                let Task { id, line } = parse(&task)?;
                let completion = Completion { id, result: self.desk.answer(&line).map_err(|error| error.message) };
                input = serde_json::to_vec(&completion).expect("a JSON value can be written").into();
            }
        }
    }
}

fn parse<T: serde::de::DeserializeOwned>(json: &[u8]) -> Result<T> {
    serde_json::from_slice(json).map_err(|error| Error::internal(format!("cannot parse a reply: {error}")))
}
