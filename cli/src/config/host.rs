//! The command-line options of this host's daemons as settings: `--tls-cert` of `ika s3 run` is `s3_tls_cert`.
//!
//! These settings are not stored by the monitors, so `config log` and `config reset` do not cover them.

use std::{collections::BTreeMap, path::Path};

use clap::{Arg, ArgAction};
use client::{Error, Result};
use replies::config::{OptionHelp, Setting};
use serde_json::json;
use types::ErrorKind;

use super::Description;
use crate::console::Console;

/// The options of the daemons that a host agent runs, as `ika host options` stores them.
pub trait HostSettings {
    /// The options that the operator may set, each with the role of its daemon.
    fn declarations(&self) -> Vec<(&'static str, Arg)>;

    /// The stored options by role or daemon name. `None` if the directory is not that of a managed host.
    ///
    /// # Errors
    /// A file that cannot be read.
    fn load(&self, directory: &Path) -> Result<Option<BTreeMap<String, Vec<String>>>>;

    /// The names of this host's daemons.
    ///
    /// # Errors
    /// A file that cannot be read.
    fn daemons(&self, directory: &Path) -> Result<Vec<String>>;

    /// Replaces the options of a role or a daemon. Returns the running daemons that the target covers.
    ///
    /// # Errors
    /// `Invalid` for options with which the daemon would not start.
    fn store(&self, directory: &Path, target: &str, options: &[String]) -> Result<Vec<String>>;

    /// Whether the directory is that of a server that starts a metadata server for its first file system.
    fn starts_mds(&self, _directory: &Path) -> bool {
        false
    }
}

/// One option of one role.
pub(super) struct HostOption {
    pub name: String,
    role: &'static str,
    /// With its dashes.
    flag: String,
    declaration: Arg,
}

impl HostOption {
    pub fn all(host: Option<&dyn HostSettings>) -> Vec<Self> {
        let option = |(role, declaration): (&'static str, Arg)| {
            let long = declaration.get_long()?.to_owned();
            Some(Self {
                name: format!("{role}_{}", long.replace('-', "_")),
                role,
                flag: format!("--{long}"),
                declaration,
            })
        };
        host.into_iter().flat_map(|host| host.declarations()).filter_map(option).collect()
    }

    pub fn find<'o>(options: &'o [Self], name: &str) -> Option<&'o Self> {
        let name = name.replace('-', "_");
        options.iter().find(|option| option.name == name)
    }

    fn is_switch(&self) -> bool {
        matches!(self.declaration.get_action(), ArgAction::SetTrue)
    }

    fn is_list(&self) -> bool {
        matches!(self.declaration.get_action(), ArgAction::Append)
    }

    pub fn describe(&self) -> Description {
        let help = self.declaration.get_help().map(ToString::to_string).unwrap_or_default();
        let (desc, described) = help.split_once(" [default: ").unwrap_or((help.as_str(), ""));
        let declared = self.declaration.get_default_values().first().map(|value| value.to_string_lossy().into_owned());
        let mut default = declared.unwrap_or_else(|| described.trim_end_matches(']').to_owned());
        let value_name = self.declaration.get_value_names().and_then(|names| names.first());
        let mut kind = value_name.map_or_else(|| "text".to_owned(), |name| name.as_str().to_lowercase());
        let choices: Vec<String> =
            self.declaration.get_possible_values().iter().map(|value| value.get_name().to_owned()).collect();
        let mut accepts = match kind.as_str() {
            _ if !choices.is_empty() => format!("one of {}", choices.join(", ")),
            "size" => "a size such as 4G".to_owned(),
            "duration" => "a duration such as 30s or 10min".to_owned(),
            "port" => "a port number up to 65535".to_owned(),
            "count" => "a positive integer".to_owned(),
            "file" | "dir" | "path" => "an absolute path".to_owned(),
            "ip" => "an IP address".to_owned(),
            "url" => "a URL".to_owned(),
            _ => "text".to_owned(),
        };
        if self.is_switch() {
            [kind, accepts, default] = ["bool", "true or false", "false"].map(str::to_owned);
        } else if self.is_list() {
            accepts += ", or a list separated by commas";
        }
        let help = OptionHelp {
            name: self.name.clone(),
            kind,
            accepts,
            default,
            desc: desc.trim_end_matches("; may be repeated").to_owned(),
            can_update_at_runtime: false,
            since: "0.1".to_owned(),
        };
        Description { help, readers: vec![self.role], scope: "host" }
    }

    /// The words that give the option this value.
    fn words_for(&self, value: &str) -> Result<Vec<String>> {
        let with_value = |value: &str| format!("{}={value}", self.flag);
        match value {
            "true" | "yes" | "on" | "1" if self.is_switch() => Ok(vec![self.flag.clone()]),
            "false" | "no" | "off" | "0" if self.is_switch() => Ok(Vec::new()),
            _ if self.is_switch() => {
                Err(Error::invalid(format!("invalid {} `{value}`: expected true or false", self.name)))
            }
            "" => Err(Error::invalid(format!("{} needs a value; `config rm` removes the option", self.name))),
            _ if self.is_list() => Ok(value.split(',').map(with_value).collect()),
            _ => Ok(vec![with_value(value)]),
        }
    }

    /// Whether `group` is one use of this option.
    fn matches(&self, group: &[String]) -> bool {
        group[0].split('=').next() == Some(self.flag.as_str())
    }

    /// `None` if `words` lack the option.
    fn value_in(&self, words: &[String]) -> Option<String> {
        let value = |group: &[String]| match group[0].split_once('=') {
            Some((_, value)) => value.to_owned(),
            None => group.get(1).cloned().unwrap_or_else(|| "true".to_owned()),
        };
        let values: Vec<String> = groups(words).filter(|group| self.matches(group)).map(value).collect();
        (!values.is_empty()).then(|| values.join(","))
    }

    /// `words` with the option replaced, or removed if there is no value.
    fn changed(&self, words: &[String], value: Option<&str>) -> Result<Vec<String>> {
        let others = groups(words).filter(|group| !self.matches(group)).flatten().cloned();
        Ok(others.chain(value.map_or(Ok(Vec::new()), |value| self.words_for(value))?).collect())
    }
}

