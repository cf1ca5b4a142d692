//! Completes the names of buckets, images, volumes and hosts. The shell's script passes the words before the cursor.
//!
//! A completion is silent, and offers nothing if the cluster does not reply at once.

use std::{process::ExitCode, time::Duration};

use anyhow::{Context, Result};
use clap::{Arg, Command};
use clap_complete::Shell;
use cli::inventory;
use client::Cluster;

use crate::{daemon::current_thread, local_cluster::print};

/// The first argument of the scripts' calls.
pub const REQUEST: &str = "--complete-names";
const WAIT_MAX: Duration = Duration::from_secs(3);

/// Each script treats a name as text, and falls back to the generated completions.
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
const ZSH_START: &str = "\n_ika() {\n";
const ZSH: &str = r#"    local -a names
    [[ $PREFIX == -* ]] || names=(${(f)"$($words[1] --complete-names "${(@Q)words[2,CURRENT-1]}" 2>/dev/null)"})
    (( $#names )) && compadd -a names && return
"#;
const FISH: &str = "complete -c ika -a '(ika --complete-names (commandline -opc)[2..] 2>/dev/null)'\n";

/// Adds the names to the script that clap has generated.
pub fn with_names(shell: Shell, script: &str) -> String {
    match shell {
        Shell::Bash => format!("{script}{BASH}"),
        Shell::Zsh => script.replacen(ZSH_START, &format!("{ZSH_START}{ZSH}"), 1),
        Shell::Fish => format!("{script}{FISH}"),
        _ => script.to_owned(),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Bucket,
    Image,
    Volume,
    Host,
}

/// The names of the commands in `words`, and the argument that the next word is for.
fn next_argument<'a>(all: &'a Command, words: &[String]) -> Option<(Vec<&'a str>, &'a Arg)> {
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
    let argument = pending.or_else(|| commands.last()?.get_positionals().nth(position))?;
    Some((commands[1..].iter().map(|command| command.get_name()).collect(), argument))
}

fn kind_after(all: &Command, words: &[String]) -> Option<Kind> {
    let (path, argument) = next_argument(all, words)?;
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

/// Prints one name on each line.
pub fn print_names(words: &[String]) -> ExitCode {
    let Some(kind) = kind_after(&crate::commands::tree(), words) else { return ExitCode::SUCCESS };
    let print_all = || {
        let listed = current_thread()?.block_on(async { tokio::time::timeout(WAIT_MAX, list(kind, words)).await });
        let names = listed.context("the cluster does not reply")??;
        let is_printable = |name: &&String| !name.contains(char::is_control);
        print(&names.iter().filter(is_printable).map(|name| format!("{name}\n")).collect::<String>())
    };
    crate::end(print_all())
}

#[cfg(test)]
mod tests {
    use super::*;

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
