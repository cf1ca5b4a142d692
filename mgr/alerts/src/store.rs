//! The records of alerts on the monitors, and the operator's changes of them.
//!
//! ```text
//! mgr/alerts/destination/NAME   `Destination`; reading it needs the capability `x`
//! mgr/alerts/delivery/NAME      `Progress`, which only the active manager writes
//! mgr/alerts/test/NAME          a random text that requests a test
//! ```

use std::{collections::BTreeMap, time::Duration};

use client::{
    Cluster, Error, Result,
    records::{ALERT_DELIVERY, ALERT_DESTINATION, ALERT_TEST, RESTORE},
};
use jobs::check_name;
use platform::random_number;
use protection::records::{Delivery, RestoreProgress, RestoreStage};
use serde::{Deserialize, Serialize};
use serde_json::json;
use types::Release;

use crate::{Destination, Kind, tracker::Level};

/// Destinations of alerts. Each manager reads all of them at each poll.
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
        let others = self.0.record_names(ALERT_DESTINATION).await?.into_iter().filter(|other| other != name).count();
        if others >= DESTINATIONS_MAX {
            return Err(Error::full(format!(
                "the limit of {DESTINATIONS_MAX} destinations is reached; remove one first"
            )));
        }
        let is_same =
            |old: &Destination| (old.kind, &old.url, &old.to) == (destination.kind, &destination.url, &destination.to);
        let replace = |old: Option<&str>| {
            if old.is_some() && !replaces {
                return Err(Error::exists(format!("destination `{name}` already exists; add --replace to change it")));
            }
            let follows = old.and_then(|old| decode_destination(old).ok()).filter(is_same).map(|old| old.id);
            Ok(Some(json!(Destination { id: random_number()?, follows, ..destination.clone() }).to_string()))
        };
        self.0.record(ALERT_DESTINATION.of(name)).update_text(replace).await.map(drop)
    }

    /// Removes a destination with its secrets.
    pub async fn remove(self, name: &str) -> Result<()> {
        self.get(name).await?;
        for kind in [ALERT_DESTINATION, ALERT_DELIVERY, ALERT_TEST] {
            self.0.record(kind.of(name)).remove().await?;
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
        self.0.record(ALERT_TEST.of(name)).set(&random_number()?).await?;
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
        self.0.record(ALERT_TEST.of(name)).remove().await?;
        outcome.map_err(|_| Error::retry("no manager has sent the test; `ika status` shows whether one is active"))?
    }

    async fn get(self, name: &str) -> Result<Records> {
        let missing = || Error::not_found(format!("destination `{name}` does not exist; see `ika alert ls`"));
        self.read().await?.remove(name).ok_or_else(missing)
    }

    pub(crate) async fn read(self) -> Result<BTreeMap<String, Records>> {
        let mut all = BTreeMap::new();
        for name in self.0.record_names(ALERT_DESTINATION).await? {
            let Some(destination) = self.0.record(ALERT_DESTINATION.of(&name)).text().await? else { continue };
            let progress = self.0.record(ALERT_DELIVERY.of(&name)).text().await?;
            let test = self.0.record(ALERT_TEST.of(&name)).text().await?;
            let progress = progress.and_then(|text| serde_json::from_str(&text).ok());
            all.insert(name, Records { destination: decode_destination(&destination), progress, test });
        }
        Ok(all)
    }

    /// Whether the cluster was restored, and is not known to be resumed.
    pub(crate) async fn is_paused(self) -> Result<bool> {
        let is_resumed =
            |text: &str| serde_json::from_str(text).is_ok_and(|it: RestoreProgress| it.stage == RestoreStage::Resumed);
        Ok(self.0.record(RESTORE).text().await?.is_some_and(|text| !is_resumed(&text)))
    }

    pub(crate) async fn store_progress(self, name: &str, progress: &Progress) -> Result<()> {
        self.0.record(ALERT_DELIVERY.of(name)).set(&json!(progress)).await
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