/// Each option with the values that follow it.
fn groups(words: &[String]) -> impl Iterator<Item = &[String]> {
    words.chunk_by(|_, next| !next.starts_with('-'))
}

fn role_of(target: &str) -> &str {
    target.split_once('.').map_or(target, |(role, _)| role)
}

/// The error for a name that is not among `options`, if the monitors store no options for the target either.
pub(super) fn unknown_option(options: &[HostOption], target: &str, name: &str) -> Option<Error> {
    let role = role_of(target);
    let names: Vec<&str> =
        options.iter().filter(|option| option.role == role).map(|option| option.name.as_str()).collect();
    if names.is_empty() || ["mon", "osd", "mgr"].contains(&role) {
        return None;
    }
    Some(Error::invalid(format!(
        "invalid option `{name}` for {target}: expected one of {}; `ika config help` lists the options of the whole \
         cluster, whose target is `global`",
        names.join(", ")
    )))
}

/// The rows of `config dump`.
pub(super) fn settings(host: &dyn HostSettings, directory: &Path) -> Result<Vec<Setting>> {
    let options = HostOption::all(Some(host));
    let mut rows = Vec::new();
    for (target, words) in host.load(directory)?.unwrap_or_default() {
        for option in options.iter().filter(|option| option.role == role_of(&target)) {
            rows.extend(option.value_in(&words).map(|value| Setting {
                section: target.clone(),
                mask: "this host".to_owned(),
                name: option.name.clone(),
                value,
                can_update_at_runtime: false,
            }));
        }
    }
    Ok(rows)
}

