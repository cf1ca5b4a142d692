//! The service map: programs that have registered through librados, such as iSCSI and NFS gateways.
//!
//! It lives in the leader's memory. A new leader has the whole map after one round of beacons.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use serde::Serialize;
use types::{EntityName, Error, Result, Time};

/// Daemons send a beacon every 10 s.
pub(crate) const LIFETIME: Duration = Duration::from_secs(25);
/// Registered daemons. One takes at most 17 KiB.
const DAEMONS_MAX: usize = 1024;

type Dictionary = BTreeMap<String, String>;

#[derive(Debug, Clone, Serialize)]
pub(crate) struct Daemon {
    #[serde(skip)]
    pub at: Time,
    entity: String,
    pub metadata: Dictionary,
    status: Dictionary,
}

/// By service and daemon name. Shared, because each round copies the leader's memory.
#[derive(Debug, Clone, Default)]
pub(crate) struct ServiceMap(pub Arc<BTreeMap<(String, String), Arc<Daemon>>>);

impl ServiceMap {
    /// Notes the arguments of a beacon. A name belongs to its first sender until it expires.
    pub fn note<'a>(&mut self, now: Time, sender: &EntityName, argument: impl Fn(&str) -> &'a str) -> Result<()> {
        let key = (argument("service").to_owned(), argument("daemon").to_owned());
        let dictionary = |name| {
            serde_json::from_str(Some(argument(name)).filter(|text| !text.is_empty()).unwrap_or("{}"))
                .map_err(|_| Error::invalid(format!("invalid {name}: expected a JSON object of strings")))
        };
        let daemon = Daemon {
            at: now,
            entity: sender.to_string(),
            metadata: dictionary("metadata")?,
            status: dictionary("status")?,
        };
        let daemons = Arc::make_mut(&mut self.0);
        daemons.retain(|_, daemon| now.since(daemon.at) < LIFETIME);
        match daemons.get(&key) {
            Some(known) if known.entity != daemon.entity => {
                Err(Error::exists(format!("{} has registered {}.{}", known.entity, key.0, key.1)))
            }
            None if daemons.len() >= DAEMONS_MAX => {
                Err(Error::full(format!("the service map has reached its limit of {DAEMONS_MAX} daemons")))
            }
            _ => {
                daemons.insert(key, Arc::new(daemon));
                Ok(())
            }
        }
    }
}
