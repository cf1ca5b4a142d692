//! Examples and seeded properties of the configuration parsers. No test resolves a name or opens a connection.

use crate::ErrorKind;
use tests_kit::{count, for_each_seed};
use types::SeededRandom;

use super::*;

fn settings() -> Settings {
    Settings::new(None, "client.app".parse().unwrap())
}

fn pick<'a>(random: &mut SeededRandom, choices: &[&'a str]) -> &'a str {
    choices[usize::try_from(random.below(choices.len() as u64)).unwrap()]
}

#[test]
fn the_most_specific_section_wins_in_any_order() {
    let mut settings = settings();
    let text = "key = bare\n[client.app]\nkeyring = /$cluster/${name}.$id.$unknown\n[client]\nkeyring = b\nkeyfile = b\n\
                [global] ; all\nkeyring = c\nkeyfile = c\nsome other tool = 1\n[client.other]\nkey = d\n[osd]\nfsid = x\n";
    settings.parse_file(text).unwrap();
    let values = ["key", "keyfile", "keyring"].map(|name| settings.get(name).unwrap());
    assert_eq!(values, ["bare", "b", "/ceph/client.app.app.$unknown"]);
}

#[test]
fn sources_override_by_rank_and_not_by_call_order() {
    let mut settings = settings();
    settings.set(Source::Program, "key", "program").unwrap();
    settings.parse_arguments(Source::Arguments, &[b"--key=argument", b"-K", b"argument"]).unwrap();
    settings.parse_file("key = file\nkeyfile = file\nkeyring = file").unwrap();
    assert_eq!(["key", "keyfile", "keyring"].map(|name| settings.get(name).unwrap()), ["program", "argument", "file"]);
}

#[test]
fn errors_name_the_line_hide_its_content_and_change_nothing() {
    for wrong in ["[global", "secret", "key = \"secret", "key = 'a' secret", "= secret", "rados osd op timeout = soon"]
    {
        let mut settings = settings();
        let error = settings.parse_file(&format!("keyfile = a\n{wrong}\n")).unwrap_err();
        assert!(error.message.starts_with("line 2: ") && !error.message.contains("secret"), "{error}");
        assert_eq!(settings.get("keyfile").unwrap(), "");
    }
}

#[test]
fn unknown_names_invalid_values_and_circular_variables_are_refused() {
    let mut settings = settings();
    assert_eq!(settings.set(Source::Program, "no such option", "1").unwrap_err().kind, ErrorKind::NotFound);
    assert_eq!(settings.set(Source::Program, "ms_async_op_threads", "0").unwrap_err().kind, ErrorKind::Invalid);
    settings.set(Source::Program, "keyring", "$keyring$keyring").unwrap();
    assert!(settings.get("keyring").unwrap_err().message.contains("circular"));
    settings.set(Source::Program, "ms client mode", "secure").unwrap();
    assert_eq!(settings.client_config().unwrap_err().code(), Some(crate::ErrorCode::Unsupported));
}

#[test]
fn a_file_may_have_a_bom_crlf_and_spaces_in_its_path() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("my cluster.conf");
    std::fs::write(&path, "\u{feff}[mon.a]\r\n\tmon addr = 127.0.0.1:1\r\n[mon.b]\r\nmon-addr=[::1]:2\r\n").unwrap();
    let mut settings = settings();
    settings.read_file(Some(&format!("{}/absent, {}", directory.path().display(), path.display()))).unwrap();
    assert!(settings.get("keyring").unwrap().starts_with("/etc/ceph/my cluster.client.app.keyring,"));
    assert_eq!(settings.monitors().unwrap(), ["127.0.0.1:1", "[::1]:2"].map(|text| text.parse().unwrap()));
}

#[test]
fn arguments_of_the_program_are_left_in_order() {
    let mut settings = settings();
    let line = "osd -m a --size 3 --no-err-to-stderr --debug-ms 1 --log-to-stderr tree --osd-id=1 -- --key b";
    let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    assert_eq!(settings.parse_arguments(Source::Arguments, &words).unwrap(), [0, 3, 4, 9, 10, 11, 12, 13]);
    let values =
        ["mon_host", "err_to_stderr", "debug_ms", "log_to_stderr", "key"].map(|name| settings.get(name).unwrap());
    assert_eq!(values, ["a", "false", "1", "true", ""]);
    assert!(settings.parse_arguments(Source::Arguments, &[b"--keyring"]).is_err());
}

