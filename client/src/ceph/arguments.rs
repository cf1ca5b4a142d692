//! Options on a command line or in `CEPH_ARGS`.

use std::env;

use types::{EntityKind, EntityName};

use crate::{Error, Result};

use super::{
    Settings, Source,
    options::{self, Kind},
};

/// The options in `CEPH_ARGS` that select the user and the file, and so apply before [`Settings`] exist.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
#[doc(hidden)]
pub struct EarlyArguments {
    pub name: Option<EntityName>,
    pub conf: Option<String>,
    pub cluster: Option<String>,
}

impl EarlyArguments {
    pub fn from_environment() -> Result<Self> {
        let text = env::var_os("CEPH_ARGS").unwrap_or_default();
        Self::parse(&text.to_string_lossy()).map_err(|error| error.context("CEPH_ARGS"))
    }

    fn parse(text: &str) -> Result<Self> {
        let (mut early, mut words) = (Self::default(), text.split_ascii_whitespace().take_while(|word| *word != "--"));
        while let Some(word) = words.next() {
            let (flag, attached) = word.split_once('=').map_or((word, None), |(flag, value)| (flag, Some(value)));
            let missing = || Error::invalid(format!("option {flag} requires a value"));
            let mut value = || attached.or_else(|| words.next()).ok_or_else(missing);
            match flag {
                "--id" | "--user" => early.name = Some(EntityName::new(EntityKind::Client, value()?)),
                "--name" | "-n" => early.name = Some(value()?.parse()?),
                "--conf" | "-c" => early.conf = Some(value()?.to_owned()),
                "--cluster" => early.cluster = Some(value()?.to_owned()),
                _ => {}
            }
        }
        Ok(early)
    }
}

impl Settings {
    /// Applies the arguments that are options of the library, and returns the indexes of the other arguments.
    pub fn parse_arguments(&mut self, source: Source, arguments: &[&[u8]]) -> Result<Vec<usize>> {
        let mut remainder = Vec::new();
        let mut arguments = arguments.iter().map(|argument| str::from_utf8(argument).ok()).enumerate().peekable();
        while let Some((index, argument)) = arguments.next() {
            if argument == Some("--") {
                remainder.push(index);
                remainder.extend(arguments.map(|(index, _)| index));
                break;
            }
            let Some((name, kind, attached)) = argument.and_then(option) else {
                remainder.push(index);
                continue;
            };
            let value = match attached {
                Some(value) => Some(value),
                None if kind == Kind::Switch => {
                    let explicit = arguments.next_if(|(_, next)| matches!(next, Some("true" | "false")));
                    explicit.map_or(Some("true"), |(_, value)| value)
                }
                None => arguments.next().and_then(|(_, value)| value),
            };
            let missing = || Error::invalid(format!("option --{name} requires a value in UTF-8"));
            self.set(source, &name, value.ok_or_else(missing)?)?;
        }
        Ok(remainder)
    }
}

/// The name and type of the option that an argument sets, and its value if the argument includes it.
fn option(argument: &str) -> Option<(String, Kind, Option<&str>)> {
    let (flag, value) = argument.split_once('=').map_or((argument, None), |(flag, value)| (flag, Some(value)));
    let name = match flag {
        "-m" => "mon_host".to_owned(),
        "-k" => "keyring".to_owned(),
        "-K" => "keyfile".to_owned(),
        _ => options::normalize(flag.strip_prefix("--")?),
    };
    if let Some(negated) = name.strip_prefix("no_").filter(|_| value.is_none()) {
        let is_switch = options::find_for_client(negated)?.kind == Kind::Switch;
        return is_switch.then(|| (negated.to_owned(), Kind::Switch, Some("false")));
    }
    let kind = options::find_for_client(&name)?.kind;
    Some((name, kind, value))
}

#[cfg(test)]
#[test]
fn early_arguments_name_the_user_and_the_file() {
    let early = EarlyArguments::parse("--rbd_cache true --id=a -n client.b -c /x.conf --cluster=y -- --id c").unwrap();
    let (conf, cluster) = (Some("/x.conf".to_owned()), Some("y".to_owned()));
    assert_eq!(early, EarlyArguments { name: "client.b".parse().ok(), conf, cluster });
    assert_eq!(EarlyArguments::parse("--id").unwrap_err().message, "option --id requires a value");
}
