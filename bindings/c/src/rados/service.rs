//! A program's entry in the service map, which `status` and `service dump` show.

use std::{collections::BTreeMap, ffi::c_int, time::Duration};

use client::CommandArguments;
use tokio::{sync::watch, time::timeout};

use super::cluster::Rados;
use crate::{
    connection::Connection,
    errno::{Errno, Result},
    export::explain,
    pointers::Text,
};

/// The monitors forget a daemon after 25 s.
const BEACON_INTERVAL: Duration = Duration::from_secs(10);
/// The monitors' limits on a name, and on the JSON of the metadata or the status.
const NAME_BYTES_MAX: usize = 256;
const DICTIONARY_BYTES_MAX: usize = 8 << 10;

/// The arguments of the beacon. Empty until the program registers.
#[derive(Default)]
pub(crate) struct Registration(watch::Sender<CommandArguments>);

impl Registration {
    /// Sends a beacon periodically and after each change, until the connection is closed.
    pub fn send_beacons(&self, connection: &Connection) {
        let (cluster, mut changes, mut has_failed) = (connection.cluster.clone(), self.0.subscribe(), false);
        connection.spawn(async move {
            while changes.wait_for(|arguments| !arguments.is_empty()).await.is_ok() && changes.has_changed().is_ok() {
                let arguments = changes.borrow_and_update().clone();
                let sent = cluster.command("service beacon", arguments, "").await;
                if let Err(error) = &sent
                    && !has_failed
                {
                    explain(format!("cannot register in the service map: {error}"));
                }
                has_failed = sent.is_err();
                // A change and the end of the interval both call for the next beacon.
                drop(timeout(BEACON_INTERVAL, changes.changed()).await);
            }
        });
    }
}

/// Turns `key\0value\0…\0` and the `extra` entry into a JSON object.
fn dictionary(mut next: Text, extra: Option<(&str, String)>) -> Result<String> {
    let mut take = || -> Result<String> {
        let text = next.text()?.to_owned();
        next = next.at(text.len() + 1);
        Ok(text)
    };
    let mut entries = BTreeMap::new();
    while let Some(key) = Some(take()?).filter(|key| !key.is_empty()) {
        entries.insert(key, take()?);
    }
    entries.extend(extra.map(|(key, value)| (key.to_owned(), value)));
    Some(serde_json::json!(entries).to_string()).filter(|json| json.len() <= DICTIONARY_BYTES_MAX).ok_or(Errno::TOO_BIG)
}

fn name(text: Text) -> Result<String> {
    Some(text.text()?.to_owned()).filter(|name| (1..=NAME_BYTES_MAX).contains(&name.len())).ok_or(Errno::INVALID)
}

export!(
    /// Lists the program in the service map while it is connected. `metadata` is up to 8 KiB of NUL-terminated keys and
    /// values, and ends with an empty key. Returns -EEXIST if the handle is registered already.
    fn rados_service_register(cluster: Rados, service: Text, daemon: Text, metadata: Text) -> c_int {
        if ["client", "mds", "mgr", "mon", "osd"].contains(&service.text()?) {
            return Err(Errno::INVALID);
        }
        let host = nix::unistd::gethostname().map_err(|errno| Errno(errno as c_int))?.to_string_lossy().into_owned();
        let metadata = dictionary(metadata, Some(("hostname", host)))?;
        let given = [("service", name(service)?), ("daemon", name(daemon)?), ("metadata", metadata)];
        let is_new = cluster.get()?.service.0.send_if_modified(|arguments| {
            let is_new = arguments.is_empty();
            if is_new {
                *arguments = given.map(|(name, value)| (name.to_owned(), value)).into();
            }
            is_new
        });
        if is_new { Ok(0) } else { Err(Errno::EXISTS) }
    }

    /// Replaces the status of a registered program. `status` has the form of the metadata.
    fn rados_service_update_status(cluster: Rados, status: Text) -> c_int {
        let (client, status) = (cluster.get()?, dictionary(status, None)?);
        client.connection()?;
        if client.service.0.borrow().is_empty() {
            return Err(Errno::INVALID);
        }
        client
            .service
            .0
            .send_if_modified(|arguments| arguments.insert("status".to_owned(), status.clone()) != Some(status));
        Ok(0)
    }
);
