//! The list of commands in `ika help all`, grouped by task, and the descriptions of command families.

use clap::Command;

/// Each heading with its commands. Every command belongs to exactly one group.
pub(super) const GROUPS: &[(&str, &[&str])] = &[
    ("Start a cluster", &["server", "up", "init", "join", "down"]),
    ("Store data", &["s3", "image", "fs", "mount", "nfs", "nbd", "csi", "object", "compat"]),
    ("Protect data", &["protection", "backup", "mirror", "remote", "job", "schedule"]),
    ("Watch the cluster", &["status", "health", "alert", "watch", "df", "du", "progress", "top", "log", "dashboard"]),
    ("Diagnose problems", &["why", "affected", "crash", "tell", "daemon", "report", "store", "time-sync-status"]),
    (
        "Manage hosts and disks",
        &["cluster", "host", "node", "disk", "device", "upgrade", "version", "versions", "features"],
    ),
    ("Manage pools and daemons", &["osd", "pg", "mon", "mgr", "mds", "service", "quorum_status", "fsid"]),
    ("Manage keys and settings", &["auth", "config", "config-key"]),
    ("Plan capacity and placement", &["what-if", "durability", "forecast", "balancer", "crushtool", "osdmaptool"]),
    ("Learn and test", &["man", "completions", "get_command_descriptions", "sim"]),
];

/// Descriptions of the families that exist only as the first words of monitor commands.
pub(super) const FAMILIES: &[(&str, &str)] = &[
    ("cluster", "Describe the hosts, racks and pools in one file, and apply it"),
    ("crash", "List, show and archive the crash reports of daemons"),
    ("node", "List the daemons of each host"),
    ("service", "Show the daemons that have registered through librados"),
    ("osd pool", "Create, list, configure and remove pools"),
    ("osd pool application", "Manage the application tags of a pool"),
    ("osd pool self-managed-snap", "Allocate and remove the IDs of self-managed snapshots"),
    ("osd erasure-code-profile", "Manage the templates for erasure-coded pools"),
    ("osd blocklist", "Fence clients, and list the fenced ones"),
    ("osd crush", "Manage the CRUSH hierarchy and its rules"),
    ("osd crush rule", "Manage placement rules"),
    ("osd crush class", "Manage device classes"),
    ("osd crush weight-set", "Manage alternative CRUSH weights"),
    ("fs subvolumegroup", "Create, list and remove groups of subvolumes"),
    ("fs volume", "Create, list and remove file systems"),
    ("nfs export", "Create, list and remove NFS exports"),
    ("nfs export create", "Create an NFS export"),
    ("nfs cluster", "List the sets of NFS exports"),
];

/// Summaries of the commands whose own description is too long for the list, or omits their subcommands.
const SUMMARIES: &[(&str, &str)] = &[
    ("log", "Show the cluster log, or write to it"),
    ("health", "Show or mute health checks"),
    ("why", "Diagnose the cluster, an OSD, a pool or an object, and suggest next steps"),
    ("join", "Add this host and its devices to a running cluster"),
    ("osd", "Manage OSDs, pools and the CRUSH map"),
    ("tell", "Run an admin socket command on any daemon"),
    ("durability", "Show the fewest failures that would lose data, and the yearly risk"),
];

/// One paragraph for each group.
pub(super) fn list(all: &Command) -> String {
    const NAME_COLUMNS: usize = 16;
    let line = |command: &Command| format!("  {:NAME_COLUMNS$} {}\n", command.get_name(), summary(command));
    let paragraph = |(heading, names): &(&str, &[&str])| {
        let lines: String = names.iter().filter_map(|name| all.find_subcommand(name)).map(line).collect();
        format!("{heading}:\n{lines}\n")
    };
    GROUPS.iter().map(paragraph).collect()
}

/// The description, without its examples and remarks.
fn summary(command: &Command) -> String {
    if let Some((_, summary)) = SUMMARIES.iter().find(|(name, _)| *name == command.get_name()) {
        return (*summary).to_owned();
    }
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    let end = [": `", "; "].into_iter().filter_map(|separator| about.find(separator)).min();
    about[..end.unwrap_or(about.len())].to_owned()
}
