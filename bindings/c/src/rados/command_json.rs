//! Translates between Ceph's JSON for commands and the monitors' requests and replies.

use client::{CommandArguments, CommandReply, Error, Result};
use replies::{
    commands::{Description, list_item},
    mon::MonMap,
};
use serde_json::{Map, Value, json};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Format {
    Plain,
    Json,
    JsonPretty,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Request {
    pub prefix: String,
    pub arguments: CommandArguments,
    format: Format,
}

/// What a command returns to the program.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Response {
    pub output: Vec<u8>,
    pub status: String,
    /// Zero, or the positive errno value of a "no" from a command such as `osd safe-to-destroy`.
    pub verdict: u8,
}

impl Request {
    /// Parses `{"prefix": "osd pool create", "pool": "a", "pg_num": 8}`.
    pub fn parse(text: &[u8]) -> Result<Self> {
        let invalid = |error| Error::invalid(format!("invalid command: expected a JSON object: {error}"));
        let fields: Map<String, Value> = serde_json::from_slice(text).map_err(invalid)?;
        let command = fields.get("prefix").filter(|value| !value.is_null()).map(|value| argument("", "prefix", value));
        let command = command.transpose()?.unwrap_or_default();
        // `target` routes the command within Ceph, and `width` is the size of the caller's terminal.
        let given =
            fields.iter().filter(|(name, value)| !value.is_null() && !matches!(name.as_str(), "target" | "width"));
        let mut arguments = given
            .map(|(name, value)| Ok((name.clone(), argument(&command, name, value)?)))
            .collect::<Result<CommandArguments>>()?;
        let prefix =
            arguments.remove("prefix").ok_or_else(|| Error::invalid("invalid command: `prefix` is missing"))?;
        let format = match arguments.remove("format").as_deref() {
            None | Some("plain" | "") => Format::Plain,
            Some("json") => Format::Json,
            Some("json-pretty") => Format::JsonPretty,
            Some(other) => {
                return Err(Error::invalid(format!("invalid format `{other}`: expected plain, json or json-pretty")));
            }
        };
        Ok(Self { prefix, arguments, format })
    }

    /// Formats a reply as the request asked.
    pub fn respond(&self, mut reply: CommandReply) -> Response {
        if self.prefix == "mon dump"
            && let Ok(dump) = serde_json::from_slice(&reply.output)
        {
            reply.output = json!(with_nonces(dump)).to_string().into();
        }
        // Ceph: these commands of the manager's modules succeed without a status. go-ceph takes any text for a failure.
        if ["fs subvolume", "fs volume ", "nfs "].iter().any(|family| self.prefix.starts_with(family)) {
            reply.status.clear();
        }
        if self.prefix.starts_with("fs subvolume")
            && let Ok(Value::Object(mut info)) = serde_json::from_slice(&reply.output)
            && let Some(Value::String(time)) = info.get_mut("created_at")
        {
            // Ceph: this module writes times without `T` and without a zone, and go-ceph parses no other form.
            *time = time.trim_end_matches("+0000").replace('T', " ");
            reply.output = Value::Object(info).to_string().into();
        }
        let words: Vec<&str> =
            self.prefix.split_whitespace().chain(self.arguments.values().map(String::as_str)).collect();
        let (verdict, mut status) = (cli_text::verdict_errno(&words, &reply.output), reply.status);
        let value =
            serde_json::from_slice::<Value>(&reply.output).ok().filter(|_| !cli_text::verdict::is_user_data(&words));
        let output = match (value, self.format) {
            (None, _) | (_, Format::Json) => reply.output.into(),
            (Some(value), Format::JsonPretty) => format!("{value:#}\n").into(),
            (Some(value), Format::Plain) => {
                let text = cli_text::plain(&words, &status, &value);
                if text == status && verdict != 0 {
                    Vec::new()
                } else {
                    if text == status {
                        status.clear();
                    }
                    let end = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
                    (text + end).into()
                }
            }
        };
        Response { output, status, verdict }
    }
}

