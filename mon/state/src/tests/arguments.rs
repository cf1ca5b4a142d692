//! Arguments reach a command exactly as they were given.

use serde_json::{Value, json};
use types::{ErrorKind, Result, SeededRandom};
use wire::{CommandAnswer, CommandRequest, ControlReply, ControlRequest};

use super::rig::{Rig, admin};
use crate::commands::{all, parse};

fn request(rig: &mut Rig, prefix: &str, argv: &[&str]) -> CommandRequest {
    CommandRequest { arguments: [("argv".to_owned(), json!(argv).to_string())].into(), ..rig.command_request(prefix) }
}

fn run(rig: &mut Rig, prefix: &str, argv: &[&str]) -> Result<CommandAnswer> {
    let request = request(rig, prefix, argv);
    match rig.ask(admin(), ControlRequest::Command(request)) {
        ControlReply::Answer(answer) => Ok(answer),
        ControlReply::Failed(error) => Err(error),
        other => panic!("unexpected reply: {other:?}"),
    }
}

fn json_of(rig: &mut Rig, prefix: &str, argv: &[&str]) -> Value {
    serde_json::from_slice(&run(rig, prefix, argv).unwrap().output).unwrap()
}

#[test]
fn names_and_values_keep_whitespace_quotes_and_dashes() {
    let mut rig = Rig::new();
    run(&mut rig, "osd pool create demo 64", &[]).unwrap();
    for name in ["my file", " a  b ", "a\tb\n", "a\u{a0}b", "'a'", "\"", "a\\", "--nspace", "--", "a=b c"] {
        let mapped = json_of(&mut rig, "osd map demo", &["--", name]);
        assert_eq!(mapped["objname"], name);
        assert_eq!(json_of(&mut rig, "osd map demo", &["--object", name])["objname"], name);
        assert_eq!(json_of(&mut rig, "osd map demo", &[&format!("--object={name}"), ""])["objname"], name);
        let why = json_of(&mut rig, "why object", &[&format!("demo/{name}")]);
        assert_eq!(why[0]["says"], format!("the object belongs to pg {}", mapped["pgid"].as_str().unwrap()));

        run(&mut rig, "config-key set", &["--key", name, "--val", name]).unwrap();
        assert_eq!(run(&mut rig, "config-key get", &["--", name]).unwrap().output, name);
    }
}

#[test]
fn a_pool_name_with_a_space_is_refused_whole() {
    let mut rig = Rig::new();
    let error = run(&mut rig, "osd pool create", &["backup 2"]).unwrap_err();
    assert!(error.message.starts_with("invalid pool name `backup 2`"), "{error}");
    assert_eq!(run(&mut rig, "osd pool create", &["", "2"]).unwrap_err().kind, ErrorKind::Invalid);
    assert!(rig.map().pools.is_empty());
}

#[test]
fn capabilities_arrive_alike_from_old_and_new_clients() {
    let mut rig = Rig::new();
    let caps = "allow r pool=\"a b\"";
    let created = json_of(&mut rig, "auth get-or-create client.a osd", &[caps]);
    assert_eq!(created[0]["caps"]["osd"], caps);
    let new = request(&mut rig, "auth caps client.a osd", &[caps]);
    let arguments = [("caps".to_owned(), r#""osd" "allow r pool=\"a b\"""#.to_owned())].into();
    let old = CommandRequest { arguments, ..rig.command_request("auth caps client.a") };
    assert_eq!(parse(&new).unwrap().1.given("caps"), parse(&old).unwrap().1.given("caps"));
}

#[test]
fn known_options_still_count_after_the_end_of_options() {
    let (_, arguments) = parse(&request(&mut Rig::new(), "osd purge", &["--", "3", "--force"])).unwrap();
    assert!(arguments.is_confirmed("force"));
}

#[test]
fn a_log_message_keeps_its_spaces_and_stays_one_line() {
    let mut rig = Rig::new();
    run(&mut rig, "log", &["two  spaces\n[ERR] forged"]).unwrap();
    assert!(rig.states[0].log().any(|line| line.text == "two  spaces [ERR] forged"));
}

#[test]
fn conflicting_values_are_refused() {
    let mut rig = Rig::new();
    let prefix = "osd pool set-quota keep max_objects 5";
    let arguments = [("pool".to_owned(), "other".to_owned())].into();
    let named = CommandRequest { arguments, ..rig.command_request(prefix) };
    for twice in [named, request(&mut rig, prefix, &["--pool", "other"])] {
        let error = parse(&twice).err().unwrap();
        assert!(error.message.starts_with("conflicting values for <pool>"), "{error}");
    }
}

#[test]
fn config_commands_accept_spaces_in_names_and_a_named_force() {
    let mut rig = Rig::new();
    run(&mut rig, "config set osd", &["osd max backfills", "9"]).unwrap();
    assert_eq!(json_of(&mut rig, "config get osd", &["osd max backfills"]), "9");
    let removed = run(&mut rig, "config rm osd", &["osd max backfills"]).unwrap();
    assert_eq!(removed.status, "removed osd_max_backfills for osd");
    let arguments = [("force".to_owned(), "false".to_owned())].into();
    assert!(parse(&CommandRequest { arguments, ..rig.command_request("config set osd log_level info") }).is_ok());
}

#[test]
fn malformed_argv_is_refused() {
    let mut rig = Rig::new();
    for argv in ["", "a", "[1]", "{}", "[\"a\""] {
        let arguments = [("argv".to_owned(), argv.to_owned())].into();
        let error = parse(&CommandRequest { arguments, ..rig.command_request("status") }).err().unwrap();
        assert_eq!(error.kind, ErrorKind::Invalid, "{argv}");
    }
}

#[test]
fn random_words_never_cause_a_panic_or_an_internal_error() {
    const WORDS: [&str; 18] = [
        "",
        " ",
        "--",
        "--=",
        "-",
        "'",
        "\"",
        "\\",
        "a b",
        "0",
        "1 2",
        "1.0",
        "demo",
        "size",
        "host=a",
        "client.a",
        "é",
        "--dry-run",
    ];
    tests_kit::for_each_seed(15..16, |seed| {
        let mut random = SeededRandom::new(seed);
        let mut rig = Rig::new();
        run(&mut rig, "osd pool create demo 4", &[]).unwrap();
        for spec in all() {
            for _ in 0..8 {
                let count = random.below(5);
                let mut word = |_| WORDS[usize::try_from(random.below(WORDS.len() as u64)).unwrap()];
                let argv: Vec<&str> = (0..count).map(&mut word).collect();
                let kind = run(&mut rig, spec.prefix, &argv).err().map(|error| error.kind);
                assert_ne!(kind, Some(ErrorKind::Internal), "{} {argv:?}", spec.prefix);
            }
        }
    });
}
