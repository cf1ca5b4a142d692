//! The hosts of a description: their buckets, their device classes, and the entries that `ika join` reads.

use std::collections::{BTreeMap, BTreeSet};

use crush::CrushMap;
use map::ClusterMap;
use records::{
    DISK_KEYS, HOST_ENTRY, HOST_STATUS,
    cluster_file::{Description, HostEntry, Roles},
    hosts::HostStatus,
};
use types::{Error, OsdId, Result};

use super::{Draft, Report, View, is_managed_cluster, names};
use crate::{
    model::{
        entry::encode_json,
        hierarchy::{ROOT, check_bucket_name, device_of, edit, from_crush, osds_below},
        host_entries,
        location::{self, UNLOCATED},
    },
    planning::view::{below, check_room},
};

/// Disks of one host in a cluster file.
const DEVICES_MAX: usize = 256;
const PATH_BYTES_MAX: usize = 200;

/// A host that has joined.
#[derive(Default)]
pub(super) struct Member {
    pub status: Option<HostStatus>,
    pub osds: BTreeSet<OsdId>,
}

impl Member {
    /// The hosts that have an agent or OSDs.
    pub fn all(view: &View<'_>, map: &ClusterMap) -> BTreeMap<String, Self> {
        let mut members: BTreeMap<String, Self> = BTreeMap::new();
        for (key, value) in below(view, HOST_STATUS.prefix()) {
            if let Some(host) = HOST_STATUS.name_in(key) {
                // An agent replaces an invalid record within a minute.
                members.entry(host.to_owned()).or_default().status = serde_json::from_slice(value).ok();
            }
        }
        for bucket in buckets_of_type(&map.crush, "host") {
            let osds = osds_below(&map.crush, bucket);
            if let Some(host) = map.crush.name(bucket).filter(|_| !osds.is_empty()) {
                members.entry(host.to_owned()).or_default().osds = osds;
            }
        }
        members
    }

    pub fn unencrypted(&self, view: &View<'_>, host: &str) -> Vec<OsdId> {
        let has_key = |osd: &OsdId| {
            view.map
                .osds
                .get(osd)
                .is_some_and(|osd| view.state.keys().contains_key(&*DISK_KEYS.of(host).join(osd.uuid)))
        };
        self.osds.iter().copied().filter(|osd| !has_key(osd)).collect()
    }
}

/// The buckets of a type, without those that stand for one device class.
pub(super) fn buckets_of_type<'c>(crush: &'c CrushMap, kind: &str) -> impl Iterator<Item = i32> + use<'c> {
    let wanted = crush.type_by_name(kind);
    let all = crush.buckets().filter(move |bucket| Some(i32::from(bucket.type_id())) == wanted);
    all.map(crush::Bucket::id).filter(|id| crush.name(*id).is_some_and(|name| !name.contains('~')))
}

/// The hosts that have an entry, and have not joined.
pub(super) fn pending(view: &View<'_>, draft: &Draft) -> Vec<String> {
    let members = Member::all(view, draft.map());
    host_entries::names(view.state, draft).into_iter().filter(|host| !members.contains_key(host)).collect()
}

