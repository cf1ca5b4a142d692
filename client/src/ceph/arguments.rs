//! Options on a command line or in `CEPH_ARGS`.

use crate::{Error, Result};

use super::{
    Settings, Source,
    options::{self, Kind},
};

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