/// Gives the monitors' addresses Ceph's form `HOST:PORT/NONCE`. OpenStack cuts each one at its last slash.
fn with_nonces(mut dump: MonMap) -> MonMap {
    for monitor in &mut dump.mons {
        monitor.addr.push_str("/0");
        monitor.public_addr.push_str("/0");
    }
    dump
}

/// The monitors take every argument as text, and a list as words.
fn argument(command: &str, name: &str, value: &Value) -> Result<String> {
    let scalar = |value: &Value| match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        _ => Err(Error::invalid(format!("invalid `{name}`: expected a string, a number, a boolean or a list of them"))),
    };
    let Value::Array(items) = value else { return scalar(value) };
    let words = items.iter().map(|item| Ok(list_item(command, name, &scalar(item)?)));
    Ok(words.collect::<Result<Vec<_>>>()?.join(" "))
}

/// A command in the form that the `ceph` command parses. The monitors validate the values, so most are strings.
pub(super) fn to_ceph(command: &Description) -> Value {
    let arguments = command.arguments.iter().map(|argument| {
        let mut row = match argument.kind.as_str() {
            "integer" => json!({ "type": "CephInt" }),
            "confirm" => json!({ "type": "CephBool" }),
            "choice" => json!({ "type": "CephChoices", "strings": argument.choices.join("|") }),
            _ => json!({ "type": "CephString" }),
        };
        (row["name"], row["req"]) = (json!(argument.name), json!(argument.required));
        if argument.repeated {
            row["n"] = json!("N");
        }
        row
    });
    let signature: Vec<Value> = command.prefix.split(' ').map(Value::from).chain(arguments).collect();
    json!({ "sig": signature, "help": command.help, "module": command.module, "perm": command.perm, "flags": 0 })
}

/// The reply to `get_command_descriptions`.
pub(super) fn descriptions(rows: impl IntoIterator<Item = Value>) -> Response {
    let table: Map<_, _> = rows.into_iter().enumerate().map(|(index, row)| (format!("cmd{index:03}"), row)).collect();
    Response { output: Value::Object(table).to_string().into(), ..Response::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_become_text_and_capabilities_keep_their_spaces() {
        let text = br#"{"prefix": "auth caps", "n": 8, "yes": true, "ids": ["1", 2],
            "caps": ["mon", "allow \"a b\""], "x": null}"#;
        let arguments = Request::parse(text).unwrap().arguments;
        let pairs: Vec<_> = arguments.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        assert_eq!(pairs, [("caps", r#""mon" "allow \"a b\"""#), ("ids", "1 2"), ("n", "8"), ("yes", "true")]);
    }

    #[test]
    fn the_paths_of_fs_authorize_get_no_quotes() {
        let request = Request::parse(br#"{"prefix": "fs authorize", "caps": ["/", "rw"]}"#).unwrap();
        assert_eq!(request.arguments["caps"], "/ rw");
    }

    #[test]
    fn mon_dump_gains_nonces_and_keeps_the_other_keys() {
        let dump = |addr: &str| {
            let all = json!({ "addrvec": [{ "type": "grpc", "addr": "[::1]:3300", "nonce": 0 }] });
            let monitor = json!({ "rank": 0, "name": "a", "addr": addr, "public_addr": addr, "public_addrs": all });
            json!({ "epoch": 3, "fsid": "f", "mons": [monitor], "quorum": [0] }).to_string()
        };
        let request = Request::parse(br#"{"prefix": "mon dump", "format": "json"}"#).unwrap();
        let response = request.respond(CommandReply { status: String::new(), output: dump("[::1]:3300").into() });
        assert_eq!(response.output, dump("[::1]:3300/0").as_bytes());
    }

    #[test]
    fn malformed_commands_are_invalid() {
        for text in ["", "status", "[]", "{}", r#"{"prefix": "a", "b": {}}"#, r#"{"prefix": "a", "format": "xml"}"#] {
            assert_eq!(Request::parse(text.as_bytes()).unwrap_err().kind, client::ErrorKind::Invalid, "{text}");
        }
    }
}