/// `config get`, `set` or `rm`. The last two take several options, because some are valid only together.
pub(super) fn execute(
    host: &dyn HostSettings,
    options: &[HostOption],
    directory: &Path,
    [verb, target]: [&str; 2],
    arguments: &[&str],
    console: Console,
) -> Result<()> {
    let find = |name: &str| match HostOption::find(options, name) {
        Some(option) if option.role == role_of(target) => Ok(option),
        Some(HostOption { role, .. }) => Err(Error::invalid(format!(
            "invalid target `{target}` for {name}: expected {role}, or one such daemon of this host"
        ))),
        None => Err(Error::invalid(format!("invalid option `{name}`: expected another option of this host"))),
    };
    let stored = host.load(directory)?.ok_or_else(|| {
        Error::invalid(format!("{} belongs to no managed host; run this command on the host", directory.display()))
    })?;
    let is_daemon = role_of(target) != target;
    if is_daemon && !stored.contains_key(target) && !host.daemons(directory)?.iter().any(|name| name == target) {
        return Err(Error::not_found(format!("{target} is not a daemon of this host; run this command on its host")));
    }
    // A daemon's own options replace those of its role.
    let before = stored.get(target).or_else(|| stored.get(role_of(target))).cloned().unwrap_or_default();
    let mut words = before.clone();
    match (verb, arguments) {
        ("get", [name]) => {
            let option = find(name)?;
            let value = option.value_in(&words).unwrap_or_else(|| option.describe().help.default);
            return console.show(|| value.clone(), || json!(value));
        }
        ("set", pairs) if pairs.len().is_multiple_of(2) => {
            for pair in pairs.chunks(2) {
                words = find(pair[0])?.changed(&words, Some(pair[1]))?;
            }
        }
        ("rm", names) => {
            for name in names {
                words = find(name)?.changed(&words, None)?;
            }
        }
        _ => {
            return Err(Error::invalid(
                "expected `config get WHO NAME` or `config set WHO NAME VALUE [NAME VALUE]...`",
            ));
        }
    }
    if words.is_empty() && is_daemon && stored.contains_key(role_of(target)) {
        if verb == "set" || !stored.contains_key(target) {
            return Err(Error::invalid(format!(
                "without any option of its own, {target} uses those of its role; change the role's options instead"
            )));
        }
        console.remark(&format!("{target} has no options of its own, and uses those of its role"));
    }
    if words == before {
        console.remark(&format!("the options of {target} on this host are unchanged"));
        return Ok(());
    }
    let running = host.store(directory, target, &words).map_err(|error| {
        match command_with_tls_pair(options, [verb, target], arguments, &words) {
            Some(command) if error.kind == ErrorKind::Invalid => {
                Error::invalid(format!("{error}; to change the TLS options together, run `{command}`"))
            }
            _ => error,
        }
    })?;
    let note = if running.is_empty() {
        String::new()
    } else {
        format!("; they take effect at the next start of {}", running.join(", "))
    };
    console.remark(&format!("changed the options of {target} on this host{note}"));
    Ok(())
}

