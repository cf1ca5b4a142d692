//! Crosses every kind of key with every command and every kind of record, against `tests/permissions.txt`.
//! `UPDATE=1` writes the tables of SECURITY.md.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    path::{Path, PathBuf},
};

use types::{EntityName, ErrorKind, OsdId};
use wire::{ConditionReport, ControlCall, ControlMessage, ControlReply, ControlRequest, MessageReply, RecordRequest};

use super::{
    host_roles::{allowed, token},
    rig::{Rig, admin, boot, uuid},
};
use crate::{
    RecordWatch,
    commands::{ArgumentKind, Need, all},
};

const MONITOR_TABLE: &str = "mon/state/tests/permissions.txt";
const REST_TABLE: &str = "mgr/services/tests/permissions.txt";
const PAGE: &str = "SECURITY.md";

fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

#[derive(Default)]
struct Table {
    /// The lines that are not indented, as their keyword, their names and their text.
    lines: Vec<(String, String, String)>,
    /// Each subject with the names on its `allow` line.
    subjects: Vec<(String, String)>,
}

impl Table {
    fn load(path: &str) -> Self {
        let mut table = Self::default();
        let text = fs::read_to_string(repository(path)).unwrap();
        for line in text.lines().filter(|line| !line.trim().is_empty() && !line.trim().starts_with('#')) {
            if line.starts_with(' ') {
                table.subjects.push((line.trim().to_owned(), table.lines.last().unwrap().1.clone()));
            } else {
                let (head, text) = line.split_once(": ").unwrap_or_else(|| panic!("invalid line `{line}`"));
                let (keyword, names) = head.split_once(' ').unwrap();
                table.lines.push((keyword.to_owned(), names.to_owned(), text.to_owned()));
            }
        }
        table
    }

    fn lines(&self, wanted: &'static str) -> impl Iterator<Item = (&str, &str)> {
        let lines = self.lines.iter().filter(move |(keyword, ..)| keyword == wanted);
        lines.map(|(_, names, text)| (names.as_str(), text.as_str()))
    }

    fn expand<'a>(&'a self, names: &'a str) -> BTreeSet<&'a str> {
        let one = |name| match self.lines("group").find(|(group, _)| *group == name) {
            Some((_, members)) => self.expand(members),
            None => [name].into(),
        };
        names.split(' ').filter(|name| *name != "nobody").flat_map(one).collect()
    }

    fn markdown(&self) -> String {
        let code = |names: &str| format!("`{}`", names.replace(' ', "`, `")).replace("`nobody`", "None");
        let keys = self.lines("key").map(|(name, holder)| format!("| `{name}` | {holder} |\n"));
        let groups = self.lines("group").map(|(name, members)| format!("| `{name}` | {} |\n", code(members)));
        let rights = self.lines("allow").map(|(names, right)| format!("| {right} | {} |\n", code(names)));
        let (keys, rights): (String, String) = (keys.chain(groups).collect(), rights.collect());
        format!("| Name | Stands for |\n| --- | --- |\n{keys}\n| Right | Held by |\n| --- | --- |\n{rights}")
    }
}

/// A cluster with one key of each kind, and one without capabilities.
fn cluster(table: &Table) -> (Rig, BTreeMap<&str, EntityName>) {
    let mut rig = Rig::new();
    rig.ask(EntityName::osd(OsdId(0)), boot(0, "other", 1, 0, 1 << 40));
    let new_osd = format!("osd new {}", uuid(1));
    for line in [
        "auth require-daemon-keys --force",
        "osd pool create blocks 1",
        "osd pool application enable blocks rbd",
        "osd pool create .s3.meta 1",
        &new_osd,
        "auth enroll client.host.other other mgr,s3,mds,nbd,nfs",
        "auth enroll osd.0 other",
        "auth enroll mds.other other",
        "auth enroll mgr.other other",
        "auth enroll client.s3.other other",
        "auth get-or-create client.none",
    ] {
        allowed(&mut rig, &admin(), line);
    }
    let mut keys: BTreeMap<&str, EntityName> = [
        ("admin", "client.admin"),
        ("mon", "mon.a"),
        ("osd", "osd.0"),
        ("mds", "mds.other"),
        ("mgr", "mgr.other"),
        ("s3", "client.s3.other"),
        ("osd-host", "client.host.plain"),
        ("auto-host", "client.host.automatic"),
        ("none", "client.none"),
    ]
    .map(|(kind, name)| (kind, name.parse().unwrap()))
    .into();
    for (kind, capabilities) in table.lines("caps") {
        allowed(&mut rig, &admin(), &format!("auth get-or-create client.{kind}.other {capabilities}"));
        keys.insert(kind, format!("client.{kind}.other").parse().unwrap());
    }
    for (kind, options) in [("osd-token", "--role osd"), ("token", ""), ("mon-token", "--monitor")] {
        keys.insert(kind, token(&mut rig, options));
    }
    allowed(&mut rig, &keys["token"], "auth enroll client.host.plain plain osd");
    allowed(&mut rig, &keys["token"], "auth enroll client.host.automatic automatic auto");
    (rig, keys)
}

