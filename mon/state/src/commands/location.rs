//! The commands that give hosts a location (decision 0811).

use std::collections::BTreeSet;

use crush::CrushMap;
use types::{Error, Release, Result};

use super::{
    Arguments, CommandAnswer, Draft, View, answer_status, crush_tree::item_by_name, enrollment, host_roles::may,
};
use crate::{
    model::{
        hierarchy::{ROOT, edit, from_crush, osds_below},
        location::{self, UNLOCATED},
    },
    planning::{choose_tries, movement::GROUPS_MAX, pins},
};

pub(crate) const ADD_HOST: &str = "osd crush add-host";
/// Not a command: the name under which a token is granted its bucket.
const GRANT: &str = "osd crush host-location";
const CREATE: &str = "create_location";

fn check_gate(draft: &Draft) -> Result<()> {
    if draft.map().daemons_support(Release::SEVENTH) {
        return Ok(());
    }
    Err(Error::invalid("a host's location needs `require_osd_release` 7; finish the upgrade, or use `osd crush move`"))
}

/// Finds or creates a location that can take hosts, and returns its lowest bucket.
fn provide(draft: &mut Draft, text: &str, may_create: bool) -> Result<i32> {
    check_gate(draft)?;
    let mut crush = CrushMap::clone(&draft.map().crush);
    let parent = location::resolve(&mut crush, text, may_create)?;
    location::check_parent(draft.map(), &crush, parent)?;
    edit(draft, |own| {
        *own = crush;
        Ok(())
    })?;
    Ok(parent)
}

/// The grants that tie a token to the location in its arguments, if they have one.
pub(super) fn token_grants(draft: &mut Draft, arguments: &Arguments) -> Result<Option<String>> {
    let Some(text) = given(arguments)? else { return Ok(None) };
    let parent = provide(draft, text, arguments.is_confirmed(CREATE))?;
    let name = draft.map().crush.name(parent).unwrap_or_default();
    Ok(Some(format!(r#"allow command "{GRANT}" with fixed=true, allow command "{GRANT}" with bucket={name}"#)))
}

fn given(arguments: &Arguments) -> Result<Option<&str>> {
    match arguments.text_if("location") {
        None if arguments.is_confirmed(CREATE) => Err(Error::invalid("--create-location needs --location")),
        text => Ok(text),
    }
}

/// The bucket to which the sender's token is tied.
fn bucket_of_token(view: &View<'_>, crush: &CrushMap) -> Result<Option<i32>> {
    let has = |argument: (&str, &str)| may(view.state, view.asker, GRANT, argument);
    // An administrator has every grant.
    if !has(("fixed", "true")) || has(("fixed", "false")) {
        return Ok(None);
    }
    let bucket = crush.names().iter().find(|(id, name)| **id < 0 && has(("bucket", name)));
    let gone = || Error::not_found("the location of this token no longer exists; create another token");
    bucket.map(|(id, _)| Some(*id)).ok_or_else(gone)
}

/// Gives a joining host its location. A join token may send this, so it never moves a host that has a location.
pub(super) fn add_host(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (host, checkpoint) = (enrollment::host(arguments)?, draft.checkpoint());
    let fixed = bucket_of_token(view, &draft.map().crush)?;
    let named = given(arguments)?.map(|text| provide(draft, text, arguments.is_confirmed(CREATE))).transpose()?;
    let crush = &draft.map().crush;
    if let Some((fixed, _)) = fixed.zip(named).filter(|(fixed, named)| !crush.subtree_contains(*fixed, *named)) {
        return Err(Error::denied(format!("this token admits hosts only to {}", location::describe(crush, fixed))));
    }
    let bucket = location::host_bucket(crush, host)?.filter(|bucket| !location::unlocated(crush).contains(bucket));
    let status = match (bucket.and_then(|bucket| crush.parent_of(bucket)), named.or(fixed)) {
        (Some(present), Some(wanted)) if !crush.subtree_contains(wanted, present) => {
            let [present, wanted] = [present, wanted].map(|bucket| location::describe(crush, bucket));
            return Err(Error::exists(format!(
                "host {host} is already in {present}; `ika osd crush move-hosts {wanted} {host}` moves it"
            )));
        }
        (Some(_), _) => String::new(),
        (None, Some(wanted)) => {
            location::check_parent(draft.map(), crush, wanted)?;
            let status = format!("host {host} joins {}", location::describe(crush, wanted));
            edit(draft, |crush| location::place_host(crush, host, wanted))?;
            choose_tries::plan(draft)?;
            status
        }
        (None, None) => {
            let lacking = crush.item_by_name(ROOT).and_then(|root| location::lacking_level(draft.map(), crush, root));
            lacking.map_or_else(String::new, |(pool, kind)| {
                format!(
                    "warning: pool '{pool}' is placed by {kind}, so the OSDs of host {host} get no data until \
                     `ika osd crush move-hosts {kind}=NAME {host}` gives it a location"
                )
            })
        }
    };
    if arguments.is_confirmed("preview") {
        draft.roll_back(checkpoint);
    }
    Ok(answer_status(status))
}

pub(super) fn move_hosts(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let hosts = arguments.words("hosts");
    let parent = provide(draft, arguments.text("location"), arguments.is_confirmed(CREATE))?;
    let (before, mut arriving) = (draft.map().clone(), BTreeSet::new());
    let root_of = |bucket| location::path(&before.crush, bucket).pop();
    for host in hosts {
        // A host without OSDs has no bucket yet, but its monitor and its services count in its rack.
        if !view.state.keys().contains_key(&*records::HOST_STATUS.of(host)) {
            item_by_name(&before.crush, host)?;
        }
        // A host that is new to its root must receive data.
        let outside = location::host_bucket(&before.crush, host)?.filter(|bucket| root_of(*bucket) != root_of(parent));
        arriving.extend(outside.into_iter().flat_map(|bucket| osds_below(&before.crush, bucket)));
    }
    let mut status = format!("moved {} to {}", hosts.join(", "), location::describe(&before.crush, parent));
    edit(draft, |crush| hosts.iter().try_for_each(|host| location::place_host(crush, host, parent)))?;
    choose_tries::plan(draft)?;
    if before.crush != draft.map().crush && !pins::keep_placement(draft, &before, &arriving)? {
        status += &format!("; CRUSH moves data, because the cluster has more than {GROUPS_MAX} PGs");
    }
    edit(draft, |crush| match crush.item_by_name(UNLOCATED) {
        Some(root) if !arriving.is_empty() && location::unlocated(crush).is_empty() => {
            crush.remove(root).map_err(from_crush)
        }
        _ => Ok(()),
    })?;
    Ok(answer_status(status))
}
