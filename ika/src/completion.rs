//! Completes the names of buckets, images, volumes and hosts. The shell's script passes the words before the cursor.
//!
//! For zsh and fish, the program also offers the commands and options. Zsh needs minutes to parse the script that clap
//! generates for this many commands, and the script for fish ends at the third word.
//!
//! A completion is silent, and offers nothing if the cluster does not reply at once.

use std::{process::ExitCode, time::Duration};

use anyhow::{Context, Result};
use clap::{Arg, Command, builder::StyledStr};
use clap_complete::Shell;
use cli::inventory;
use client::Cluster;

use crate::{daemon::current_thread, local_cluster::print};

/// The first argument of the scripts' calls.
pub const REQUEST: &str = "--complete-names";
/// Like [`REQUEST`], with the word at the cursor as the last argument. Each line is a candidate, a tab and a description.
pub const WORD_REQUEST: &str = "--complete-word";
const WAIT_MAX: Duration = Duration::from_secs(3);

/// Each script treats a name as text. This one falls back to the generated completions, and the others to files.
const BASH: &str = r#"
_ika_with_names() {
    local name
    COMPREPLY=()
    while IFS= read -r name; do
        [[ $name == "$2"* ]] && COMPREPLY+=("$(printf %q "$name")")
    done < <([[ $2 == -* ]] || "$1" --complete-names "${COMP_WORDS[@]:1:COMP_CWORD-1}" 2>/dev/null)
    ((${#COMPREPLY[@]})) || _ika "$@"
}
complete -F _ika_with_names -o bashdefault -o default ika
"#;
const ZSH: &str = r#"#compdef ika

_ika() {
    local line
    local -a offers
    for line in ${(f)"$($words[1] --complete-word "${(@Q)words[2,CURRENT-1]}" "$PREFIX" 2>/dev/null)"}; do
        offers+=("${${${line%%$'\t'*}//\\/\\\\}//:/\\:}${${line#*$'\t'}:+:${line#*$'\t'}}")
    done
    if (( $#offers )); then _describe ika offers; else compset -P '--*='; _files; fi
}

if [[ $funcstack[1] == _ika ]]; then _ika "$@"; else compdef _ika ika; fi
"#;
const FISH: &str = r#"function __ika_has_offers
    set -l word (commandline -ct)
    set -g __ika_offers (ika --complete-word (commandline -opc)[2..] "$word" 2>/dev/null)
    set -q __ika_offers[1]
end
complete -c ika -f -n __ika_has_offers -a '$__ika_offers'
"#;

/// The script of a shell. `generate` returns that of clap.
pub fn script(shell: Shell, generate: impl FnOnce() -> String) -> String {
    match shell {
        Shell::Bash => generate() + BASH,
        Shell::Zsh => ZSH.to_owned(),
        Shell::Fish => FISH.to_owned(),
        _ => generate(),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Bucket,
    Image,
    Volume,
    Host,
}

/// Where in the tree of commands the next word is.
struct Cursor<'a> {
    /// From the root to the last command that the words name.
    commands: Vec<&'a Command>,
    may_be_command: bool,
    /// The argument that the next word is for.
    argument: Option<&'a Arg>,
}

fn cursor_after<'a>(all: &'a Command, words: &[String]) -> Option<Cursor<'a>> {
    let (mut commands, mut position, mut pending) = (vec![all], 0, None);
    // Bash makes three words of `--option=value`.
    for word in words.iter().filter(|word| *word != "=") {
        let is_named = |option: &&Arg| {
            option.get_long().is_some_and(|long| word.strip_prefix("--") == Some(long))
                || option.get_short().is_some_and(|short| *word == format!("-{short}"))
        };
        if pending.take().is_some() {
            continue;
        }
        if word.starts_with('-') {
            let option = commands.iter().rev().flat_map(|command| command.get_arguments()).find(is_named);
            pending = option.filter(|option| option.get_action().takes_values());
        } else if let Some(child) = commands.last()?.find_subcommand(word).filter(|_| position == 0) {
            commands.push(child);
        } else {
            position += 1;
        }
    }
    let argument = pending.or(commands.last()?.get_positionals().nth(position));
    Some(Cursor { commands, may_be_command: pending.is_none() && position == 0, argument })
}

/// The commands, options and fixed values that begin with `word`, each with its description.
fn fixed_offers(all: &Command, words: &[String], word: &str) -> Vec<(String, String)> {
    let Some(Cursor { commands, may_be_command, argument }) = cursor_after(all, words) else { return Vec::new() };
    let Some((last, above)) = commands.split_last() else { return Vec::new() };
    let text = |help: Option<&StyledStr>| help.map(ToString::to_string).unwrap_or_default();
    let mut offers = Vec::new();
    if word.starts_with('-') {
        let inherited = above.iter().flat_map(|command| command.get_arguments()).filter(|it| it.is_global_set());
        let options = last.get_arguments().chain(inherited).filter(|option| !option.is_hide_set());
        offers.extend(options.filter_map(|it| Some((format!("--{}", it.get_long()?), text(it.get_help())))));
    } else {
        let children = last.get_subcommands().filter(|child| may_be_command && !child.is_hide_set());
        offers.extend(children.map(|child| (child.get_name().to_owned(), text(child.get_about()))));
        let values = argument.map(Arg::get_possible_values).unwrap_or_default();
        let values = values.iter().filter(|value| !value.is_hide_set());
        offers.extend(values.map(|value| (value.get_name().to_owned(), text(value.get_help()))));
    }
    offers.retain(|(name, _)| name.starts_with(word));
    offers
}

fn kind_after(all: &Command, words: &[String]) -> Option<Kind> {
    let Cursor { commands, argument, .. } = cursor_after(all, words)?;
    let (path, argument): (Vec<&str>, _) =
        (commands[1..].iter().map(|command| command.get_name()).collect(), argument?);
    match (&path[..], argument.get_id().as_str()) {
        // These take a new name.
        (["s3", "bucket", "create"] | ["s3", "import"], _)
        | (["image", "create" | "clone" | "cp" | "import"] | ["image", "deep", ..], "image")
        | (["image", "migration", "prepare"] | ["image", "trash", "restore"], "image") => None,
        (["s3", ..], "bucket") => Some(Kind::Bucket),
        (["image", ..], "image" | "source" | "snapshot") => Some(Kind::Image),
        (["fs", ..], "vol_name" | "fs" | "fs_name" | "filesystem") | (["mount"] | ["nfs", "share"], "source") => {
            Some(Kind::Volume)
        }
        (["host", ..], "host") => Some(Kind::Host),
        _ => None,
    }
}

fn value_of<'a>(words: &'a [String], options: &[&str]) -> Option<&'a str> {
    let mut parts = words.iter().flat_map(|word| word.splitn(2, '=')).filter(|part| !part.is_empty());
    parts.find(|part| options.contains(part)).and_then(|_| parts.next())
}

async fn list(kind: Kind, words: &[String]) -> Result<Vec<String>> {
    let config = cli::load_config(value_of(words, &["--config", "-c"]).map(AsRef::as_ref))?;
    let cluster = Cluster::connect(&config).await?;
    Ok(match kind {
        Kind::Bucket => inventory::bucket_names(&cluster).await?,
        Kind::Image => inventory::image_names(&cluster, value_of(words, &["--pool", "-p"]).unwrap_or("rbd")).await?,
        Kind::Volume => inventory::file_system_names(&cluster)?,
        Kind::Host => local::hosts::list_hosts(&cluster).await?.into_iter().map(|host| host.name).collect(),
    })
}

fn names_after(all: &Command, words: &[String]) -> Result<Vec<String>> {
    let Some(kind) = kind_after(all, words) else { return Ok(Vec::new()) };
    let listed = current_thread()?.block_on(async { tokio::time::timeout(WAIT_MAX, list(kind, words)).await });
    let mut names = listed.context("the cluster does not reply")??;
    names.retain(|name| !name.contains(char::is_control));
    Ok(names)
}

/// Prints one name on each line.
pub fn print_names(words: &[String]) -> ExitCode {
    let names = names_after(&crate::commands::tree(), words);
    crate::end(names.and_then(|names| print(&names.iter().map(|name| format!("{name}\n")).collect::<String>())))
}

/// Prints the candidates for the last of `words`.
pub fn print_offers(words: &[String]) -> ExitCode {
    let (all, Some((word, words))) = (crate::manual::built_commands(), words.split_last()) else {
        return ExitCode::SUCCESS;
    };
    let line = |(name, help): &(String, String)| format!("{name}\t{}\n", help.lines().next().unwrap_or_default());
    let print_all = || {
        print(&fixed_offers(&all, words, word).iter().map(line).collect::<String>())?;
        let names = if word.starts_with('-') { Vec::new() } else { names_after(&all, words)? };
        let names = names.into_iter().filter(|name| name.starts_with(word));
        print(&names.map(|name| line(&(name, String::new()))).collect::<String>())
    };
    crate::end(print_all())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_options_and_values_are_offered_at_every_depth() {
        let all = crate::manual::built_commands();
        for (line, expected) in [
            ("stat", "status"),
            ("s3 bucket pub", "public"),
            ("image snap roll", "rollback"),
            ("s3 bucket public photos --pre", "--prefix"),
            ("completions z", "zsh"),
            ("s3 bucket public ", ""),
            ("server --tls-cert ", ""),
        ] {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let (word, words) = words.split_last().unwrap();
            let offers: Vec<String> = fixed_offers(&all, words, word).into_iter().map(|(name, _)| name).collect();
            assert_eq!(offers.join(" "), expected, "{line}");
        }
    }

    #[test]
    fn the_words_before_the_cursor_select_the_kind_of_name() {
        let all = crate::commands::tree();
        for (line, kind) in [
            ("s3 bucket public", Some(Kind::Bucket)),
            ("--config a s3 bucket check --fix", Some(Kind::Bucket)),
            ("s3 key create --read-only --bucket", Some(Kind::Bucket)),
            ("s3 bucket rm photos", None),
            ("s3 bucket create", None),
            ("rbd --pool = a info", Some(Kind::Image)),
            ("image cp", Some(Kind::Image)),
            ("image cp a", None),
            ("image resize --size", None),
            ("fs subvolume ls", Some(Kind::Volume)),
            ("mount", Some(Kind::Volume)),
            ("mount home", None),
            ("host maintenance enter", Some(Kind::Host)),
            ("host", None),
        ] {
            assert_eq!(kind_after(&all, &line.split(' ').map(str::to_owned).collect::<Vec<_>>()), kind, "{line}");
        }
    }
}
