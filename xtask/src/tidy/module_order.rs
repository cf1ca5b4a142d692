//! The top modules of the host crate are layers: each imports only itself and the layers before it.

use super::{
    Findings,
    source_text::{paths, without_comments_and_strings},
    workspace::Member,
};

const PACKAGE: &str = "ika-local";
/// The lowest layer is first. `released` and `hosts` are parts of the public API.
const LAYERS: [&str; 9] =
    ["system", "directory", "daemons", "cluster", "startup", "agent", "commands", "released", "hosts"];
const RULE: &str = "module order";

pub(super) fn check(member: &Member, findings: &mut Findings) {
    if member.name() != PACKAGE {
        return;
    }
    let rank = |name: &str| LAYERS.iter().position(|layer| *layer == name);
    for source in &member.sources {
        let module = source.path.split_once("/src/").and_then(|(_, file)| file.strip_suffix(".rs"));
        let Some(module) = module.filter(|module| *module != "lib") else { continue };
        let module: Vec<&str> = module.split('/').collect();
        let Some(own) = rank(module[0]) else {
            findings.refuse(&source.path, RULE, format!("move the module into one of {}", LAYERS.join(", ")));
            continue;
        };
        let code = without_comments_and_strings(&source.text);
        // A test module is one level deeper than its file.
        let tests_line = code.lines().position(|line| line.starts_with("mod tests {")).unwrap_or(usize::MAX);
        for (line, path) in paths(&code) {
            let depth = module.len() + usize::from(line > tests_line);
            if top_module(&path, depth).is_some_and(|top| rank(top).is_none_or(|rank| rank > own)) {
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
        let mut member = Member::planted("host", "package.name = \"ika-local\"");
        member.sources = vec![Source { path: format!("host/src/{file}"), text: text.to_owned() }];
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
}
