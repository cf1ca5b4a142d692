//! `osd new`: a number for an OSD that does not exist yet.

use map::Change;
use replies::osd::NewOsd;
use types::{Error, OsdUuid, Result, Uuid, limits};

use super::{Arguments, CommandAnswer, Draft, View, enrollment, reply};
use crate::planning::shared_devices;

/// Ceph: "Create a new OSD". The OSD is out and down until it introduces itself.
pub(super) fn new(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let uuid = OsdUuid(arguments.text("uuid").parse::<Uuid>()?);
    if let Some((own, host)) = enrollment::host_of_key(view.asker).zip(arguments.text_if("host"))
        && own != host
    {
        return Err(Error::denied(format!("{} may not create an OSD on host {host}", view.asker)));
    }
    let known = draft.map().osds.iter().find(|(_, osd)| osd.uuid == uuid).map(|(osd, _)| *osd);
    let osd = match known {
        Some(osd) => osd,
        None => {
            let osd = draft.map().free_osd();
            if osd.0 >= limits::OSD_COUNT_MAX {
                return Err(Error::invalid(format!("the limit of {} OSDs is reached", limits::OSD_COUNT_MAX)));
            }
            draft.change(Change::OsdCreate { osd, uuid })?;
            osd
        }
    };
    match (arguments.text_if("device"), arguments.text_if("host")) {
        (Some(device), Some(host)) => shared_devices::add(view, draft, uuid, device.parse()?, host)?,
        (None, None) => {}
        _ => return Err(Error::invalid("--device and --host must be given together")),
    }
    reply(format!("osd.{osd} is allocated to this UUID"), &NewOsd { osdid: osd.0 })
}
