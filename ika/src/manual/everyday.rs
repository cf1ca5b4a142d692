//! The short `ika --help`, and the examples of the everyday commands.

use clap::Command;

/// The headings of the short help, each with its commands and their summaries.
pub(super) const OVERVIEW: &[(&str, &[(&str, &str)])] = &[
    (
        "Run a server",
        &[
            ("server", "Serve S3 and the dashboard from directories"),
            ("join", "Add this host to a server or a cluster"),
            ("upgrade", "Restart the daemons with a newly installed program"),
        ],
    ),
    (
        "Store data",
        &[
            ("s3", "Manage buckets, users and access keys"),
            ("image", "Manage virtual disks"),
            ("fs", "Manage file systems"),
            ("mount", "Mount a file system"),
            ("nfs", "Share a file system over NFS"),
        ],
    ),
    (
        "Protect data",
        &[
            ("protection", "Show or set which failures the data survives"),
            ("remote", "Manage the places that keep backups"),
            ("backup", "Create, schedule and restore backups"),
            ("job", "Show the scheduled and the running jobs"),
            ("alert", "Report problems by webhook or mail"),
        ],
    ),
    (
        "Watch and repair",
        &[
            ("status", "Show the health, the usable space and the services"),
            ("df", "Show the space in use and the free space"),
            ("du", "Show what uses the space: buckets, images and volumes"),
            ("health", "Show the failing health checks"),
            ("why", "Explain a problem, and suggest the next steps"),
            ("dashboard", "Show the dashboard's address, and manage its users"),
            ("disk", "List, replace or retire the disks of this host"),
            ("host", "List, maintain or remove hosts"),
        ],
    ),
];

const FIRST_STEPS: [&str; 4] = [
    "ika server /srv/ika --bucket photos",
    "ika s3 key create --bucket photos",
    "ika image create disk1 --size 10G",
    "ika status",
];

/// A command's help shows the lines that begin with its words.
pub(super) const EXAMPLES: &[&str] = &[
    "server /srv/ika --bucket photos",
    "server /srv/ika --install",
    "server /srv/ika --tls-cert fullchain.pem --tls-key privkey.pem",
    "server /disk1/ika /disk2/ika --dry-run",
    "join --mon 192.0.2.1 --token-file token --device /dev/sdb",
    "upgrade start",
    "upgrade status",
    "s3 bucket create photos",
    "s3 bucket public photos",
    "s3 bucket ls",
    "s3 key create --bucket photos --read-only",
    "s3 env --user root",
    "image create disk1 --size 10G",
    "image import debian.raw disk2",
    "image ls --long",
    "fs volume create home",
    "mount home /mnt/home",
    "nfs share home --clients 192.0.2.0/24 --owner 1000",
    "protection set disk",
    "remote add safe /mnt/backups --passphrase-file passphrase",
    "backup create safe all",
    "backup schedule nightly safe all",
    "backup restore safe bucket:photos --to bucket:restored",
    "backup get safe bucket:photos 2026/cat.jpg cat.jpg",
    "job ls",
    "job show nightly",
    "alert add phone https://ntfy.sh/YOUR-SECRET-TOPIC",
    "alert test phone",
    "status --format json",
    "df detail",
    "du --format json",
    "health detail",
    "why osd 1",
    "dashboard url",
    "disk ls",
    "disk retire 1 --dry-run",
    "host ls",
];

/// `ika --help`
pub(super) fn overview(about: &str) -> String {
    let paragraph = |(heading, commands): &(&str, &[(&str, &str)])| {
        let lines: String = commands.iter().map(|(name, summary)| format!("  {name:11} {summary}\n")).collect();
        format!("{heading}:\n{lines}\n")
    };
    format!(
        "{about}\n\nUsage: ika [OPTIONS] <COMMAND>\n\n{}Examples:\n  {}\n\n\
         `ika help COMMAND` describes a command, and `ika help https` explains HTTPS.\n\
         `ika help all` lists all commands, the global options and the exit codes.\n",
        OVERVIEW.iter().map(paragraph).collect::<String>(),
        FIRST_STEPS.join("\n  ")
    )
}

/// The paragraph for the command or family with these words, if it has examples.
pub(super) fn examples(path: &str) -> Option<String> {
    let is_below = |line: &&&str| format!("{line} ").starts_with(&format!("{path} "));
    let lines: String = EXAMPLES.iter().filter(is_below).map(|line| format!("\n  ika {line}")).collect();
    (!lines.is_empty()).then(|| format!("Examples:{lines}"))
}

/// Adds the examples to the help of the command at `path`, and of those below it.
pub(super) fn with_examples(path: &str, command: Command) -> Command {
    command.mut_subcommands(|child| {
        let path = format!("{path} {}", child.get_name()).trim_start().to_owned();
        let Some(examples) = examples(&path) else { return child };
        let remarks = child.get_after_help().map(|remarks| format!("{remarks}\n\n")).unwrap_or_default();
        with_examples(&path, child.after_help(remarks + &examples))
    })
}
