//! The tree finds the runner and the effect of each line, and its declarations agree.

use std::ffi::OsString;

use cli::{
    CommandLine,
    Effect::{Changes, Creates, Reads},
    Runner::{Client, Program, Words},
};

use super::*;

/// `~` stands for a space within a word.
fn resolve(all: &Command, line: &str) -> CommandLine {
    let words = ["ika"].into_iter().chain(line.split(' ')).map(|word| OsString::from(word.replace('~', " ")));
    CommandLine::resolve(all, &words.collect::<Vec<_>>())
}

fn visit(path: &str, command: &Command, check: &mut impl FnMut(&str, &Command)) {
    if !command.is_subcommand_required_set() {
        check(path.trim_start(), command);
    }
    command.get_subcommands().for_each(|child| visit(&format!("{path} {}", child.get_name()), child, check));
}

#[test]
fn the_declarations_are_consistent() {
    Own::command().debug_assert();
    crate::manual::built_commands().debug_assert();
}

#[test]
fn a_line_reaches_its_runner_with_its_effect() {
    let all = tree();
    for (line, runner, effect) in [
        ("-s", Words, Reads),
        ("--format json health detail", Words, Reads),
        ("-o map osd getmap", Words, Reads),
        ("osd~tree", Words, Reads),
        ("pg 3.1f query", Words, Reads),
        ("pg 3.1f mark-unfound-lost delete", Words, Changes),
        ("rados -c a -p b list-inconsistent 3.1f", Client, Reads),
        ("fs volume create home", Words, Creates),
        ("osd pool create a --yes-i-really-mean-it", Words, Changes),
        ("osd pool create a --yes_i_really_mean_it=true", Words, Changes),
        ("protection set~none", Words, Changes),
        ("protection -o out set none", Words, Changes),
        ("tell osd.0 status", Words, Changes),
        ("balancer on", Words, Changes),
        ("frobnicate --config x", Words, Changes),
        ("osd frobnicate ls", Words, Changes),
        ("osd --format json verify", Client, Reads),
        ("fs subvolume snapshot ls a b", Client, Reads),
        ("fs check a --repair", Client, Changes),
        ("affected --forget-lost", Client, Changes),
        ("s3 env", Client, Creates),
        ("rbd create rm --size 1G", Client, Creates),
        ("rbd --image rm info", Client, Reads),
        ("rbd --unknown ls rm", Client, Changes),
        ("image rm ls", Client, Changes),
        ("-pa rados ls", Client, Reads),
        ("object -p ls rm a", Client, Changes),
        ("object -s ls rm a", Client, Changes),
        ("object -p a rm list-inconsistent", Client, Changes),
        ("--bogus", Client, Changes),
        ("s3 run --id a", Program, Changes),
        ("osd witness --id 0", Program, Changes),
        ("--id a nfs -k keyring share home", Program, Creates),
        ("--config x host --format=json ls", Program, Reads),
        ("mount home /mnt", Program, Creates),
        ("backup restore a", Program, Changes),
    ] {
        let resolved = resolve(&all, line);
        assert_eq!((resolved.runner, resolved.effect), (runner, effect), "{line}");
    }
}

#[test]
fn every_command_that_only_lists_or_shows_declares_it() {
    let all = tree();
    visit("", &all, &mut |path, command| {
        let help = command.get_about().map(ToString::to_string).unwrap_or_default();
        let may_change = ["Show or ", ", creating ", "(sent by "].iter().any(|words| help.contains(words));
        let only_shows = (help.starts_with("List ") || help.starts_with("Show ")) && !may_change;
        assert!(!only_shows || resolve(&all, path).effect == Reads, "`{path}` needs `effect = Reads`");
    });
}

#[test]
fn every_command_that_uses_a_cluster_takes_the_connection_options() {
    // These start a cluster or a daemon, or need no cluster.
    let others =
        "server,up,init,join,mon ,osd ,mgr ,mds ,nfs run,s3 ,nbd ,csi ,store ,sim,man,completions,crushtool,osdmaptool";
    let all = tree();
    visit("", &all, &mut |path, _| {
        let line = resolve(&all, &format!("--config x --id a -n client.a -k y -f json --timeout 1 {path} --help"));
        let parser = match line.runner {
            Program if !others.split(',').any(|other| path.starts_with(other)) && path != "mount" => Own::command(),
            Client => cli::tree(),
            _ => return assert_eq!(line.name.join(" ".as_ref()), path),
        };
        let error = line.parse::<Own>(parser).unwrap_err();
        assert_eq!(error.kind(), clap::error::ErrorKind::DisplayHelp, "{path}: {error}");
    });
}

#[test]
fn an_option_keeps_the_meaning_that_its_command_gives_it() {
    let all = tree();
    let parse = |line: &str| resolve(&all, line).parse::<Own>(Own::command()).unwrap();
    let Own::Backup(job) = parse("--config a job worker --id w --config b") else { panic!("not a job command") };
    let (connection, worker) = job.worker().unwrap();
    assert_eq!((connection.name(), worker.id.as_deref()), (None, Some("w")));
    assert_eq!(connection.config, Some("b".into()));
    let Own::Mount(mount) = parse("--id a mount -f home /mnt") else { panic!("not a mount") };
    assert!(mount.foreground && mount.connection.name() == "client.a".parse().ok());
}
