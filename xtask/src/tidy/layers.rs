//! Who may import whom: the one table of allowed imports.
//!
//! Arrows only go down: face → shell → engine and machine → foundation. Two daemons never import each other; they
//! meet in `wire`. The table binds normal and build dependencies. Development dependencies may reach across it, up to
//! the parts of the rig that tests inside crates use.

use super::{
    Findings,
    workspace::{DependencyKind, Member},
};

/// A crate's layer and the crates of ours that it may import directly.
struct Row {
    package: &'static str,
    layer: &'static str,
    may_import: &'static [&'static str],
}

const fn row(package: &'static str, layer: &'static str, may_import: &'static [&'static str]) -> Row {
    Row { package, layer, may_import }
}

const TABLE: &[Row] = &[
    row("ika-types", "foundation", &[]),
    row("ika-auth", "foundation", &["ika-types"]),
    row("ika-crush", "foundation", &[]),
    row("ika-map", "foundation", &["ika-types", "ika-crush"]),
    row("ika-wire", "foundation", &["ika-types", "ika-map"]),
    row("ika-replies", "foundation", &[]),
    row("ika-records", "foundation", &["ika-types"]),
    row("ika-protection", "pure", &["ika-types", "ika-map", "ika-records", "ika-wire"]),
    row(
        "ika-mon-state",
        "pure",
        &["ika-types", "ika-auth", "ika-crush", "ika-map", "ika-protection", "ika-records", "ika-replies", "ika-wire"],
    ),
    row("ika-osd-classes", "pure", &["ika-types"]),
    row("ika-osd-erasure", "pure", &["ika-types"]),
    row("ika-osd-pg", "pure", &["ika-types", "ika-crush", "ika-map", "ika-wire", "ika-osd-classes", "ika-osd-erasure"]),
    row("ika-osd-state", "pure", &["ika-types", "ika-auth", "ika-map", "ika-wire", "ika-osd-classes", "ika-osd-pg"]),
    row("ika-client-ops", "pure", &["ika-types", "ika-map", "ika-wire"]),
    row("ika-mds-state", "pure", &["ika-types"]),
    row("ika-mgr-planning", "pure", &["ika-types", "ika-map", "ika-protection"]),
    row("ika-s3-policy", "pure", &[]),
    row("ika-lifecycle", "pure", &[]),
    row("ika-mirror-state", "pure", &["ika-types"]),
    row("ika-allocator", "engine", &[]),
    row("ika-buffers", "engine", &[]),
    row(PLATFORM, "engine", &["ika-types"]),
    row("ika-store", "engine", &["ika-types", "ika-buffers"]),
    row("ika-net", "engine", &["ika-types", "ika-auth", "ika-wire", "ika-buffers"]),
    row("ika-telemetry", "engine", &["ika-types"]),
    row(
        "ika-mon",
        "shell",
        &["ika-types", "ika-auth", "ika-map", "ika-wire", "ika-mon-state", "ika-replies", "ika-net", "ika-telemetry"],
    ),
    row(
        "ika-osd",
        "shell",
        &[
            "ika-types",
            "ika-auth",
            "ika-map",
            "ika-wire",
            "ika-osd-pg",
            "ika-osd-state",
            "ika-store",
            "ika-net",
            "ika-telemetry",
        ],
    ),
    row(
        "ika-client",
        "shell",
        &[
            "ika-types",
            "ika-auth",
            "ika-map",
            "ika-wire",
            "ika-records",
            "ika-replies",
            "ika-osd-classes",
            "ika-client-ops",
            "ika-net",
            "ika-telemetry",
        ],
    ),
    row(
        "ika-mds",
        "shell",
        &[
            "ika-types",
            "ika-auth",
            "ika-map",
            "ika-wire",
            "ika-mds-state",
            "ika-net",
            "ika-client",
            "ika-index",
            "ika-telemetry",
        ],
    ),
    row("ika-fs", "face", &["ika-types", "ika-replies", "ika-mds-state", "ika-client", "ika-telemetry"]),
    row(
        "ika-mgr",
        "shell",
        &[
            "ika-types",
            "ika-map",
            "ika-wire",
            "ika-mgr-planning",
            "ika-protection",
            "ika-replies",
            "ika-net",
            "ika-client",
            "ika-tls",
            "ika-telemetry",
        ],
    ),
    row(
        "ika-mgr-services",
        "face",
        &[
            "ika-types",
            "ika-client",
            "ika-mgr",
            "ika-mgr-alerts",
            "ika-s3",
            "ika-s3-http",
            "ika-block",
            "ika-backup",
            "ika-jobs",
            "ika-local",
        ],
    ),
    row(
        "ika-mgr-alerts",
        "face",
        &["ika-types", "ika-client", "ika-jobs", "ika-protection", "ika-replies", "ika-s3-http", "ika-telemetry"],
    ),
    row("ika-tls", "shell", &["ika-types", "ika-client"]),
    row(
        "ika-c",
        "face",
        &[
            "ika-types",
            "ika-client",
            "ika-telemetry",
            "ika-block",
            "ika-block-transfer",
            "ika-fs",
            "ika-cli-text",
            "ika-replies",
        ],
    ),
    row("ika-fuse", "face", &["ika-fs"]),
    row("ika-nfs", "face", &["ika-types", "ika-replies", "ika-client", "ika-telemetry"]),
    row("ika-csi", "face", &["ika-types", "ika-client", "ika-telemetry", "ika-block", "ika-nbd", "ika-fs", "ika-fuse"]),
    row("ika-python", "face", &["ika-client", "ika-block", "ika-fs", "ika-features"]),
    row(
        "ika-local",
        "face",
        &["ika-types", "ika-lifecycle", "ika-protection", "ika-replies", "ika-client", "ika-telemetry"],
    ),
    row("ika-index", "face", &["ika-types", "ika-client"]),
    row(
        "ika-s3-store",
        "face",
        &["ika-s3-policy", "ika-types", "ika-buffers", "ika-replies", "ika-client", "ika-index", "ika-telemetry"],
    ),
    row("ika-s3-http", "face", &["ika-types", "ika-telemetry"]),
    row(
        "ika-s3-workers",
        "face",
        &[
            "ika-s3-http",
            "ika-s3-store",
            "ika-s3-policy",
            "ika-types",
            "ika-replies",
            "ika-protection",
            "ika-client",
            "ika-index",
            "ika-telemetry",
        ],
    ),
    row(
        "ika-s3",
        "face",
        &[
            "ika-s3-workers",
            "ika-s3-http",
            "ika-s3-store",
            "ika-s3-policy",
            "ika-types",
            "ika-client",
            "ika-index",
            "ika-tls",
            "ika-telemetry",
        ],
    ),
    row("ika-block", "face", &["ika-types", "ika-client", "ika-replies", "ika-telemetry"]),
    row("ika-block-transfer", "face", &["ika-types", "ika-client", "ika-block", "ika-mirror-state"]),
    row("ika-jobs", "face", &["ika-types", "ika-client", "ika-protection", "ika-telemetry"]),
    row(
        "ika-mirror",
        "face",
        &["ika-types", "ika-client", "ika-jobs", "ika-mirror-state", "ika-block", "ika-block-transfer", "ika-fs"],
    ),
    row("ika-backup-cipher", "engine", &["ika-types"]),
    row("ika-backup-repository", "face", &["ika-types", "ika-backup-cipher", "ika-s3-http", "ika-telemetry"]),
    row(
        "ika-backup",
        "face",
        &[
            "ika-types",
            "ika-map",
            "ika-replies",
            "ika-protection",
            "ika-client",
            "ika-backup-repository",
            "ika-jobs",
            "ika-block",
            "ika-block-transfer",
            "ika-fs",
            "ika-s3",
            "ika-s3-http",
        ],
    ),
    row(
        "ika-cli-backup",
        "face",
        &[
            "ika-types",
            "ika-client",
            "ika-telemetry",
            "ika-cli",
            "ika-cli-text",
            "ika-backup",
            "ika-backup-repository",
            "ika-jobs",
            "ika-mgr-alerts",
            "ika-mirror",
            "ika-s3",
        ],
    ),
    row("ika-nbd", "face", &["ika-client", "ika-tls", "ika-telemetry", "ika-block"]),
    row("ika-cli-text", "face", &["ika-types", "ika-map", "ika-mgr-planning", "ika-protection", "ika-replies"]),
    row(
        "ika-cli",
        "face",
        &[
            "ika-cli-text",
            "ika-types",
            "ika-crush",
            "ika-map",
            "ika-mgr-planning",
            "ika-protection",
            "ika-replies",
            "ika-client",
            "ika-telemetry",
            "ika-local",
            "ika-fs",
            "ika-s3",
            "ika-block",
            "ika-block-transfer",
            "ika-nbd",
            "ika-backup",
            "ika-jobs",
        ],
    ),
];