/// A refused `config set` or `config rm` with the TLS options that it lacks, if any. A certificate and its key are
/// valid only together. `words` are the refused options of the daemon.
fn command_with_tls_pair(
    options: &[HostOption],
    [verb, target]: [&str; 2],
    arguments: &[&str],
    words: &[String],
) -> Option<String> {
    let [certificate, key, authorities] =
        ["cert", "key", "client_ca"].map(|name| HostOption::find(options, &format!("{}_tls_{name}", role_of(target))));
    let (certificate, key) = (certificate?, key?);
    let is_given = |option: &HostOption| arguments.iter().any(|word| word.replace('-', "_") == option.name);
    let is_stored = |option: &HostOption| option.value_in(words).is_some();
    let is_pair_changed = is_given(certificate) || is_given(key);
    let missing: Vec<String> = if verb == "rm" && is_pair_changed {
        let remaining = [certificate, key].into_iter().chain(authorities).filter(|option| is_stored(option));
        remaining.map(|option| option.name.clone()).collect()
    } else if is_pair_changed || (authorities.is_some_and(is_stored) && !is_stored(certificate)) {
        let absent =
            [(certificate, "CERTIFICATE_FILE"), (key, "KEY_FILE")].into_iter().filter(|(option, _)| !is_given(option));
        absent.map(|(option, value)| format!("{} {value}", option.name)).collect()
    } else {
        return None;
    };
    (!missing.is_empty()).then(|| format!("ika config {verb} {target} {} {}", arguments.join(" "), missing.join(" ")))
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;
    use crate::Format;

    #[derive(Default)]
    struct Memory(RefCell<BTreeMap<String, Vec<String>>>);

    impl HostSettings for Memory {
        fn declarations(&self) -> Vec<(&'static str, Arg)> {
            vec![
                ("osd", Arg::new("memory").long("memory").value_name("SIZE").help("Budget [default: 1G]")),
                ("osd", Arg::new("discard").long("discard").action(ArgAction::SetTrue)),
                ("s3", Arg::new("domain").long("domain").action(ArgAction::Append)),
                ("nbd", Arg::new("tls_cert").long("tls-cert")),
                ("nbd", Arg::new("tls_key").long("tls-key")),
                ("nbd", Arg::new("tls_client_ca").long("tls-client-ca")),
            ]
        }

        fn load(&self, _: &Path) -> Result<Option<BTreeMap<String, Vec<String>>>> {
            Ok(Some(self.0.borrow().clone()))
        }

        fn daemons(&self, _: &Path) -> Result<Vec<String>> {
            Ok(vec!["osd.3".to_owned()])
        }

        fn store(&self, _: &Path, target: &str, options: &[String]) -> Result<Vec<String>> {
            if target == "nbd" && options.len() == 1 {
                return Err(Error::invalid("incomplete"));
            }
            self.0.borrow_mut().insert(target.to_owned(), options.to_vec());
            Ok(Vec::new())
        }
    }

    impl Memory {
        fn run(&self, line: &str) -> Result<Vec<String>> {
            let words: Vec<&str> = line.split(' ').collect();
            let console = Console { format: Format::Plain };
            execute(self, &HostOption::all(Some(self)), Path::new(""), [words[0], words[1]], &words[2..], console)?;
            let rows = settings(self, Path::new(""))?;
            Ok(rows.iter().map(|row| format!("{} {} {}", row.section, row.name, row.value)).collect())
        }
    }

    #[test]
    fn one_option_changes_and_the_others_stay() {
        let host = Memory::default();
        host.store(Path::new(""), "osd", &["--memory", "4G", "--discard"].map(str::to_owned)).unwrap();
        assert_eq!(host.run("set osd osd_memory 2G").unwrap(), ["osd osd_memory 2G", "osd osd_discard true"]);
        assert_eq!(host.run("set osd.3 osd-discard false").unwrap()[2..], ["osd.3 osd_memory 2G"]);
        assert_eq!(host.run("rm osd osd_memory osd_discard").unwrap(), ["osd.3 osd_memory 2G"]);
        assert_eq!(host.run("set s3 s3_domain a,b").unwrap()[1], "s3 s3_domain a,b");
        assert_eq!(host.0.borrow()["s3"], ["--domain=a", "--domain=b"]);
    }

    #[test]
    fn an_invalid_change_stores_nothing() {
        let host = Memory::default();
        for (line, cause) in [
            ("set global osd_memory 2G", "invalid target `global`"),
            ("set osd osd_memory 2G s3_domain a", "invalid target `osd`"),
            ("set osd osd_memory 2G log_level debug", "invalid option `log_level`"),
            ("set osd osd_discard perhaps", "expected true or false"),
            ("get osd.7 osd_memory", "not a daemon of this host"),
            ("set osd osd_memory", "expected `config get"),
        ] {
            assert!(host.run(line).unwrap_err().message.contains(cause), "{line}");
        }
        assert!(host.0.borrow().is_empty());
        host.run("set osd osd_discard true").unwrap();
        assert!(host.run("set osd.3 osd_discard false").unwrap_err().message.contains("uses those of its role"));
    }

    #[test]
    fn a_refused_tls_option_shows_the_complete_command() {
        let host = Memory::default();
        let assert_advice = |line: &str, rest: &str| {
            let error = host.run(line).unwrap_err().to_string();
            assert!(error.ends_with(&format!("run `ika config {line} {rest}`")), "{error}");
        };
        assert_advice("set nbd nbd_tls_cert /c", "nbd_tls_key KEY_FILE");
        assert_advice("set nbd nbd-tls-key /k", "nbd_tls_cert CERTIFICATE_FILE");
        assert_advice("set nbd nbd_tls_client_ca /a", "nbd_tls_cert CERTIFICATE_FILE nbd_tls_key KEY_FILE");
        host.run("set nbd nbd_tls_cert /c nbd_tls_key /k").unwrap();
        assert_advice("rm nbd nbd_tls_cert", "nbd_tls_key");
    }

    #[test]
    fn an_unknown_option_of_a_gateway_is_named_and_those_of_osds_go_to_the_monitors() {
        let options = HostOption::all(Some(&Memory::default()));
        let error = unknown_option(&options, "s3.a", "region").unwrap();
        assert!(error.message.starts_with("invalid option `region` for s3.a: expected one of s3_domain;"), "{error}");
        for target in ["osd.3", "global", "client"] {
            assert!(unknown_option(&options, target, "log_level").is_none(), "{target}");
        }
    }

    #[test]
    fn the_default_of_a_help_text_is_the_options_default() {
        let help = HostOption::all(Some(&Memory::default()))[0].describe().help;
        assert_eq!([help.kind, help.default, help.desc], ["size", "1G", "Budget"]);
    }
}