#[test]
fn any_list_of_monitor_forms_yields_its_endpoints() {
    const FORMS: &[(&str, monitors::Endpoint<'_>)] = &[
        ("127.0.0.1", ("127.0.0.1", 3300)),
        ("127.0.0.2:7/0", ("127.0.0.2", 7)),
        ("mon-a.example:7", ("mon-a.example", 7)),
        ("::1", ("::1", 3300)),
        ("[::1]", ("::1", 3300)),
        ("any:[::1]:7", ("::1", 7)),
        ("v1:127.0.0.1:6789", ("127.0.0.1", 6789)),
        ("[v1:127.0.0.1:6789/0]", ("127.0.0.1", 6789)),
        ("[v2:127.0.0.1:7/0,v1:127.0.0.1:6789/0]", ("127.0.0.1", 7)),
        ("[v1:[::1]:6789, v2:[::1]]", ("::1", 3300)),
    ];
    for_each_seed(0..count(300, 30_000), |seed| {
        let (mut random, mut list, mut expected) = (SeededRandom::new(seed), String::new(), Vec::new());
        for _ in 0..=random.below(5) {
            let (form, endpoint) = FORMS[usize::try_from(random.below(FORMS.len() as u64)).unwrap()];
            list += &[form, pick(&mut random, &[",", ", ", ";", " ", "\t"])].concat();
            expected.push(endpoint);
        }
        assert_eq!(monitors::parse(&list).unwrap(), expected, "{list}");
    });
    for wrong in ["", "[]", "a:b", "a:65536", "[::1", "[a]:1", "a/x", "http://a"] {
        assert!(monitors::parse(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn any_value_survives_any_way_of_writing_it() {
    for_each_seed(0..count(1000, 100_000), |seed| {
        let mut random = SeededRandom::new(seed);
        let alphabet = ["a", "é", " ", "#", ";", "=", "[", "]", "\\", "\"", "'", "\t"];
        let value: String = (0..random.below(8)).map(|_| pick(&mut random, &alphabet)).collect();
        let quote = pick(&mut random, &["", "\"", "'"]);
        let mut written = String::new();
        for letter in value.chars() {
            let is_special = if quote.is_empty() { " \t#;\"'".contains(letter) } else { quote.contains(letter) };
            written += pick(&mut random, &["", "", "\\\n"]);
            written.extend((is_special || letter == '\\').then_some('\\'));
            written.push(letter);
        }
        let name = pick(&mut random, &["mon_host=", "  mon host = ", "\tmon-host\t=\t", "mon   host ="]);
        let end = pick(&mut random, &["", "\n", "  # note\n", ";note"]);
        let text = format!("# top\n[ global ]\n{name}{quote}{written}{quote}{end}");
        let entry = file::Entry { line: 3, section: "global".into(), name: "mon_host".into(), value };
        assert_eq!(file::parse(&text).unwrap(), [entry], "{text:?}");
    });
}

#[test]
fn arbitrary_input_never_panics() {
    const PIECES: &[&str] = &[
        "[",
        "]",
        "\n",
        "=",
        " ",
        "\\",
        "\"",
        "'",
        "#",
        "$",
        "${",
        "}",
        "é",
        "\u{a0}",
        ":",
        "::1",
        ",",
        "/",
        "v1:",
        "--",
        "--no-",
        "-m",
        "key",
        "keyring",
        "fsid",
        "global",
        "1e999",
        "rados_osd_op_timeout",
        "objecter_inflight_ops",
        "9",
    ];
    for_each_seed(0..count(3000, 300_000), |seed| {
        let mut random = SeededRandom::new(seed);
        let text: String = (0..random.below(12)).map(|_| pick(&mut random, PIECES)).collect();
        let words: Vec<&[u8]> = text.split(' ').map(str::as_bytes).collect();
        let mut settings = settings();
        let outcomes = [
            settings.parse_file(&text),
            settings.parse_arguments(Source::Arguments, &words).map(drop),
            settings.set(Source::Program, pick(&mut random, &["fsid", "rados_osd_op_timeout"]), &text),
            settings.set(Source::Program, "keyring", &text).and_then(|()| settings.get("keyring")).map(drop),
            monitors::parse(&text).map(drop),
        ];
        assert!(
            outcomes.iter().all(|outcome| outcome.as_ref().err().is_none_or(|error| error.kind == ErrorKind::Invalid))
        );
    });
}

#[test]
fn an_image_option_is_applied_harmless_or_refused() {
    let mut settings = Settings::new(None, "client.admin".parse().unwrap());
    for (name, value) in [("rbd_cache_size", "1"), ("rbd_qos_bps_limit", "1M"), ("rbd_move_to_trash_on_remove", "no")] {
        settings.set(Source::Program, name, value).unwrap();
    }
    for (name, value) in [("rbd_qos_iops_limit", "5x"), ("rbd_move_to_trash_on_remove", "true")] {
        assert!(settings.set(Source::Program, name, value).is_err(), "{name}");
    }
    settings.parse_file("[client]\nrbd move to trash on remove = true\nrbd default features = layering").unwrap();
    assert!(settings.warnings()[0].contains("rbd_move_to_trash_on_remove"));
    assert_eq!(settings.get("rbd_default_features").unwrap(), "1");
}
