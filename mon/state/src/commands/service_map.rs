//! The service map in `service dump` and `status`.

use std::collections::{BTreeMap, BTreeSet};

use replies::status::{self, ServiceDaemons};
use serde::Serialize;
use types::Result;

use super::{Arguments, CommandAnswer, View, answer_value};
use crate::reports::service_map::{Daemon, LIFETIME};

pub(crate) const BEACON: &str = "service beacon";

#[derive(Default, Serialize)]
struct Service<'a> {
    daemons: BTreeMap<&'a str, &'a Daemon>,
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
        if view.now.since(daemon.at) < LIFETIME {
            services.entry(service).or_default().daemons.insert(name, daemon);
        }
    }
    services
}

/// One line about each service, for `status`.
pub(crate) fn summaries(view: &View<'_>) -> BTreeMap<String, status::Service> {
    let summary = |service: Service<'_>| status::Service { daemons: ServiceDaemons { summary: service.summary() } };
    services(view).into_iter().map(|(name, service)| (name.to_owned(), summary(service))).collect()
}

pub(crate) fn dump(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    answer_value(&BTreeMap::from([("services", services(view))]))
}
