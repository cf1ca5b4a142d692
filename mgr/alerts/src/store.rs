//! The records of alerts on the monitors, and the operator's changes of them.
//!
//! ```text
//! mgr/alerts/destination/NAME   `Destination`; reading it needs the capability `x`
//! mgr/alerts/delivery/NAME      `Progress`, which only the active manager writes
//! mgr/alerts/test/NAME          a random text that requests a test
//! ```

use std::{collections::BTreeMap, time::Duration};

use client::{Cluster, CommandArguments, Error, Result};
use jobs::check_name;
use platform::random_number;
use protection::records::{DELIVERY_PREFIX, DESTINATION_PREFIX, Delivery, RESTORE_KEY, RestoreProgress, RestoreStage};
use serde::{Deserialize, Serialize};
use serde_json::json;
use types::Release;

use crate::{Destination, Kind, tracker::Level};

const TEST_PREFIX: &str = "mgr/alerts/test/";
/// Each manager reads all of them at each poll.
const DESTINATIONS_MAX: usize = 16;
/// Longer than two deliveries, and shorter than a call of the REST API.
const TEST_TIMEOUT: Duration = Duration::from_secs(55);
const TEST_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// What a destination has received.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// That of the destination.
    pub id: u64,
    #[serde(flatten)]
    pub delivery: Delivery,
    pub has_delivered: bool,
    /// The last request for a test that was served.
    pub tested: Option<String>,
    pub told: BTreeMap<String, Level>,
}

/// The records with one name.
pub(crate) struct Records {
    pub destination: Result<Destination>,
    /// `None` if it is missing or invalid. The manager then reports all checks again.
    pub progress: Option<Progress>,
    pub test: Option<String>,
}

/// A destination without its secrets.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Listed {
    /// The operator's name for it.
    pub name: String,
    /// `None` if its record is invalid.
    pub kind: Option<Kind>,
    /// The scheme, the host and the port.
    pub server: String,
    /// The recipients of mail.
    pub to: Vec<String>,
    /// `untested`, `working`, `failing`, or `paused` in a restored cluster.
    pub state: &'static str,
    /// Why it fails.
    pub error: Option<String>,
}

/// The destinations of a cluster.
#[derive(Debug, Clone, Copy)]
pub struct Alerts<'a>(pub &'a Cluster);

fn decode_destination(text: &str) -> Result<Destination> {
    // The parser's message could quote a secret.
    let invalid = |_| Error::damaged("its record is invalid, or of a later release; add it again");
    serde_json::from_str(text).map_err(invalid).and_then(|it: Destination| it.check().map(|()| it))
}

