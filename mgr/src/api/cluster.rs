//! The endpoints that are monitor commands.

use super::{
    Access::{Audited, View},
    Endpoint,
    Handler::Command,
    Verb::{self, Delete, Get, Post},
};

type Names = &'static [&'static str];

const fn view(path: &'static str, parameters: Names, command: &'static str, summary: &'static str) -> Endpoint {
    Endpoint::new((Get, path), parameters, View, summary, Command(command))
}

const fn change(
    route: (Verb, &'static str),
    parameters: Names,
    command: &'static str,
    summary: &'static str,
) -> Endpoint {
    Endpoint::new(route, parameters, Audited, summary, Command(command))
}

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    view("/status", &[], "status", "Show the status of the cluster"),
    view("/health", &[], "health", "Show the failing health checks"),
    view("/why", &["what?"], "why", "Explain the health checks, or a subject such as `slow` or `osd 3`"),
    view("/protection", &[], "protection", "Show which failures the cluster survives now"),
    change((Post, "/protection"), &["goal", "dry_run?"], "protection set", "Set the protection goal"),
    view("/hosts", &[], "node ls", "List daemons by host"),
    view("/osds", &[], "osd df", "List the OSDs with their usage"),
    change((Post, "/osds/{ids}/out"), &["dry_run?"], "osd out", "Mark OSDs out; `ids` is a comma-separated list"),
    change((Post, "/osds/{ids}/in"), &["dry_run?"], "osd in", "Mark OSDs in; `ids` is a comma-separated list"),
    change((Post, "/flags/{key}"), &[], "osd set", "Set a cluster-wide flag such as noout"),
    change((Delete, "/flags/{key}"), &[], "osd unset", "Clear a cluster-wide flag"),
    view("/pools", &[], "df", "List the pools with their usage"),
    change(
        (Post, "/pools"),
        &["pool", "pg_num?", "pool_type?", "erasure_code_profile?", "dry_run?"],
        "osd pool create",
        "Create a pool",
    ),
    change((Post, "/pools/{pool}/settings"), &["var", "val", "dry_run?"], "osd pool set", "Change a setting of a pool"),
    change((Post, "/pools/{pool}/quota"), &["field", "val"], "osd pool set-quota", "Set max_bytes or max_objects"),
    view("/erasure-code-profiles", &[], "osd erasure-code-profile ls", "List the erasure code profiles"),
    view("/filesystems", &[], "fs ls", "List the file systems"),
    change((Post, "/filesystems"), &["name"], "fs volume create", "Create a file system with its pools"),
    view("/filesystems/{fs}", &[], "fs status", "Show a file system and its metadata servers"),
    view("/filesystems/{vol_name}/subvolumes", &[], "fs subvolume ls", "List the subvolumes of a file system"),
    change(
        (Post, "/filesystems/{vol_name}/subvolumes"),
        &["sub_name", "size?"],
        "fs subvolume create",
        "Create a subvolume",
    ),
    view("/volumes", &[], "fs status", "Show the volumes of all file systems"),
    view("/config", &[], "config dump", "List the options that are set"),
    view("/options", &[], "config ls", "List the names of all options"),
    view("/options/{key}", &[], "config help", "Describe an option"),
    change((Post, "/config"), &["who", "name", "value"], "config set", "Set an option"),
    change((Delete, "/config"), &["who", "name"], "config rm", "Reset an option to its default"),
    view("/balancer", &[], "balancer status", "Show the state of the balancer"),
    view("/balancer/evaluation", &[], "balancer eval", "Show how evenly data is spread"),
    change((Post, "/balancer/on"), &[], "balancer on", "Start the balancer"),
    change((Post, "/balancer/off"), &[], "balancer off", "Stop the balancer"),
    view("/what-if", &["event", "targets"], "what-if", "Predict the effect if the targets `fail` or you `remove` them"),
    view("/durability", &["failure_rate?"], "durability", "Show the fewest failures that would lose data"),
    view("/forecast", &[], "forecast", "Show the days until each pool is full"),
    view("/top", &["count?"], "top", "Show the busiest clients, pools, images and buckets"),
];
