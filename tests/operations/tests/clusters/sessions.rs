//! Sessions at the command line: what `ika` prints, in both forms, and how it fails.
//!
//! The files are `tests/sessions/*.txt`, one for each family of commands. A command is written as a user would, without `ika` in
//! front, with single quotes around a word that has blanks; the lines behind it are its standard input. Each file has a cluster's
//! pools `test` and `other`, empty. Besides the program's own words there are:
//!
//! - `rest`: waits until the cluster is healthy and nobody reads, writes or copies, so that its figures stay what they are.
//! - `quiet COMMAND…`: the command, without its data: what is drawn by lot.
//! - `decided COMMAND…`: a yes/no command, repeated while it exits with 11 because the answer is not known yet.
//! - `file NAME`: makes a file with the lines behind it; `show NAME` prints one.
//! - `figures COMMAND…`: the command, with `N` for each number in what it prints, and `B` for each unit of bytes.
//! - `logged TEXT`: the recent entries of the cluster log that contain the text.
//! - `sorted COMMAND…`: the command, with its lines in order: listings have that of the objects' hashes.
//! - `HOLDER` in a command is who holds the lock `leader` of the object `job`.
//! - `TRASHED` in a command is the id of the first image in the trash of the pool `test`.
//! - `begin COMMAND…`: the command goes on while others run; `end` interrupts it and shows what it printed. The last word is the
//!   object that it watches.

use std::{
    collections::BTreeSet,
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
};

use anyhow::{Context, Result, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;
use tests_daemons::{TestCluster, eventually, wait_until};
use tests_kit::run_text_tests;
use tokio::runtime::Runtime;
use types::Uuid;

struct Session<'a> {
    cluster: &'a TestCluster,
    runtime: &'a Runtime,
    folder: PathBuf,
    watching: Option<Child>,
}

impl<'a> Session<'a> {
    fn new(cluster: &'a TestCluster, runtime: &'a Runtime, number: usize) -> Result<Self> {
        let folder = cluster.scratch().join(format!("session-{number}"));
        fs::create_dir(&folder)?;
        let session = Session { cluster, runtime, folder, watching: None };
        for pool in ["test", "other"] {
            // Both kinds of snapshots exclude each other in a pool, so each session has pools of its own.
            session.run(&format!("osd pool rm {pool} {pool} --yes-i-really-really-mean-it"), "")?;
            let made = session.run(&format!("osd pool create {pool} 8"), "")?;
            ensure!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
            session.run(&format!("osd pool application enable {pool} test"), "")?;
        }
        Ok(session)
    }

    fn start(&self, line: &str) -> Result<Child> {
        Command::new(self.cluster.program())
            .args(words(line))
            .env("IKA_CONFIG", self.cluster.path().join("ika.toml"))
            .current_dir(&self.folder)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .with_context(|| format!("run ika {line}"))
    }

    fn run(&self, line: &str, input: &str) -> Result<Output> {
        let mut child = self.start(line)?;
        // A command that wants no input may have ended by now.
        let _ = child.stdin.take().context("its input is a pipe")?.write_all(input.as_bytes());
        child.wait_with_output().with_context(|| format!("wait for ika {line}"))
    }

    fn are_sizes_known(&self) -> Result<bool> {
        let listing: Value = serde_json::from_slice(&self.run("pg ls -f json", "")?.stdout)?;
        Ok(listing["pg_stats"].as_array().into_iter().flatten().all(|pg| pg["stat_sum"]["bytes_used"].is_u64()))
    }

    fn rest(&self) -> Result<()> {
        // The statistics may still describe the previous session's pools.
        self.runtime.block_on(self.cluster.flush_pg_stats())?;
        self.runtime.block_on(eventually("the cluster rests", || {
            let status: Value = serde_json::from_slice(&self.run("status -f json", "")?.stdout)?;
            let (map, health) = (&status["pgmap"], &status["health"]["status"]);
            let moves = |name: &str| map[name].as_u64() != Some(0);
            let is_clean = map["pgs_by_state"].as_array().is_some_and(|states| {
                states.iter().map(|state| &state["state_name"]).eq(["active+clean"])
                    && states[0]["count"] == map["num_pgs"]
            });
            let rates = ["read_op_per_sec", "write_op_per_sec", "read_bytes_sec", "write_bytes_sec"];
            // `ok-to-stop` says yes only when the PGs have reported on the current map.
            let is_current = || self.run("osd ok-to-stop 0", "").map(|output| output.status.success());
            let is_idle = health == "HEALTH_OK" && is_clean && !rates.into_iter().any(moves);
            ensure!(is_idle && is_current()? && self.are_sizes_known()?, "{status}");
            Ok(())
        }))
    }