impl Alerts<'_> {
    /// Stores a destination. It then receives the checks that are raised already.
    pub async fn add(self, name: &str, destination: Destination, replaces: bool) -> Result<()> {
        // The error for an invalid name would quote the secret of a URL.
        if name.contains("://") {
            return Err(Error::invalid("the destination's name is a URL: expected the name first, and then the URL"));
        }
        check_name("destination", name)?;
        destination.check()?;
        // Older monitors would show the secrets to every client that may read their store.
        if !self.0.refresh_map().await?.daemons_support(Release::SIXTH) {
            return Err(Error::invalid("alerts need `require_osd_release` 6; finish the upgrade first"));
        }
        let mut others = self.read().await?;
        let old = others.remove(name);
        if old.is_some() && !replaces {
            return Err(Error::exists(format!("destination `{name}` already exists; add --replace to change it")));
        }
        let is_same =
            |old: &Destination| (old.kind, &old.url, &old.to) == (destination.kind, &destination.url, &destination.to);
        let follows = old.and_then(|old| old.destination.ok()).filter(is_same).map(|old| old.id);
        let destination = Destination { follows, ..destination };
        if others.len() >= DESTINATIONS_MAX {
            return Err(Error::full(format!(
                "the limit of {DESTINATIONS_MAX} destinations is reached; remove one first"
            )));
        }
        self.write(
            DESTINATION_PREFIX,
            name,
            Some(json!(Destination { id: random_number()?, ..destination }).to_string()),
        )
        .await
    }

    /// Removes a destination with its secrets.
    pub async fn remove(self, name: &str) -> Result<()> {
        self.get(name).await?;
        for prefix in [DESTINATION_PREFIX, DELIVERY_PREFIX, TEST_PREFIX] {
            self.write(prefix, name, None).await?;
        }
        Ok(())
    }

    /// All destinations, by name.
    pub async fn list(self) -> Result<Vec<Listed>> {
        let is_paused = self.is_paused().await?;
        let describe = |(name, Records { destination, progress, .. })| {
            let valid = destination.as_ref().ok();
            let progress = progress.filter(|progress| valid.is_some_and(|it| it.id == progress.id)).unwrap_or_default();
            let (server, to) = valid.map(|it| (it.server(), it.to.clone())).unwrap_or_default();
            let error = destination.as_ref().err().map(|error| error.message.clone()).or(progress.delivery.error);
            let state = match error {
                _ if is_paused => "paused",
                Some(_) => "failing",
                None if progress.has_delivered => "working",
                None => "untested",
            };
            Listed { name, kind: valid.map(|it| it.kind), server, to, state, error }
        };
        Ok(self.read().await?.into_iter().map(describe).collect())
    }

    /// Lets the active manager send a test, so that it takes the same path as an alert. Waits for the result.
    pub async fn test(self, name: &str) -> Result<()> {
        self.get(name).await?.destination?;
        if self.is_paused().await? {
            return Err(Error::exists("this cluster was restored, and sends nothing until `ika backup resume`"));
        }
        let before = self.get(name).await?.progress.and_then(|progress| progress.tested);
        self.write(TEST_PREFIX, name, Some(random_number()?.to_string())).await?;
        let served = async {
            loop {
                platform::pause(TEST_POLL_INTERVAL).await;
                // The result of a concurrent test is as good.
                if let Some(progress) =
                    self.get(name).await?.progress.filter(|it| it.tested.is_some() && it.tested != before)
                {
                    return progress.delivery.error.map_or(Ok(()), |error| Err(Error::retry(error)));
                }
            }
        };
        let outcome = tokio::time::timeout(TEST_TIMEOUT, served).await;
        self.write(TEST_PREFIX, name, None).await?;
        outcome.map_err(|_| Error::retry("no manager has sent the test; `ika status` shows whether one is active"))?
    }

    async fn get(self, name: &str) -> Result<Records> {
        let missing = || Error::not_found(format!("destination `{name}` does not exist; see `ika alert ls`"));
        self.read().await?.remove(name).ok_or_else(missing)
    }

    pub(crate) async fn read(self) -> Result<BTreeMap<String, Records>> {
        let keys: Vec<String> = self.0.command_as("config-key ls", CommandArguments::new()).await?;
        let names = keys.iter().filter_map(|key| key.strip_prefix(DESTINATION_PREFIX)).map(str::to_owned);
        let mut all = BTreeMap::new();
        for name in names.collect::<Vec<_>>() {
            let mut values = [None, None, None];
            for (value, prefix) in values.iter_mut().zip([DESTINATION_PREFIX, DELIVERY_PREFIX, TEST_PREFIX]) {
                let key = format!("{prefix}{name}");
                if keys.contains(&key) {
                    *value = self.0.key_value(&key).await?;
                }
            }
            let [Some(destination), progress, test] = values else { continue };
            let progress = progress.and_then(|text| serde_json::from_str(&text).ok());
            all.insert(name, Records { destination: decode_destination(&destination), progress, test });
        }
        Ok(all)
    }

    /// Whether the cluster was restored, and is not known to be resumed.
    pub(crate) async fn is_paused(self) -> Result<bool> {
        let is_resumed =
            |text: &str| serde_json::from_str(text).is_ok_and(|it: RestoreProgress| it.stage == RestoreStage::Resumed);
        Ok(self.0.key_value(RESTORE_KEY).await?.is_some_and(|text| !is_resumed(&text)))
    }

    pub(crate) async fn store_progress(self, name: &str, progress: &Progress) -> Result<()> {
        self.write(DELIVERY_PREFIX, name, Some(json!(progress).to_string())).await
    }

    async fn write(self, prefix: &str, name: &str, value: Option<String>) -> Result<()> {
        let command = if value.is_some() { "config-key set" } else { "config-key rm" };
        let arguments = CommandArguments::from([("key".to_owned(), format!("{prefix}{name}"))]);
        // As input and not as an argument, which the monitors may log.
        self.0.command(command, arguments, value.unwrap_or_default()).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_of_deliveries_is_fixed() {
        let stored =
            r#"{"id":7,"error":"a","has_delivered":true,"tested":"1","told":{"A":{"is_error":false,"count":2}}}"#;
        assert_eq!(serde_json::to_string(&serde_json::from_str::<Progress>(stored).unwrap()).unwrap(), stored);
    }
}
