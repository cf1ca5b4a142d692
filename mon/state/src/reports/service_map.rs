//! The service map: programs that have registered through librados, such as iSCSI and NFS gateways.
//!
//! It lives in the leader's memory. A new leader has the whole map after one round of beacons.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use serde::Serialize;
use types::{EntityName, Error, Result, Time};

use crate::{commands::Arguments, planning::view::View};

/// An NFS server sends a beacon of this service each time it fails to mount an export. It stands for no daemon.
pub(crate) const EXPORT_FAILURE: &str = "nfs-export-failure";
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
    pub fn note(&mut self, now: Time, sender: &EntityName, arguments: &Arguments) -> Result<()> {
        let key = (arguments.text("service").to_owned(), arguments.text("daemon").to_owned());
        let dictionary = |name| {
            serde_json::from_str(arguments.text_if(name).unwrap_or("{}"))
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

/// The cluster id and the pseudo path of each export that an NFS server has recently failed to mount.
pub(crate) fn export_failures<'a>(view: &View<'a>) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
    let now = view.now;
    let reports = view.memory.service_map.0.iter();
    reports
        .filter(move |((service, _), report)| service == EXPORT_FAILURE && now.since(report.at) < LIFETIME)
        .filter_map(|(_, report)| {
            Some((report.status.get("cluster_id")?.as_str(), report.status.get("pseudo")?.as_str()))
        })
}