/// Adds the hosts' changes to the draft, without pins. Returns the buckets of the hosts that may have a new path.
pub(super) fn plan(view: &View<'_>, draft: &mut Draft, wanted: &Description, report: &mut Report) -> Result<Vec<i32>> {
    let members = Member::all(view, draft.map());
    let mut crush = CrushMap::clone(&draft.map().crush);
    let mut moved = declare_locations(&mut crush, &wanted.locations, report)?;
    let mut lines: BTreeMap<(&str, String), Vec<&str>> = BTreeMap::new();
    for (name, host) in &wanted.hosts {
        let in_context = |error: Error| error.context(format!("host {name}"));
        let (member, stored) = (members.get(name), host_entries::get(view.state, draft, name)?);
        check_entry(view, name, &host.entry).map_err(in_context)?;
        let arrival = place(&mut crush, name, host.location.as_deref()).map_err(in_context)?;
        let mut note = |verb, rest: String| lines.entry((verb, rest)).or_default().push(name);
        let place = |word| arrival.map(|(_, parent)| format!(" {word} {}", location::describe(&crush, parent)));
        if member.is_none() && stored.is_none() {
            note("add", place("in").unwrap_or_default());
        } else if let Some(place) = place("to") {
            note("move", place);
        }
        moved.extend(arrival.map(|(bucket, _)| bucket));
        if let Some((member, class)) = member.zip(host.entry.device_class.as_deref())
            && set_class(&mut crush, &member.osds, class).map_err(in_context)?
        {
            note("give the OSDs of", format!(" the device class {class}"));
        }
        if stored.as_ref() != Some(&host.entry) {
            let (key, value) = (HOST_ENTRY.of(name).to_string(), encode_json(&host.entry));
            check_room(view, draft, &key, value.len())?;
            draft.set_key(key, Some(value));
            if stored.is_some() {
                note("update the entry of", String::new());
            }
        }
        report.waiting.extend(member.into_iter().flat_map(|member| compare(view, name, member, &host.entry)));
    }
    for ((verb, rest), hosts) in lines {
        let noun = if hosts.len() == 1 { "host" } else { "hosts" };
        report.changes.extend(names(hosts).map(|hosts| format!("{verb} {noun} {hosts}{rest}")));
    }
    if !wanted.hosts.is_empty() {
        let omitted = names(members.keys().filter(|host| !wanted.hosts.contains_key(*host)));
        report.kept.extend(omitted.map(|hosts| format!("hosts {hosts}; `ika host rm HOST --drain` removes a host")));
        forget_omitted(view, draft, &mut crush, wanted, report)?;
    }
    if let Some(root) = crush.item_by_name(UNLOCATED).filter(|_| !moved.is_empty())
        && location::unlocated(&crush).is_empty()
    {
        crush.remove(root).map_err(from_crush)?;
    }
    edit(draft, |own| {
        *own = crush;
        Ok(())
    })?;
    report.waiting.extend(names(pending(view, draft)).map(|hosts| format!("`ika join` on {hosts}")));
    Ok(moved)
}

/// Creates the declared buckets, or moves them below their declared parents. Returns the hosts in those that moved.
fn declare_locations(crush: &mut CrushMap, locations: &[String], report: &mut Report) -> Result<Vec<i32>> {
    let (mut declared, mut created, mut moved) = (BTreeMap::new(), Vec::new(), Vec::new());
    for text in locations {
        let mut above = ROOT;
        for (kind, name) in location::parse(crush, text)? {
            let word = format!("{kind}={name}");
            if name == UNLOCATED || *declared.entry(name).or_insert(above) != above {
                let cause = if name == UNLOCATED { "that name is reserved" } else { "it is also declared elsewhere" };
                return Err(Error::invalid(format!("invalid location `{text}`: cannot declare {word}: {cause}")));
            }
            let is_new = crush.item_by_name(name).is_none();
            let bucket = location::resolve(crush, &word, true)?;
            let parent = crush.item_by_name(above).filter(|_| kind != "root");
            if let Some(parent) = parent.filter(|parent| crush.parent_of(bucket) != Some(*parent)) {
                location::attach(crush, bucket, parent)?;
                report
                    .changes
                    .extend((!is_new).then(|| format!("move {word} to {}", location::describe(crush, parent))));
                moved.extend(buckets_of_type(crush, "host").filter(|host| crush.subtree_contains(bucket, *host)));
            }
            created.extend(is_new.then_some(word));
            above = name;
        }
    }
    report.changes.extend(names(created).map(|buckets| format!("create {buckets}")));
    if !locations.is_empty() {
        let all = protection::Level::ABOVE_HOST.into_iter().flat_map(|level| buckets_of_type(crush, level.name()));
        let omitted = all.filter(|bucket| crush.name(*bucket).is_some_and(|name| !declared.contains_key(name)));
        let omitted = names(omitted.map(|bucket| location::describe(crush, bucket)));
        report
            .kept
            .extend(omitted.map(|buckets| format!("{buckets}; `ika osd crush rm NAME` removes an empty bucket")));
    }
    Ok(moved)
}

/// Puts a host into an existing location. Returns the host's bucket and its parent, unless the host was there before.
fn place(crush: &mut CrushMap, host: &str, text: Option<&str>) -> Result<Option<(i32, i32)>> {
    let present = location::host_bucket(crush, host)?.and_then(|bucket| crush.parent_of(bucket));
    let Some(text) = text else { return Ok(None) };
    if let Some((kind, name)) =
        location::parse(crush, text)?.iter().find(|(_, name)| crush.item_by_name(name).is_none())
    {
        return Err(Error::not_found(format!("{kind} `{name}` does not exist, and `locations` does not declare it")));
    }
    let parent = location::resolve(crush, text, false)?;
    if present == Some(parent) {
        return Ok(None);
    }
    location::place_host(crush, host, parent)?;
    Ok(crush.item_by_name(host).map(|bucket| (bucket, parent)))
}

