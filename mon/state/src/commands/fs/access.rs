//! Grants clients access to volumes. The MDS capability guards the metadata, and the OSD capability the file data.
//!
//! Removing a subvolume revokes its grants.

use auth::{Capabilities, KeyringEntry, MdsCapabilities, OsdCapabilities, Service, VolumeAccess};
use map::fs::{FsMap, Volume};
use types::{EntityName, Error, Result};

use super::APPLICATION;
use crate::commands::{
    Arguments, CommandAnswer, Draft, View, answer_json, answer_status,
    auth::{check_is_client, describe, planned, put},
};

/// The part of an OSD grant that selects the volume's data. The root volume stands for the whole file system.
fn data_of(volume: &Volume) -> String {
    let namespace = volume.subvolume.as_ref().map(|_| format!("namespace={} ", volume.namespace()));
    format!("{}tag {APPLICATION} data={}", namespace.unwrap_or_default(), volume.file_system)
}

/// Replaces the grants for one volume, or with `None` removes all grants that name the file system.
fn edit(
    held: &mut Capabilities,
    file_system: &str,
    volume: Option<&Volume>,
    access: Option<VolumeAccess>,
) -> Result<()> {
    let mut mds: MdsCapabilities = held.text(Service::Mds).parse()?;
    let mut osd: OsdCapabilities = held.text(Service::Osd).parse()?;
    let before = (mds.clone(), osd.clone());
    mds.revoke(file_system, volume.map(Volume::path).as_deref());
    let namespace = volume.and_then(|volume| volume.subvolume.as_ref().map(|_| volume.namespace()));
    osd.revoke_tagged((APPLICATION, "data", file_system), |granted| {
        volume.is_none() || granted == namespace.as_deref()
    });
    if let Some((volume, access)) = volume.zip(access) {
        mds.grant(file_system, &volume.path(), access);
        osd.append(format!("allow r{} {}", if access.write { "w" } else { "" }, data_of(volume)).parse()?);
    }
    // Unchanged capabilities keep the operator's spelling.
    if mds != before.0 {
        held.set(Service::Mds, &mds.to_string())?;
    }
    if osd != before.1 {
        held.set(Service::Osd, &osd.to_string())?;
    }
    Ok(())
}

/// Revokes the grants for a volume or file system that is being removed, so that they do not apply to a later one of
/// the same name.
pub(super) fn revoke_from_all(
    view: &View<'_>,
    draft: &mut Draft,
    file_system: &str,
    volume: Option<&Volume>,
) -> Result<()> {
    for (name, _) in view.state.entities() {
        let Some(entry) = planned(view, draft, &name)? else { continue };
        let mut capabilities = entry.capabilities.clone();
        edit(&mut capabilities, file_system, volume, None)?;
        if capabilities != entry.capabilities {
            put(view, draft, &name, &KeyringEntry { capabilities, ..entry })?;
        }
    }
    Ok(())
}

/// Adds grants to an entity, which is created if it does not exist.
pub(super) fn grant(
    view: &View<'_>,
    draft: &mut Draft,
    name: &EntityName,
    grants: &[(&Volume, VolumeAccess)],
) -> Result<KeyringEntry> {
    check_is_client(name)?;
    let mut entry = match planned(view, draft, name)? {
        Some(entry) => entry,
        None => KeyringEntry { key: draft.secrets.source.draw_key(), capabilities: Capabilities::default() },
    };
    if entry.capabilities.text(Service::Mon).is_empty() {
        entry.capabilities.set(Service::Mon, "allow r")?;
    }
    for (volume, access) in grants {
        edit(&mut entry.capabilities, &volume.file_system, Some(volume), Some(*access))?;
    }
    put(view, draft, name, &entry).map(|()| entry)
}

pub(crate) fn authorize(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (file_system, name) = (arguments.text("filesystem"), arguments.entity("entity"));
    let fs_map = FsMap::of(draft.map())?;
    let mut grants = Vec::new();
    for pair in arguments.words("caps").chunks(2) {
        let [path, permissions] = pair else {
            return Err(Error::invalid(format!("unexpected `{}`: expected pairs of a path and r, rw or rws", pair[0])));
        };
        let (volume, rest) = fs_map.resolve(file_system, path)?;
        if !path.starts_with('/') || !rest.trim_matches('/').is_empty() {
            return Err(Error::invalid(format!(
                "invalid path `{path}`: expected / or the path of a subvolume, because access is granted per volume"
            )));
        }
        grants.push((volume, permissions.parse()?));
    }
    let entry = grant(view, draft, name, &grants)?;
    Ok(answer_json(&[describe(name, &entry)]))
}

fn entity_of(arguments: &Arguments) -> Result<EntityName> {
    let id = arguments.text("auth_id");
    format!("client.{}", id.strip_prefix("client.").unwrap_or(id)).parse()
}

pub(crate) fn subvolume_authorize(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let fs_map = FsMap::of(draft.map())?;
    let volume = fs_map.subvolume(arguments.text("vol_name"), &super::groups::full_name(arguments))?;
    let access = arguments.text_if("access_level").unwrap_or("rw").parse()?;
    let entry = grant(view, draft, &entity_of(arguments)?, &[(volume, access)])?;
    Ok(answer_json(&*entry.key.to_base64()))
}

pub(crate) fn subvolume_deauthorize(
    view: &View<'_>,
    draft: &mut Draft,
    arguments: &Arguments,
) -> Result<CommandAnswer> {
    let (fs_map, name) = (FsMap::of(draft.map())?, entity_of(arguments)?);
    let volume = fs_map.subvolume(arguments.text("vol_name"), &super::groups::full_name(arguments))?;
    let mut entry =
        planned(view, draft, &name)?.ok_or_else(|| Error::not_found(format!("entity {name} does not exist")))?;
    edit(&mut entry.capabilities, &volume.file_system, Some(volume), None)?;
    put(view, draft, &name, &entry)?;
    Ok(answer_status(format!("revoked the grant of {name} for {}; mounted clients are not evicted", volume.path())))
}