/// Layers whose crates may import everything below them: the binary, and the rig that nobody imports.
const OPEN_LAYERS: [&str; 2] = ["binary", "rig"];

/// Every crate that does I/O may import this one.
const PLATFORM: &str = "ika-platform";

/// The parts of the rig that tests inside crates may use.
const KITS: [&str; 3] = ["ika-tests-kit", "ika-tests-maps", "ika-testing"];

pub(super) fn check(member: &Member, findings: &mut Findings) {
    let file = member.manifest_path();
    let (name, layer) = (member.name(), member.layer());
    let expected = match TABLE.iter().find(|row| row.package == name) {
        Some(row) => row.layer,
        None if name == "ika" => "binary",
        None if name == "ika-xtask" || member.path.starts_with("tests/") || OPEN_LAYERS.contains(&layer) => "rig",
        None => {
            return findings.refuse(&file, "layers", format!("{name} has no row in xtask/src/tidy/layers.rs; add it"));
        }
    };
    if layer != expected {
        let advice = format!("{name} is `{layer}`; [package.metadata.house] must say layer = \"{expected}\"");
        findings.refuse(&file, "layers", advice);
    }
    for dependency in member.dependencies() {
        let imported = dependency.package;
        if !is_ours(imported) {
            continue;
        }
        let row = TABLE.iter().find(|row| row.package == name);
        let has_row = |package| TABLE.iter().any(|row| row.package == package);
        let allowed = match row {
            _ if dependency.kind == DependencyKind::Dev && expected != "rig" => {
                KITS.contains(&imported) || has_row(imported)
            }
            Some(row) if imported == PLATFORM => !matches!(row.layer, "foundation" | "pure"),
            Some(row) => row.may_import.contains(&imported),
            None if expected == "binary" => has_row(imported),
            None => true,
        };
        if !allowed {
            let may = row.map_or("everything but the rig".to_owned(), |row| row.may_import.join(", "));
            let advice = format!("{name} must not import {imported}; it may import: {may}");
            findings.refuse(&file, "layers", advice);
        }
    }
}

