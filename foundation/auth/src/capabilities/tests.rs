//! The grammar read back, and decisions by it.

use types::SeededRandom;

use super::*;

fn osd(text: &str) -> OsdCapabilities {
    text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn applications() -> BTreeMap<String, BTreeMap<String, String>> {
    let pair = |key: &str, value: &str| BTreeMap::from([(key.to_owned(), value.to_owned())]);
    BTreeMap::from([("rbd".to_owned(), pair("kind", "images")), ("rgw".to_owned(), BTreeMap::new())])
}

#[test]
fn everything_may_be_read_only_by_a_grant_without_a_place() {
    for text in ["allow *", "allow r", "allow w pool=a, allow rwx"] {
        assert!(osd(text).may_read_everything(), "{text}");
    }
    let places =
        ["pool=a", "namespace=a", "object_prefix a", "tag rbd kind=images"].map(|place| format!("allow * {place}"));
    for text in places.iter().map(String::as_str).chain(["", "allow wx", "allow class lock", "allow r pool=a, allow w"])
    {
        assert!(!osd(text).may_read_everything(), "{text}");
    }
}

#[test]
fn grants_mean_what_ceph_says() {
    const READ: Permissions = Permissions::READ;
    const WRITE: Permissions = Permissions::WRITE;
    // Capabilities, namespace, object, what is wanted, whether it may.
    let cases: &[(&str, &str, &str, Permissions, bool)] = &[
        ("", "", "o", READ, false),
        ("allow *", "n", "o", Permissions::ALL, true),
        ("allow rwx", "n", "o", Permissions::ALL, false),
        ("allow rwx", "n", "o", READ | WRITE | Permissions::EXECUTE, true),
        ("allow r", "", "o", WRITE, false),
        ("allow r, allow w", "", "o", READ | WRITE, true),
        ("allow rw pool=data", "", "o", READ | WRITE, true),
        ("allow rw pool data", "", "o", READ | WRITE, true),
        ("allow pool data rw", "", "o", READ | WRITE, true),
        ("allow rw pool=other", "", "o", READ, false),
        ("allow rw pool=dat", "", "o", READ, false),
        ("allow r namespace=a", "a", "o", READ, true),
        ("allow r namespace=a", "ab", "o", READ, false),
        ("allow r namespace=a", "", "o", READ, false),
        ("allow r namespace=a*", "ab", "o", READ, true),
        ("allow r namespace=\"\"", "", "o", READ, true),
        ("allow r namespace=\"\"", "a", "o", READ, false),
        ("allow r object_prefix img.", "", "img.7", READ, true),
        ("allow r object_prefix img.", "", "img", READ, false),
        ("allow r object_prefix img.", "", "", READ, false),
        ("allow w object_prefix img., allow r", "", "img.7", READ | WRITE, true),
        ("allow r tag rbd kind=images", "", "o", READ, true),
        ("allow r tag rbd kind=*", "", "o", READ, true),
        ("allow r tag rbd *=*", "", "o", READ, true),
        ("allow r tag rbd kind=files", "", "o", READ, false),
        ("allow r tag rgw *=*", "", "o", READ, false),
        ("allow r tag cephfs data=*", "", "o", READ, false),
        ("profile rbd", "", "o", READ | WRITE | Permissions::EXECUTE, true),
        ("profile rbd pool=other", "", "o", READ, false),
        ("allow profile rbd-read-only pool=data", "", "o", WRITE, false),
        ("allow profile rbd-read-only pool=data", "", "o", READ | Permissions::CLASS_READ, true),
        ("allow class-read", "", "o", Permissions::CLASS_READ, true),
        ("allow class-read", "", "o", Permissions::CLASS_WRITE, false),
        ("allow class lock", "", "o", READ, false),
    ];
    for (text, namespace, object, needs, expected) in cases {
        let rights = osd(text).in_pool("data", &applications());
        let outcome = rights.may(namespace.as_bytes(), object.as_bytes(), *needs);
        assert_eq!(outcome.is_ok(), *expected, "{text}: {needs} on {namespace}/{object}");
    }
}

#[test]
fn a_method_may_be_allowed_by_itself() {
    let may = |text: &str, call, needs| {
        osd(text).in_pool("data", &applications()).may_call(b"n", b"rbd_header.1", call, needs).is_ok()
    };
    let write = Permissions::CLASS_WRITE;
    assert!(may("allow class lock", ("lock", "lock"), write));
    assert!(may("allow class lock info", ("lock", "info"), write));
    assert!(!may("allow class lock info", ("lock", "lock"), write));
    assert!(!may("allow class lock info pool=other", ("lock", "info"), write));
    assert!(!may("allow class lock object_prefix a", ("lock", "info"), write));
    assert!(may("allow x", ("lock", "lock"), write));
    assert!(!may("allow rw", ("lock", "info"), Permissions::CLASS_READ));
    assert!(may("profile rbd-read-only", ("rbd", "child_attach"), write));
    assert!(!may("profile rbd-read-only", ("rbd", "remove"), write));
}

#[test]
fn a_refusal_names_what_would_allow_it() {
    let rights = osd("allow r pool=data").in_pool("my data", &BTreeMap::new());
    let refusal = rights.may(b"a b", b"o", Permissions::WRITE).expect_err("another pool");
    assert_eq!(refusal.missing, "allow w pool=\"my data\" namespace=\"a b\"");
    assert!(osd(&refusal.missing).in_pool("my data", &BTreeMap::new()).may(b"a b", b"o", Permissions::WRITE).is_ok());
    let error = refusal.of(&"client.a".parse().expect("a name"));
    assert_eq!(error.message, "client.a lacks the capability osd 'allow w pool=\"my data\" namespace=\"a b\"'");
    let refusal = rights.may_call(b"", b"o", ("lock", "info"), Permissions::CLASS_READ).expect_err("no call");
    assert_eq!(refusal.missing, "allow class lock info pool=\"my data\"");
    let refusal = rights.may_everywhere(Permissions::ALL).expect_err("no administrator");
    assert_eq!(refusal.missing, "allow * pool=\"my data\"");
}

#[test]
fn commands_are_allowed_by_service_name_and_arguments() {
    let may = |text: &str, prefix: &str, needs| {
        let capabilities: CommandCapabilities = text.parse().unwrap_or_else(|error| panic!("{text}: {error}"));
        let argument = |name: &str| (name == "client").then(|| "client.7".to_owned());
        let family = prefix.split(' ').next().unwrap();
        capabilities.may(&CommandAccess { service: Service::Mon, family, prefix, argument: &argument, needs })
    };
    let (read, write) = (Permissions::READ, Permissions::READ | Permissions::WRITE);
    assert!(may("allow r", "osd tree", read).is_ok());
    assert!(may("allow r", "osd out", write).is_err());
    assert!(may("allow *", "auth get", Permissions::ALL).is_ok());
    assert!(may("allow rw", "auth get", read | Permissions::EXECUTE).is_err());
    assert!(may("allow service osd rw", "osd out", write).is_ok());
    assert!(may("allow service osd rw", "pg scrub", write).is_err());
    assert!(may("allow command \"osd out\"", "osd out", write).is_ok());
    assert!(may("allow command \"osd out\"", "osd in", write).is_err());
    let fence = "osd blocklist add";
    assert!(may("allow command \"osd blocklist add\" with client=client.7", fence, write).is_ok());
    assert!(may("allow command \"osd blocklist add\" with client=client.8", fence, write).is_err());
    assert!(may("allow command \"osd blocklist add\" with client prefix client.", fence, write).is_ok());
    assert!(may("allow command \"osd blocklist add\" with other=1", fence, write).is_err());
    assert!(may("profile rbd", fence, write).is_ok());
    assert!(may("profile rbd", "osd dump", read).is_ok());
    assert!(may("profile rbd", "osd out", write).is_err());
    assert!(may("profile rbd", "config dump", read).is_err());
    assert_eq!(may("", "osd out", write).expect_err("nothing").missing, "allow service osd rw");
}

#[test]
fn what_is_not_understood_is_refused_with_what_would_be_right() {
    let cases = [
        ("r", "a grant must begin with `allow` or `profile`"),
        ("allow", "needs permissions"),
        ("allow q", "unexpected `q`"),
        ("allow r pool", "the value after `pool` is missing"),
        ("allow r pool=a pool=b", "`pool` appears twice"),
        ("allow r class lock", "cannot be combined"),
        ("allow r tag rbd", "the key after the tag's application"),
        ("allow r pool=\"a", "an unterminated quote"),
        ("profile cephfs", "expected one of rbd"),
        ("allow r network 10.0.0.0/8", "unexpected `network`"),
    ];
    for (text, expected) in cases {
        let message = text.parse::<OsdCapabilities>().expect_err(text).message;
        assert!(message.contains(expected), "{text}: {message}");
    }
    let cases = [
        ("r", "unexpected `r`"),
        ("allow r pool=x", "unexpected `pool`"),
        ("allow service osd", "must be followed by permissions"),
        ("allow command \"x\" with", "`with` must be followed by an argument"),
    ];
    for (text, expected) in cases {
        let message = text.parse::<CommandCapabilities>().expect_err(text).message;
        assert!(message.contains(expected), "{text}: {message}");
    }
    let long = |bytes: usize| format!("allow r pool={}", "a".repeat(bytes - 13));
    assert!(long(CAPABILITY_BYTES_MAX).parse::<OsdCapabilities>().is_ok(), "just inside");
    assert!(long(CAPABILITY_BYTES_MAX + 1).parse::<OsdCapabilities>().is_err(), "just outside");
}

/// Words that a text is made of: all keywords, and values that must be quoted.
const VOCABULARY: [&str; 40] = [
    "allow",
    "profile",
    "rbd",
    "rbd-read-only",
    "r",
    "rw",
    "rwx",
    "x",
    "*",
    "all",
    "class-read",
    "class-write",
    "class",
    "lock",
    "info",
    "pool",
    "pool=a",
    "namespace=\"\"",
    "namespace='a \"b\"'",
    "object_prefix",
    "tag",
    "rbd kind=images",
    "=",
    ",",
    ";",
    "\"allow\"",
    "\"pool\"",
    "'r'",
    "\"ä ö\"",
    "service",
    "osd",
    "command",
    "\"osd out\"",
    "with",
    "prefix",
    "client=client.7",
    "mgr",
    "read-only",
    "a*",
    "\"*\"",
];

#[test]
fn a_text_written_out_again_means_the_same() {
    tests_kit::for_each_seed(11..12, |seed| {
        let mut random = SeededRandom::new(seed);
        let mut pick = |below: usize| usize::try_from(random.below(below as u64)).expect("small");
        let (mut of_osds, mut of_commands) = (0, 0);
        for _ in 0..400_000 {
            let mut words = vec!["allow"];
            words.extend((0..pick(7)).map(|_| VOCABULARY[pick(VOCABULARY.len())]));
            let text = words.join(" ");
            if let Ok(capabilities) = text.parse::<OsdCapabilities>() {
                of_osds += 1;
                assert_eq!(osd(&capabilities.to_string()), capabilities, "{text}");
            }
            if let Ok(capabilities) = text.parse::<CommandCapabilities>() {
                of_commands += 1;
                assert_eq!(capabilities.to_string().parse(), Ok(capabilities), "{text}");
            }
        }
        assert!(of_osds > 1000 && of_commands > 1000, "too few texts are right: {of_osds} and {of_commands}");
    });
}