/// Returns whether any of the OSDs had another class.
fn set_class(crush: &mut CrushMap, osds: &BTreeSet<OsdId>, class: &str) -> Result<bool> {
    let others: Vec<i32> =
        osds.iter().copied().map(device_of).filter(|osd| crush.class_of(*osd) != Some(class)).collect();
    for device in &others {
        if crush.class_of(*device).is_some() {
            crush.set_device_class(*device, None).map_err(from_crush)?;
        }
        crush.set_device_class(*device, Some(class)).map_err(from_crush)?;
    }
    Ok(!others.is_empty())
}

fn check_entry(view: &View<'_>, host: &str, entry: &HostEntry) -> Result<()> {
    check_bucket_name(host)?;
    if let Some(class) = entry.device_class.as_deref().filter(|class| check_bucket_name(class).is_err()) {
        return Err(Error::invalid(format!("invalid device_class `{class}`: expected a name such as ssd")));
    }
    if entry.devices.len() > DEVICES_MAX {
        return Err(Error::invalid(format!("{} devices are listed; the limit is {DEVICES_MAX}", entry.devices.len())));
    }
    let mut seen = BTreeSet::new();
    for path in entry.devices.iter().chain(&entry.db_device) {
        if !path.is_absolute() || path.as_os_str().len() > PATH_BYTES_MAX || !seen.insert(path) {
            return Err(Error::invalid(format!(
                "invalid device `{}`: expected an absolute path of at most {PATH_BYTES_MAX} bytes, listed once",
                path.display()
            )));
        }
    }
    if *entry != with_class_alone(entry) && !is_managed_cluster(view) {
        return Err(Error::invalid("roles, devices and encryption need a cluster that `ika init` created"));
    }
    Ok(())
}

fn with_class_alone(entry: &HostEntry) -> HostEntry {
    let mut alone = HostEntry::default();
    alone.device_class.clone_from(&entry.device_class);
    alone
}

/// The differences that only a command on the host can remove.
fn compare(view: &View<'_>, host: &str, member: &Member, entry: &HostEntry) -> Vec<String> {
    let mut lines = Vec::new();
    let roles = member.status.as_ref().map(|status| Roles(status.roles.clone()));
    if let Some((wanted, roles)) = entry.roles.as_ref().zip(roles).filter(|(wanted, roles)| *wanted != roles) {
        lines.push(format!("host {host} has the roles {roles}; run `ika join --role {wanted}` there"));
    }
    let (listed, osds) = (entry.devices.len(), member.osds.len());
    if listed > osds {
        lines.push(format!(
            "host {host} has {osds} OSD(s) for {listed} device(s); repeat `ika join` there, with a token"
        ));
    }
    if entry.encrypt {
        let plain = names(member.unencrypted(view, host).iter().map(|osd| format!("osd.{osd}")));
        lines
            .extend(plain.map(|osds| format!("host {host} has not encrypted {osds}; only a new OSD can be encrypted")));
    }
    lines
}

/// Removes the entries of hosts that the description omits, and the empty buckets of those that have never joined.
fn forget_omitted(
    view: &View<'_>,
    draft: &mut Draft,
    crush: &mut CrushMap,
    wanted: &Description,
    report: &mut Report,
) -> Result<()> {
    let absent = pending(view, draft);
    let mut omitted = host_entries::names(view.state, draft);
    omitted.retain(|host| !wanted.hosts.contains_key(host));
    for host in &omitted {
        draft.set_key(HOST_ENTRY.of(host).to_string(), None);
        if let Some(bucket) = location::host_bucket(crush, host)?.filter(|_| absent.contains(host)) {
            crush.remove(bucket).map_err(from_crush)?;
        }
    }
    report.changes.extend(names(omitted).map(|hosts| format!("remove the entry of {hosts}")));
    Ok(())
}

/// Refuses the places at which the pools' final rules would not reach a moved host.
pub(super) fn check_parents(map: &ClusterMap, moved: &[i32], report: &mut Report) {
    let parents: BTreeSet<i32> = moved.iter().filter_map(|host| map.crush.parent_of(*host)).collect();
    let errors = parents.into_iter().filter_map(|parent| location::check_parent(map, &map.crush, parent).err());
    report.refused.extend(errors.map(|error| error.message));
}

/// The OSDs of the moved hosts that are new to their root, and must receive data.
pub(super) fn arriving(before: &ClusterMap, after: &ClusterMap, moved: &[i32]) -> BTreeSet<OsdId> {
    let root = |map: &ClusterMap, host: i32| {
        location::path(&map.crush, host).pop().and_then(|root| map.crush.name(root)).map(str::to_owned)
    };
    let outside = moved.iter().filter(|host| root(before, **host) != root(after, **host));
    outside.flat_map(|host| osds_below(&after.crush, *host)).collect()
}
