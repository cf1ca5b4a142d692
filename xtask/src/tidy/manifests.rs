//! Manifests: names, the one place of versions, lints, and which outside packages a crate may use.

use toml::{Table, Value};

use super::{
    Findings,
    workspace::{DependencyKind, Member, Workspace},
};

/// What crates of the layers foundation and pure may use. None of it does I/O, reads a clock or starts a thread.
const PURE_PACKAGES: &[&str] = &[
    "base64",
    "bytes",
    "chacha20poly1305",
    "crc-fast",
    "crc32fast",
    "hex",
    "hmac",
    "ipnet",
    "postcard",
    "prost",
    "quick-xml",
    "reed-solomon-erasure",
    "rustc-hash",
    "rusty_erasure",
    "serde",
    "serde_json",
    "sha2",
    "smallvec",
    "strsim",
    "thiserror",
    "time",
    "tracing",
    "twox-hash",
    "zeroize",
];

/// Packages that belong to some crates alone: (package, who may use it). A name ending in `*` is a prefix.
const BOUND_PACKAGES: &[(&str, &[&str])] = &[
    ("prost*", &["ika-map", "ika-csi"]),
    ("chacha20poly1305", &["ika-auth"]),
    ("tonic*", &["ika-net", "ika-csi"]),
    ("protox", &["ika-net"]),
    ("rocksdb", &["ika-store", "ika-mon"]),
    ("openraft", &["ika-mon"]),
    ("reed-solomon-erasure", &["ika-osd-erasure"]),
    ("rusty_erasure", &["ika-osd-erasure"]),
    ("pyo3", &["ika-python"]),
    ("s3s", &["ika-s3", "ika-s3-http"]),
    ("getrandom", &["ika-platform"]),
    ("io-uring", &["ika-store"]),
    ("clap*", &["ika", "ika-cli", "ika-cli-backup", "ika-xtask", "ika-bench", "ika-tests-machines"]),
    ("comfy-table", &["ika-cli-text"]),
    ("indicatif", &["ika-cli"]),
    ("prometheus-client", &["ika-telemetry"]),
    ("tracing-subscriber", &["ika-telemetry"]),
];

/// The package that depends on every third-party package, so that all builds use one set of features.
const FEATURES_PACKAGE: &str = "ika-features";

/// Fields that every member takes from the workspace.
const INHERITED_FIELDS: [&str; 5] = ["version", "edition", "rust-version", "license", "publish"];

/// The deepest crates are the parts of a service, such as `services/s3/store`.
const DEPTH_MAX: usize = 3;

/// Packages whose released name does not follow from their directory.
const RELEASED_NAMES: [(&str, &str); 3] =
    [("host", "ika-local"), ("tests/processes", "ika-tests-daemons"), ("tests/simulator", "ika-tests-machines")];

pub(super) fn check_root(workspace: &Workspace, findings: &mut Findings) {
    if workspace.manifest.contains_key("package") {
        findings.refuse("Cargo.toml", "virtual root", "the root manifest has no package of its own");
    }
    if workspace.root.join("src").exists() {
        findings.refuse("src", "virtual root", "sources lie in members, not at the root");
    }
    if let Some(features) = workspace.members.iter().find(|member| member.name() == FEATURES_PACKAGE) {
        let declared = workspace.manifest.get("workspace").and_then(|workspace| workspace.get("dependencies"));
        check_features_package(declared.and_then(Value::as_table).unwrap_or(&Table::new()), features, findings);
    }
}

/// Every third-party package of the root manifest is a dependency of [`FEATURES_PACKAGE`].
fn check_features_package(declared: &Table, features: &Member, findings: &mut Findings) {
    let listed = features.dependencies();
    for package in declared.keys().filter(|package| !package.starts_with("ika-")) {
        if !listed.iter().any(|dependency| dependency.package == package) {
            findings.refuse(&features.manifest_path(), "one feature set", format!("add `{package}.workspace = true`"));
        }
    }
}

pub(super) fn check(member: &Member, findings: &mut Findings) {
    let file = member.manifest_path();
    check_names(member, &file, findings);
    if member.manifest.get("lints").and_then(|lints| lints.get("workspace")) != Some(&Value::Boolean(true)) {
        findings.refuse(&file, "lints", "add `[lints] workspace = true`");
    }
    for field in INHERITED_FIELDS {
        let value = member.manifest.get("package").and_then(|package| package.get(field));
        // `cargo package` resolves the client's crates among themselves only if they may be published.
        let is_published = field == "publish" && value == Some(&Value::Boolean(true));
        if !is_published && value.and_then(|value| value.get("workspace")) != Some(&Value::Boolean(true)) {
            findings.refuse(&file, "inherited fields", format!("write `{field}.workspace = true`"));
        }
    }
    let is_pure = matches!(member.layer(), "foundation" | "pure");
    for dependency in member.dependencies() {
        let package = dependency.package;
        check_version(package, dependency.value, &file, findings);
        if member.name() == FEATURES_PACKAGE {
            continue;
        }
        let is_dev = dependency.kind == DependencyKind::Dev;
        let is_ours = package == "ika" || package.starts_with("ika-");
        if !is_ours && dependency.value.get("features").is_some() {
            findings.refuse(&file, "one feature set", format!("enable the features of {package} in the root manifest"));
        }
        if is_pure && !is_dev && !is_ours && !PURE_PACKAGES.contains(&package) {
            let advice =
                format!("a {} crate must not use {package}; it may use: {}", member.layer(), PURE_PACKAGES.join(", "));
            findings.refuse(&file, "purity", advice);
        }
        for (pattern, users) in BOUND_PACKAGES {
            let matches = pattern.strip_suffix('*').map_or(package == *pattern, |prefix| package.starts_with(prefix));
            if matches && !is_dev && !users.contains(&member.name()) {
                findings.refuse(&file, "bound packages", format!("{package} belongs to {} alone", users.join(", ")));
            }
        }
    }
}