    fn answer(&mut self, line: &str, input: &str) -> Result<String> {
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        match word {
            "file" => fs::write(self.folder.join(rest), input).map(|()| String::new()).context("make the file"),
            "show" => fs::read_to_string(self.folder.join(rest)).context("read the file"),
            "rest" => self.rest().map(|()| String::new()),
            "quiet" => self.run(rest, input).map(|output| shown(&Output { stdout: Vec::new(), ..output })),
            "decided" => self.runtime.block_on(eventually("the answer is known", || {
                let output = self.run(rest, input)?;
                ensure!(output.status.code() != Some(11), "{}", shown(&output));
                Ok(shown(&output))
            })),
            "figures" => self.run(rest, input).map(|output| without_numbers(&shown(&output))),
            // The monitors may log health changes at any time, so only the matching entries are shown.
            "logged" => self.run("log last 20", "").map(|output| {
                let text = without_numbers(&shown(&output));
                text.split_inclusive('\n').filter(|entry| entry.contains(rest)).collect()
            }),
            "sorted" => self.run(rest, input).map(|output| {
                let text = shown(&output);
                let mut lines: Vec<&str> = text.lines().collect();
                lines.sort_unstable();
                lines.join("\n")
            }),
            "begin" => {
                self.watching = Some(self.start(rest)?);
                let object = rest.rsplit(' ').next().context("it watches an object")?;
                let watchers = || self.run(&format!("object -p test listwatchers {object}"), "");
                self.runtime.block_on(wait_until("the command watches", || Ok(!watchers()?.stdout.is_empty())))?;
                Ok(String::new())
            }
            "end" => {
                let child = self.watching.take().context("something was begun")?;
                kill(Pid::from_raw(i32::try_from(child.id())?), Signal::SIGINT)?;
                Ok(shown(&child.wait_with_output()?))
            }
            _ if line.contains("HOLDER") => {
                let holders = self.run("object -p test lock info job leader -f json", "")?.stdout;
                let holders: Value = serde_json::from_slice(&holders)?;
                let holder = format!("client.{}", holders["lockers"][0]["client"]);
                self.run(&line.replace("HOLDER", &holder), input).map(|output| shown(&output))
            }
            _ if line.contains("TRASHED") => {
                let trash: Value = serde_json::from_slice(&self.run("image trash ls test -f json", "")?.stdout)?;
                let id = trash[0]["id"].as_str().context("the trash is empty")?;
                self.run(&line.replace("TRASHED", id), input).map(|output| shown(&output))
            }
            _ => self.run(line, input).map(|output| shown(&output)),
        }
    }
}

/// The words of a line. One in single quotes may have blanks.
fn words(line: &str) -> Vec<&str> {
    let parts = line.split('\'').enumerate();
    parts.flat_map(|(part, text)| if part % 2 == 1 { vec![text] } else { text.split_whitespace().collect() }).collect()
}

/// Data as it is; what goes to standard error behind `! `; an exit code that is not zero. Times, numbers of clients and
/// uuids are the run's own.
fn shown(output: &Output) -> String {
    let mut text = String::from_utf8_lossy(&output.stdout).into_owned();
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    // Whether a command reports a wait depends on the speed of the machine.
    for line in String::from_utf8_lossy(&output.stderr).lines().filter(|line| !line.starts_with("ika: waiting for ")) {
        text += &format!("! {line}\n");
    }
    if let Some(code) = output.status.code().filter(|code| *code != 0) {
        text += &format!("exit code {code}\n");
    }
    let mut is_client = false;
    let text = text.split_inclusive(|letter: char| " \t\n\",:".contains(letter));
    text.map(|word| {
        let bare = word.trim_end_matches(|letter: char| " \t\n\",:".contains(letter));
        let end = &word[bare.len()..];
        let is_of_client = std::mem::replace(&mut is_client, bare == "client");
        match bare {
            _ if is_of_client && is_number(Some(bare)) => format!("N{end}"),
            _ if bare.parse::<Uuid>().is_ok() => format!("UUID{end}"),
            _ if is_number(bare.strip_prefix("client.")) => format!("client.N{end}"),
            _ if is_number(bare.strip_prefix("watcher=client.")) => format!("watcher=client.N{end}"),
            _ if is_number(bare.strip_prefix("cookie=")) => format!("cookie=N{end}"),
            _ => word.to_owned(),
        }
    })
    .collect()
}