fn sample(kind: ArgumentKind) -> String {
    match kind {
        ArgumentKind::Text { .. } | ArgumentKind::Words | ArgumentKind::Phrase => "sample".to_owned(),
        ArgumentKind::Integer { min, .. } => min.to_string(),
        ArgumentKind::Decimal { .. } | ArgumentKind::Osd | ArgumentKind::Osds => "0".to_owned(),
        ArgumentKind::Choice(words) => words[0].to_owned(),
        ArgumentKind::Pool => "blocks".to_owned(),
        ArgumentKind::QuotedWords => "mon 'allow r'".to_owned(),
        ArgumentKind::Entity => "client.sample".to_owned(),
        ArgumentKind::Pg => "1.0".to_owned(),
        ArgumentKind::Flag => "noout".to_owned(),
        ArgumentKind::Client => "client.7".to_owned(),
        ArgumentKind::Confirm => "true".to_owned(),
    }
}

fn split_command(subject: &str) -> (&str, &str) {
    subject.split_once(" with ").unwrap_or((subject, ""))
}

fn command(rig: &mut Rig, subject: &str) -> ControlRequest {
    let (prefix, given) = split_command(subject);
    let spec = all().find(|spec| spec.prefix == prefix).unwrap_or_else(|| panic!("`{prefix}` is not a command"));
    let mut request = rig.command_request(prefix);
    let required = spec.arguments.iter().filter(|argument| argument.need == Need::Required);
    request.arguments.extend(required.map(|argument| (argument.name.to_owned(), sample(argument.kind))));
    let given = given.split_whitespace().map(|pair| pair.split_once('=').unwrap());
    request.arguments.extend(given.map(|(name, value)| (name.to_owned(), value.to_owned())));
    ControlRequest::Command(request)
}

fn requests(rig: &mut Rig, subject: &str) -> Vec<ControlCall> {
    let id = rig.command_request("").id;
    let mut on_key = |verb, key| command(rig, &format!("config-key {verb} with key={key}")).into();
    let record = |request| ControlMessage::Record { id, request }.into();
    match subject.split_once(' ') {
        Some(("read", key)) => vec![on_key("get", key)],
        Some(("write", key)) => {
            let swap = RecordRequest::Swap { key: key.to_owned(), expected: None, value: Some("1".into()) };
            vec![record(swap), on_key("set", key), on_key("rm", key)]
        }
        Some(("request", "record-list")) => vec![record(RecordRequest::List { patterns: Vec::new(), after: None })],
        Some(("request", "client-id")) => vec![ControlRequest::NewClient(id).into()],
        Some(("request", "cluster-key")) => vec![ControlRequest::GetClusterKey.into()],
        Some(("request", "manager-ticket")) => vec![ControlRequest::GetManagerTicket.into()],
        Some(("request", "ticket-keys")) => vec![ControlRequest::GetTicketKeys.into()],
        _ => vec![command(rig, subject).into()],
    }
}