fn check_names(member: &Member, file: &str, findings: &mut Findings) {
    let path = &member.path;
    if path.split('/').count() > DEPTH_MAX {
        findings.refuse(file, "depth", format!("crates lie at most {DEPTH_MAX} folders deep"));
    }
    // A directory that only groups crates, such as `foundation/`, is not part of their names.
    let stem = member.name().strip_prefix("ika-").unwrap_or(member.name());
    let long = path.strip_prefix("services/").unwrap_or(path).replace('/', "-");
    let short = path.rsplit('/').next().unwrap_or(path);
    let follows_path = member.name().starts_with("ika") && (stem == long || stem == short);
    if !follows_path && !RELEASED_NAMES.contains(&(path, member.name())) {
        let advice = format!("the package in {path} is `ika-{long}` or `ika-{short}`, not `{}`", member.name());
        findings.refuse(file, "package name", advice);
    }
    let has_library = member.sources.iter().any(|source| source.path == format!("{path}/src/lib.rs"));
    // The files of the bindings would otherwise be named `libc.a` and `libpython.so`, and `fs` would hide `std::fs`.
    let library = match stem {
        "fs" => "filesystem".to_owned(),
        _ if path.starts_with("bindings/") => member.name().replace('-', "_"),
        _ => stem.replace('-', "_"),
    };
    if has_library && member.text(&["lib", "name"]) != library {
        findings.refuse(file, "library name", format!("write `[lib] name = \"{library}\"`"));
    }
}

fn check_version(package: &str, value: &Value, file: &str, findings: &mut Findings) {
    let inherits = value.get("workspace") == Some(&Value::Boolean(true));
    let own = |table: &Table| ["version", "git", "path", "registry"].iter().any(|key| table.contains_key(*key));
    if !inherits || value.as_table().is_some_and(own) {
        let advice = format!("write `{package}.workspace = true`; versions stand in the root manifest alone");
        findings.refuse(file, "one version", advice);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::workspace::Source;

    const GOOD: &str = "
        [package]
        name = \"ika-osd-pg\"
        version.workspace = true
        edition.workspace = true
        rust-version.workspace = true
        license.workspace = true
        publish.workspace = true
        metadata.house.layer = \"pure\"
        [lib]
        name = \"osd_pg\"
        [lints]
        workspace = true
        [dependencies]
        tracing.workspace = true
    ";

    fn violations(path: &str, manifest: &str) -> Vec<String> {
        let mut member = Member::planted(path, manifest);
        member.sources.push(Source { path: format!("{path}/src/lib.rs"), text: String::new() });
        let mut findings = Findings::default();
        check(&member, &mut findings);
        findings.violations.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_good_manifest_passes() {
        assert_eq!(violations("osd/pg", GOOD), [""; 0]);
    }

    #[test]
    fn each_rule_refuses_its_violation() {
        let cases = [
            ("osd/pg", "name = \"ika-osd-pg\"", "name = \"pg\"", "[package name]"),
            ("osd/pg", "name = \"osd_pg\"", "name = \"pg\"", "[library name]"),
            ("osd/pg", "edition.workspace = true", "edition = \"2024\"", "[inherited fields]"),
            ("osd/pg", "[lints]\n        workspace = true", "", "[lints]"),
            ("osd/pg", "tracing.workspace = true", "tracing = \"0.1\"", "[one version]"),
            ("osd/pg", "tracing.workspace = true", "tracing = { workspace = true, path = \"x\" }", "[one version]"),
            ("osd/pg", "tracing.workspace = true", "tokio.workspace = true", "[purity]"),
            ("osd/pg", "tracing.workspace = true", "prost.workspace = true", "[bound packages]"),
            (
                "osd/pg",
                "tracing.workspace = true",
                "tracing = { workspace = true, features = [] }",
                "[one feature set]",
            ),
            ("osd/pg/log/keys", "ika-osd-pg", "ika-osd-pg-log-keys", "[depth]"),
        ];
        for (path, from, to, rule) in cases {
            assert!(GOOD.contains(from), "{from}");
            let found = violations(path, &GOOD.replace(from, to));
            assert!(found.iter().any(|violation| violation.contains(rule)), "{rule}: {found:?}");
        }
    }

    #[test]
    fn the_features_package_lists_every_third_party_package() {
        let declared: Table = "ika-types = {}\nhex = \"1\"\ntokio = \"1\"".parse().unwrap();
        let features = Member::planted("xtask/features", "[dependencies]\ntokio.workspace = true");
        let mut findings = Findings::default();
        check_features_package(&declared, &features, &mut findings);
        let advice: Vec<&str> = findings.violations.iter().map(|violation| violation.advice.as_str()).collect();
        assert_eq!(advice, ["add `hex.workspace = true`"]);
    }

    #[test]
    fn tests_of_pure_crates_may_use_more() {
        let manifest = format!("{GOOD}[dev-dependencies]\nproptest.workspace = true\nclap.workspace = true");
        assert_eq!(violations("osd/pg", &manifest), [""; 0]);
    }
}