fn is_number(text: Option<&str>) -> bool {
    text.is_some_and(|text| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()))
}

/// `N` for each number, and bytes without multiples; blanks in front of them depend on their lengths.
fn without_numbers(text: &str) -> String {
    let mut found = String::new();
    for letter in text.chars() {
        match letter {
            '0'..='9' if found.ends_with('N') => {}
            '0'..='9' => found.push('N'),
            ' ' if found.ends_with(' ') => {}
            _ => found.push(letter),
        }
    }
    ["KiB", "MiB", "GiB"].into_iter().fold(found.replace("N.N", "N"), |text, unit| text.replace(unit, "B"))
}

#[test]
fn help_and_suggestions_need_no_cluster() -> Result<()> {
    let directory = tests_daemons::temporary_folder()?;
    for (line, code, expected) in [
        ("--version", 0, &*format!(" (release {}, commit ", types::Release::CURRENT)),
        ("--help", 0, "\nStore data:\n  s3 "),
        ("help all", 0, "\nManage pools and daemons:\n  osd "),
        ("server --help", 0, "Examples:\n  ika server /srv/ika"),
        ("image create --help", 0, "Examples:\n  ika image create disk1"),
        ("osd pool create --help", 0, "Usage: ika osd pool create"),
        ("stauts", 2, "did you mean `status`?"),
        ("osd pol craete demo", 2, "did you mean `osd pool create`?"),
        ("osd rn -f json", 2, r#"{"error":{"kind":"invalid","message":"unknown command `osd rn`; did you mean"#),
        ("osd pool", 2, "incomplete command `osd pool`"),
        ("pool ls", 2, "`ika osd pool ls`"),
        ("bucket ls", 2, "`ika s3 bucket ls`"),
        ("disk add /dev/sdb", 2, "`ika join --device DEVICE`"),
        ("host add b", 2, "`ika auth join-token --monitor`"),
        ("help moutn", 2, "did you mean `mount`?"),
        ("image craete", 2, "'create'"),
        ("health detial", 2, "`detial`"),
        ("df detial", 2, "`detial`"),
        ("config dump --formt json", 2, "unknown option `--formt`"),
        ("config set", 2, "missing argument <who>"),
        ("config set global s3_lifecycle_day 10s --yes-i-really-mean-it", 3, "absent.toml"),
        ("mon backup file", 3, "absent.toml"),
        ("auth migrate", 3, "absent.toml"),
        ("status", 3, "absent.toml"),
    ] {
        let mut ika = Command::new(tests_daemons::program()?);
        let output = ika.args(words(line)).env("IKA_CONFIG", directory.path().join("absent.toml")).output()?;
        let text = String::from_utf8_lossy(if code == 0 { &output.stdout } else { &output.stderr });
        ensure!(output.status.code() == Some(code) && text.contains(expected), "ika {line}: {output:?}");
    }
    Ok(())
}

#[test]
fn the_command_line_says_what_was_approved() -> Result<()> {
    let runtime = Runtime::new()?;
    // The transcripts show the OSDs' sizes and weights.
    let cluster = runtime.block_on(TestCluster::start_sized(1, 3, 2 << 30))?;
    let mut number = 0;
    let begin = || {
        number += 1;
        Session::new(&cluster, &runtime, number).unwrap()
    };
    let mut said = BTreeSet::new();
    run_text_tests("tests/sessions", begin, |session, command| {
        said.extend(command.line.split(' ').take(2).map(str::to_owned));
        session.answer(&command.line, &command.input).unwrap_or_else(|error| format!("the test itself: {error:#}"))
    });
    // The page is what the program declares; a test of `ika` sees to that.
    let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/commands.md"))?;
    let families = page.lines().filter_map(|line| line.strip_prefix("## "));
    let families = families.filter(|title| title.starts_with(|letter: char| letter.is_ascii_lowercase()));
    let unsaid: Vec<&str> = families.filter(|family| !said.contains(*family)).collect();
    ensure!(unsaid.is_empty(), "no session has a command of {unsaid:?}");
    Ok(())
}
