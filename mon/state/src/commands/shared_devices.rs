//! Commands about OSDs that share a device (decision 0510).

use types::{Error, OsdId, Result};

use super::{Arguments, CommandAnswer, View, answer_status, reply};
use crate::{
    model::hierarchy,
    planning::shared_devices::{Rules, SharedDevice, check_release, devices, records},
};

pub(crate) fn list(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let devices = devices(view.map.map(), records(view.state, None)?);
    let lines: Vec<String> = devices.iter().map(|device| format!("{}: {}", device.host, device.names())).collect();
    reply(if lines.is_empty() { "no OSDs share a device".to_owned() } else { lines.join("\n") }, &devices)
}

pub(crate) fn ok_to_share(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let (map, host) = (view.map.map(), arguments.text("host"));
    check_release(map)?;
    hierarchy::check_bucket_name(host)?;
    let unused = (0..).map(OsdId).filter(|osd| !hierarchy::contains_osd(&map.crush, *osd));
    let device = SharedDevice { host: host.to_owned(), osds: unused.take(2).collect() };
    match device.pool_at_risk(map, &mut Rules::new(&map.crush))? {
        Some(pool) => Err(Error::invalid(format!(
            "pool `{}` can put two copies of an object on host {host}, so OSDs there cannot share a device; give the \
             pool the failure domain `host` first",
            pool.name
        ))),
        None => Ok(answer_status(format!("new OSDs of host {host} can share a device"))),
    }
}