/// A key that may list names gets exactly the records that it may read, and only those change its digest.
#[test]
fn lists_and_watches_show_what_a_key_may_read() {
    let table = Table::load(MONITOR_TABLE);
    let (mut rig, keys) = cluster(&table);
    let listers = table.expand(&table.subjects.iter().find(|(subject, _)| subject == "request record-list").unwrap().1);
    let states = rig.states.clone();
    for (key, names) in table.subjects.iter().filter_map(|(it, names)| Some((it.strip_prefix("read ")?, names))) {
        for (kind, entity) in &keys {
            let patterns = vec![key.replace("OWN", entity.id.strip_prefix("host.").unwrap_or("other"))];
            let digest = |rig: &Rig| RecordWatch::default().digest(&rig.states[0], entity, &patterns).ok();
            rig.states.clone_from(&states);
            let before = digest(&rig);
            assert_eq!(before.is_some(), listers.contains(kind), "{kind} watches {key}");
            rig.store(&patterns[0], r#"{"roles":[]}"#);
            let (id, request) =
                (rig.command_request("").id, RecordRequest::List { patterns: patterns.clone(), after: None });
            let reply = MessageReply::try_from(rig.message(entity, ControlMessage::Record { id, request }));
            let is_listed = matches!(reply, Ok(MessageReply::Page { records, .. }) if !records.is_empty());
            let may_read = listers.contains(kind) && table.expand(names).contains(kind);
            assert_eq!(
                (is_listed, digest(&rig).is_some_and(|after| Some(after) != before)),
                (may_read, may_read),
                "{kind} reads {key}"
            );
        }
    }
}

fn calls(rig: &mut Rig, subject: &str, own: &str, entity: &EntityName) -> Vec<ControlCall> {
    match subject.strip_prefix("raise ").and_then(|rest| rest.split_once(' ')) {
        Some((code, subject)) => vec![ControlMessage::Report(ConditionReport::new(code, subject, "1")).into()],
        None => {
            let subject = subject.replace("OWN", own).replace("SELF", &entity.to_string());
            requests(rig, &subject)
        }
    }
}

/// The key without capabilities is refused everything, which also shows that each subject has valid arguments.
#[test]
fn each_key_has_exactly_the_permissions_of_the_table() {
    let table = Table::load(MONITOR_TABLE);
    let (mut rig, keys) = cluster(&table);
    assert!(table.lines("key").map(|(kind, _)| kind).chain(["none"]).collect::<BTreeSet<_>>().iter().eq(keys.keys()));
    let (states, mut wrong) = (rig.states.clone(), Vec::new());
    for (subject, names) in &table.subjects {
        let expected = table.expand(names);
        assert!(expected.iter().all(|kind| keys.contains_key(kind)), "unknown key among `{names}`");
        for (kind, entity) in &keys {
            let own = entity.id.strip_prefix("host.").unwrap_or("other");
            for call in calls(&mut rig, subject, own, entity) {
                let sequence = rig.states[0].sequence();
                let reply = match call {
                    ControlCall::Request(request) => rig.ask(entity.clone(), request),
                    ControlCall::Message(message) => rig.message(entity, message),
                };
                match (&reply, expected.contains(kind)) {
                    (ControlReply::Failed(error), true) if error.kind == ErrorKind::Denied => {
                        wrong.push(format!("`{subject}` is refused to {kind}: {error}"));
                    }
                    (ControlReply::Failed(error), false) if error.kind == ErrorKind::Denied => {}
                    (_, false) => wrong.push(format!("`{subject}` is not refused to {kind}: {reply:?}")),
                    (_, true) => {}
                }
                if rig.states[0].sequence() != sequence {
                    rig.states.clone_from(&states);
                    rig.elect();
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{MONITOR_TABLE} differs from the monitors:\n{}", wrong.join("\n"));
}

#[test]
fn every_command_has_a_row_of_permissions() {
    let table = Table::load(MONITOR_TABLE);
    let listed: BTreeSet<&str> = table.subjects.iter().map(|(subject, _)| split_command(subject).0).collect();
    let missing: Vec<&str> = all().map(|spec| spec.prefix).filter(|prefix| !listed.contains(prefix)).collect();
    assert!(missing.is_empty(), "add these commands to {MONITOR_TABLE}: {missing:?}");
}

#[test]
fn every_kind_of_record_has_rows_of_permissions() {
    let table = Table::load(MONITOR_TABLE);
    let has_row = |verb: &str, kind| {
        let keys = table.subjects.iter().filter_map(|(subject, _)| subject.strip_prefix(verb));
        keys.map(records::kind_of).any(|own| own == kind)
    };
    let missing = records::ALL.iter().filter(|kind| !has_row("read ", **kind) || !has_row("write ", **kind));
    let missing: Vec<&str> = missing.map(|kind| kind.pattern).collect();
    assert!(missing.is_empty(), "add `read KEY` and `write KEY` to {MONITOR_TABLE} for {missing:?}");
}

#[test]
fn the_security_page_has_the_tables_of_permissions() {
    let written = fs::read_to_string(repository(PAGE)).unwrap();
    let mut page = written.clone();
    for path in [MONITOR_TABLE, REST_TABLE] {
        let (begin, end) = (format!("<!-- generated from {path} -->\n"), "<!-- end -->");
        let (before, rest) = page.split_once(&begin).unwrap();
        let after = rest.split_once(end).unwrap().1;
        page = format!("{before}{begin}\n{}\n{end}{after}", Table::load(path).markdown());
    }
    if env::var_os("UPDATE").is_some() {
        return fs::write(repository(PAGE), page).unwrap();
    }
    assert!(page == written, "{PAGE} is stale; `UPDATE=1 ./dev test -p ika-mon-state security_page` writes it");
}
