//! The top modules of some crates are layers: each imports only itself and the layers before it.

use super::{
    Findings,
    source_text::{paths, without_comments_and_strings},
    workspace::Member,
};

/// The layers of each package. The lowest layer is first.
const LAYERS: [(&str, &[&str]); 2] = [
    // `released` and `hosts` are parts of the public API.
    ("ika-local", &["system", "directory", "daemons", "cluster", "startup", "agent", "commands", "released", "hosts"]),
    ("ika-mon-state", &["model", "reports", "planning", "health", "commands", "leader", "tests"]),
];
const RULE: &str = "module order";

pub(super) fn check(member: &Member, findings: &mut Findings) {
    let Some((_, layers)) = LAYERS.iter().find(|(package, _)| *package == member.name()) else { return };
    let rank = |name: &str| layers.iter().position(|layer| *layer == name);
    for source in &member.sources {
        let module = source.path.split_once("/src/").and_then(|(_, file)| file.strip_suffix(".rs"));
        let Some(module) = module.filter(|module| *module != "lib") else { continue };
        let module: Vec<&str> = module.split('/').collect();
        let Some(own) = rank(module[0]) else {
            findings.refuse(&source.path, RULE, format!("move the module into one of {}", layers.join(", ")));
            continue;
        };
        let code = without_comments_and_strings(&source.text);
        // A test module is one level deeper than its file.
        let tests_line = code.lines().position(|line| line.starts_with("mod tests {")).unwrap_or(usize::MAX);
        for (line, path) in paths(&code) {
            let depth = module.len() + usize::from(line > tests_line);
            // The top layer may use what the crate exports, and unit tests may use the crate's test helpers.
            let is_test = line > tests_line || module.last() == Some(&"tests");
            let is_upward = |top| rank(top).unwrap_or(layers.len() - 1) > own && !(is_test && top == "tests");
            if top_module(&path, depth).is_some_and(is_upward) {
                let advice = format!("`{path}` is not in `{}` or a layer below it; move the item down", module[0]);
                findings.refuse_line(&source.path, line, RULE, advice);
            }
        }
    }
}

/// What a path names at the root of the crate, if it leads there from a module that is `depth` levels deep.
fn top_module(path: &str, depth: usize) -> Option<&str> {
    let from_root = path.strip_prefix("crate::").or_else(|| path.strip_prefix(&"super::".repeat(depth)))?;
    from_root.split("::").next()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::workspace::Source;

    fn violations(file: &str, text: &str) -> usize {
        violations_in("ika-local", file, text)
    }

    fn violations_in(package: &str, file: &str, text: &str) -> usize {
        let mut member = Member::planted("crate", &format!("package.name = \"{package}\""));
        member.sources = vec![Source { path: format!("crate/src/{file}"), text: text.to_owned() }];
        let mut findings = Findings::default();
        check(&member, &mut findings);
        findings.violations.len()
    }

    #[test]
    fn a_module_imports_only_its_own_and_lower_layers() {
        let allowed = "use crate::{daemons::stop::kill, system::port}; use super::keys; // crate::agent";
        assert_eq!(violations("daemons/launch.rs", allowed), 0);
        assert_eq!(violations("daemons.rs", "mod tests {\n    use super::*;\n}"), 0);
        for upward in ["use crate::{system::port, agent::duties};", "super::super::commands::up()", "crate::Folder"] {
            assert_eq!(violations("daemons/launch.rs", upward), 1, "{upward}");
        }
        assert_eq!(violations("stray.rs", ""), 1);
    }

    #[test]
    fn the_monitors_planning_does_not_import_health_or_commands() {
        let violations = |text| violations_in("ika-mon-state", "planning/out.rs", text);
        assert_eq!(
            violations("use crate::{model::draft, reports::lineage};\nmod tests {\nuse crate::tests::rig;\n}"),
            0
        );
        for upward in ["use crate::health::checks;", "crate::commands::all()", "crate::Leader", "crate::tests::used()"]
        {
            assert_eq!(violations(upward), 1, "{upward}");
        }
    }
}
