//! Recognizes the commands that only read or create. Any other command, and any doubt, counts as destructive.

use clap::Command;

/// The last words of the names of harmless commands.
const VERBS: &str = "affected blocked-by cephfs children create df diff du dump durability env export export-diff \
    files find forecast fsid get getpath health info last list ls lspools lssnap metadata mount perf progress \
    protection query quorum_status report services share show stat stats status top trace tree url version versions \
    watch what-if why";

/// Options with a value that may precede the end of a command's name.
const LEADING_OPTIONS: [&str; 12] =
    ["--format", "-f", "--timeout", "--name", "-n", "--id", "--keyring", "-k", "--pool", "-p", "--namespace", "-N"];

/// Prefixes of the options with which a harmless command overrides a guard or deletes.
const DESTRUCTIVE_OPTIONS: [&str; 5] = ["--force", "--yes", "--keep", "--repair", "--accept"];

pub(super) fn is_harmless(all: &Command, words: &[String]) -> bool {
    let (mut command, mut rest) = (all, words);
    while let [word, later @ ..] = rest {
        let name = match word.as_str() {
            "-s" if command.get_name() == all.get_name() => "status",
            "-w" if command.get_name() == all.get_name() => "watch",
            other => other,
        };
        if let Some(child) = command.find_subcommand(name) {
            (command, rest) = (child, later);
        } else if LEADING_OPTIONS.contains(&name) && !later.is_empty() {
            rest = &later[1..];
        } else if name.split_once('=').is_some_and(|(option, _)| LEADING_OPTIONS.contains(&option)) {
            rest = later;
        } else {
            break;
        }
    }
    // The monitors also accept several words in one argument.
    let may_change_meaning = rest.iter().flat_map(|word| word.split_whitespace()).any(|word| {
        command.find_subcommand(word).is_some() || DESTRUCTIVE_OPTIONS.iter().any(|prefix| word.starts_with(prefix))
    });
    !may_change_meaning && VERBS.split(' ').any(|verb| verb == command.get_name())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destructive_commands_are_never_harmless() {
        let all = crate::manual::commands();
        let judge =
            |line: &str| is_harmless(&all, &line.split(' ').map(|word| word.replace('~', " ")).collect::<Vec<_>>());
        for line in [
            "-s",
            "--format json health detail",
            "s3 env --user root",
            "rbd create rm --size 1G",
            "fs volume create home",
            "mount home /mnt",
            "nfs export create cephfs main /home home",
            "object --pool=a ls",
        ] {
            assert!(judge(line), "{line}");
        }
        for line in [
            "image rm ls",
            "object -p ls rm a",
            "object -s ls rm a",
            "object -p a put ls file",
            "protection set none",
            "protection set~none",
            "protection -o out set none",
            "nfs export rm main /home",
            "osd pool create a --yes-i-really-mean-it",
            "s3 bucket rm a",
            "backup restore a",
            "tell osd.0 status",
            "frobnicate",
        ] {
            assert!(!judge(line), "{line}");
        }
    }
}