fn is_ours(package: &str) -> bool {
    package == "ika" || package.starts_with("ika-")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violations(path: &str, name: &str, layer: &str, dependencies: &str) -> Vec<String> {
        let manifest = format!("package.name = \"{name}\"\npackage.metadata.house.layer = \"{layer}\"\n{dependencies}");
        let mut findings = Findings::default();
        check(&Member::planted(path, &manifest), &mut findings);
        findings.violations.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn an_arrow_upwards_is_refused() {
        let clean =
            violations("store", "ika-store", "engine", "[dependencies]\nika-types.workspace = true\ntokio = \"1\"");
        assert_eq!(clean, [""; 0]);
        let found = violations("store", "ika-store", "engine", "[dependencies]\nika-map.workspace = true");
        assert_eq!(
            found,
            ["store/Cargo.toml: [layers] ika-store must not import ika-map; it may import: ika-types, ika-buffers"]
        );
    }

    #[test]
    fn pure_crates_must_not_import_the_platform() {
        let platform = "[dependencies]\nika-platform.workspace = true";
        assert_eq!(violations("net", "ika-net", "engine", platform), [""; 0]);
        assert_eq!(violations("osd/pg", "ika-osd-pg", "pure", platform).len(), 1);
    }

    #[test]
    fn build_target_and_renamed_dependencies_are_seen() {
        for table in ["[build-dependencies]", "[target.'cfg(unix)'.dependencies]"] {
            let found = violations("net", "ika-net", "engine", &format!("{table}\nx = {{ package = \"ika-osd\" }}"));
            assert_eq!(found.len(), 1, "{table} {found:?}");
        }
    }

    #[test]
    fn tests_may_reach_across_the_table_up_to_the_kits() {
        let store = "[dev-dependencies]\nika-store.workspace = true";
        assert_eq!(violations("osd/pg", "ika-osd-pg", "pure", store), [""; 0]);
        let daemons = "[dev-dependencies]\nika-tests-daemons.workspace = true";
        assert_eq!(violations("osd/pg", "ika-osd-pg", "pure", daemons).len(), 1);
        let dev = "[dev-dependencies]\nika-tests-kit.workspace = true";
        assert_eq!(violations("crush", "ika-crush", "foundation", dev), [""; 0]);
        let cluster = "[dev-dependencies]\nika-testing.workspace = true";
        assert_eq!(violations("client", "ika-client", "shell", cluster), [""; 0]);
        let normal = "[dependencies]\nika-tests-kit.workspace = true";
        assert_eq!(violations("crush", "ika-crush", "foundation", normal).len(), 1);
        assert_eq!(violations("ika", "ika", "binary", normal).len(), 1);
        assert_eq!(violations("tests/simulator", "ika-tests-machines", "rig", normal), [""; 0]);
    }

    #[test]
    fn a_wrong_layer_and_an_unknown_crate_are_refused() {
        assert!(violations("store", "ika-store", "pure", "")[0].contains("must say layer = \"engine\""));
        assert!(violations("unknown", "ika-unknown", "face", "")[0].contains("has no row"));
    }
}
