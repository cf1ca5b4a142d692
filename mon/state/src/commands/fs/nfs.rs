//! NFS exports. The monitors store them, and each `ika nfs run` serves those of one cluster id.
//!
//! Every export has an entity of its own, which can access only the exported volume.

use std::{collections::BTreeSet, net::IpAddr};

use auth::VolumeAccess;
use map::fs::FsMap;
use serde_json::json;
use types::{Error, Result};

use super::{access, check_name};
use crate::{
    commands::{Arguments, CommandAnswer, Draft, View, answer_json, answer_status, answer_value, reply},
    model::{
        credentials::entity_state_key,
        entry::{decode_versioned, encode_versioned},
        nfs_exports::{Export, exports},
        state::reserved::NFS_LAST_ID_KEY,
    },
    planning::view,
};

/// NFS exports of a cluster.
const EXPORTS_MAX: usize = 1024;
/// Maximum number of addresses and networks of one export.
const CLIENTS_MAX: usize = 256;
/// An export is closed to other hosts until the operator names them.
const CLIENTS_DEFAULT: [&str; 2] = ["127.0.0.0/8", "::1"];

/// A normalized absolute path that can stand between quotes in Ganesha's configuration.
fn parse_path(what: &str, text: &str) -> Result<String> {
    let names: Vec<&str> = text.split('/').filter(|name| !name.is_empty()).collect();
    let is_unsafe = |letter: char| letter.is_control() || "\"\\".contains(letter);
    if !text.starts_with('/') || text.contains(is_unsafe) || names.iter().any(|name| matches!(*name, "." | "..")) {
        return Err(Error::invalid(format!(
            "invalid {what} `{text}`: expected an absolute path without `.`, `..`, quotes or backslashes"
        )));
    }
    Ok(format!("/{}", names.join("/")))
}

fn parse_clients(words: &[String]) -> Result<Vec<String>> {
    let is_valid = |text: &str| {
        // The text goes into Ganesha's configuration as it is.
        let is_plain = !text.contains(|letter: char| letter.is_whitespace() || letter == '+');
        text == "*" || text.parse::<IpAddr>().is_ok() || (is_plain && text.parse::<map::Subnets>().is_ok())
    };
    let given: Vec<&str> = words.iter().flat_map(|word| word.split(',')).filter(|text| !text.is_empty()).collect();
    if let Some(wrong) = given.iter().find(|text| !is_valid(text)) {
        return Err(Error::invalid(format!(
            "invalid client address `{wrong}`: expected an IP address, a network such as 192.0.2.0/24, or *"
        )));
    }
    if given.len() > CLIENTS_MAX {
        return Err(Error::invalid(format!("an export can have at most {CLIENTS_MAX} client addresses")));
    }
    Ok(if given.is_empty() { &CLIENTS_DEFAULT[..] } else { &given }.iter().map(ToString::to_string).collect())
}

pub(crate) fn create(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    check_name("NFS cluster", arguments.text("cluster_id"))?;
    let mut export = Export {
        id: 0,
        cluster_id: arguments.text("cluster_id").to_owned(),
        pseudo: parse_path("pseudo path", arguments.text("pseudo_path"))?,
        file_system: arguments.text("fsname").to_owned(),
        path: parse_path("path", arguments.text_if("path").unwrap_or("/"))?,
        is_read_only: arguments.is_confirmed("readonly"),
        squash: arguments.text_if("squash").unwrap_or("root_squash").replace("none", "no_root_squash"),
        clients: parse_clients(arguments.words("client_addr"))?,
    };
    if export.pseudo == "/" {
        return Err(Error::invalid("invalid pseudo path `/`: expected a path with a name, such as /home"));
    }
    let (fs_map, known) = (FsMap::of(draft.map())?, exports(view.state, Some(draft))?);
    let (volume, _) = fs_map.resolve(&export.file_system, &export.path)?;
    match known.iter().find(|other| other.cluster_id == export.cluster_id && other.pseudo == export.pseudo) {
        Some(other) if *other == (Export { id: other.id, ..export.clone() }) => export.id = other.id,
        Some(_) => return Err(Error::exists(format!("the export {} exists with other settings", export.pseudo))),
        None if known.len() >= EXPORTS_MAX => {
            return Err(Error::full(format!("the limit of {EXPORTS_MAX} NFS exports is reached")));
        }
        None => {
            let last = draft.key(view.state, NFS_LAST_ID_KEY).map(|bytes| decode_versioned(bytes, "an NFS export id"));
            export.id = last.transpose()?.unwrap_or(0);
            loop {
                export.id = export.id.checked_add(1).unwrap_or(1);
                let has_entity = draft.key(view.state, &entity_state_key(&export.entity())).is_some();
                if !has_entity && known.iter().all(|other| other.id != export.id) {
                    break;
                }
            }
            draft.set_key(NFS_LAST_ID_KEY.to_owned(), Some(encode_versioned(&export.id).into()));
        }
    }
    let access = VolumeAccess { read: true, write: !export.is_read_only, snapshots: false };
    access::grant(view, draft, &export.entity(), &[(volume, access)])?;
    let stored = encode_versioned(&export);
    view::check_room(view, draft, &export.key(), stored.len())?;
    draft.set_key(export.key(), Some(stored.into()));
    let Export { file_system, path, pseudo, cluster_id, clients, .. } = &export;
    reply(
        format!("exported {file_system}:{path} as {pseudo} to {}", clients.join(", ")),
        &json!({ "bind": pseudo, "fs": file_system, "path": path, "cluster": cluster_id, "mode": export.mode() }),
    )
}

fn named(exports: Vec<Export>, arguments: &Arguments) -> Result<Option<Export>> {
    let pseudo = parse_path("pseudo path", arguments.text("pseudo_path"))?;
    Ok(exports.into_iter().find(|export| export.cluster_id == arguments.text("cluster_id") && export.pseudo == pseudo))
}

pub(crate) fn rm(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let Some(export) = named(exports(view.state, Some(draft))?, arguments)? else {
        return Ok(answer_status(format!("the export {} does not exist", arguments.text("pseudo_path"))));
    };
    draft.set_key(export.key(), None);
    draft.set_key(entity_state_key(&export.entity()), None);
    Ok(answer_status(format!("removed the export {}", export.pseudo)))
}

pub(crate) fn info(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let missing = || Error::not_found(format!("the export {} does not exist", arguments.text("pseudo_path")));
    Ok(answer_json(&named(exports(view.state, None)?, arguments)?.ok_or_else(missing)?.describe()))
}

pub(crate) fn ls(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let describe = |export: &Export| match arguments.is_confirmed("detailed") {
        true => json!(export.describe()),
        false => json!(export.pseudo),
    };
    let exports = exports(view.state, None)?;
    let selected = exports.iter().filter(|export| export.cluster_id == arguments.text("cluster_id"));
    answer_value(&selected.map(describe).collect::<Vec<_>>())
}

pub(crate) fn cluster_ls(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    answer_value(&exports(view.state, None)?.into_iter().map(|export| export.cluster_id).collect::<BTreeSet<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_bytes_are_fixed() {
        let [cluster_id, pseudo, file_system, path, squash] = ["c", "/p", "f", "/", "s"].map(str::to_owned);
        let export = Export {
            id: 7,
            cluster_id,
            pseudo,
            file_system,
            path,
            is_read_only: true,
            squash,
            clients: vec!["*".into()],
        };
        assert_eq!(encode_versioned(&export), b"\x01\x01\x07\x01c\x02/p\x01f\x01/\x01\x01s\x01\x01*");
    }
}
