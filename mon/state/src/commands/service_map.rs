//! The service map: programs that have registered through librados, such as iSCSI and NFS gateways.
//!
//! It lives in the leader's memory. A new leader has the whole map after one round of beacons.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use replies::status::{self, ServiceDaemons};
use serde::Serialize;
use types::{EntityName, Error, Result, Time};
use wire::CommandAnswer;

use super::{
    Arguments,
    view::{View, answer_value},
};

pub(crate) const BEACON: &str = "service beacon";
/// An NFS server sends a beacon of this service each time it fails to mount an export. It stands for no daemon.
const EXPORT_FAILURE: &str = "nfs-export-failure";
/// Daemons send a beacon every 10 s.
const LIFETIME: Duration = Duration::from_secs(25);
/// Registered daemons. One takes at most 17 KiB.
const DAEMONS_MAX: usize = 1024;

type Dictionary = BTreeMap<String, String>;

#[derive(Debug, Clone, Serialize)]
struct Daemon {
    #[serde(skip)]
    at: Time,
    entity: String,
    metadata: Dictionary,
    status: Dictionary,
}

/// By service and daemon name. Shared, because each round copies the leader's memory.
#[derive(Debug, Clone, Default)]
pub(crate) struct ServiceMap(Arc<BTreeMap<(String, String), Arc<Daemon>>>);

#[derive(Default, Serialize)]
struct Service<'a> {
    daemons: BTreeMap<&'a str, &'a Daemon>,
}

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

impl Service<'_> {
    /// Such as `4 portals active (2 hosts, 1 zones)`.
    fn summary(&self) -> String {
        let values = |key: &'static str| self.daemons.values().filter_map(move |daemon| daemon.metadata.get(key));
        let spread = [("hostname", "hosts"), ("zone_id", "zones")].into_iter().filter_map(|(key, unit)| {
            let count = BTreeSet::from_iter(values(key)).len();
            (count > 0).then(|| format!("{count} {unit}"))
        });
        let spread = spread.collect::<Vec<_>>().join(", ");
        let (count, kind) = (self.daemons.len(), values("daemon_type").next().map_or("daemon", String::as_str));
        let active = format!("{count} {kind:.64}{} active", if count == 1 { "" } else { "s" });
        if spread.is_empty() { active } else { format!("{active} ({spread})") }
    }
}

fn services<'a>(view: &View<'a>) -> BTreeMap<&'a str, Service<'a>> {
    let mut services = BTreeMap::<&str, Service<'_>>::new();
    for ((service, name), daemon) in view.memory.service_map.0.iter() {
        if view.now.since(daemon.at) < LIFETIME && service != EXPORT_FAILURE {
            services.entry(service).or_default().daemons.insert(name, daemon);
        }
    }
    services
}

/// The cluster id and the pseudo path of each export that an NFS server has recently failed to mount.
pub(super) fn export_failures<'a>(view: &View<'a>) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
    let now = view.now;
    let reports = view.memory.service_map.0.iter();
    reports
        .filter(move |((service, _), report)| service == EXPORT_FAILURE && now.since(report.at) < LIFETIME)
        .filter_map(|(_, report)| {
            Some((report.status.get("cluster_id")?.as_str(), report.status.get("pseudo")?.as_str()))
        })
}

/// One line about each service, for `status`.
pub(super) fn summaries(view: &View<'_>) -> BTreeMap<String, status::Service> {
    let summary = |service: Service<'_>| status::Service { daemons: ServiceDaemons { summary: service.summary() } };
    services(view).into_iter().map(|(name, service)| (name.to_owned(), summary(service))).collect()
}

pub(super) fn dump(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    answer_value(&BTreeMap::from([("services", services(view))]))
}
