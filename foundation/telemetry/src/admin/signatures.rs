//! Describes admin commands in the form that Ceph's `ceph` program parses.

use serde_json::{Value, json};

/// The name of a command's only argument.
pub(super) const ARGUMENT: &str = "argument";

/// Converts the reply to `help` into the reply to `get_command_descriptions`.
pub fn command_descriptions(help: &Value) -> Value {
    let commands = help.as_object().into_iter().flatten().enumerate();
    commands.map(|(index, (usage, help))| (format!("cmd{index:03}"), describe(usage, help))).collect()
}

/// Describes a usage such as `dump pg PGID` or `log level [FILTER]`.
fn describe(usage: &str, help: &Value) -> Value {
    let is_literal = |word: &&str| word.starts_with(|first: char| first.is_ascii_lowercase());
    let argument = (usage.split(' ').find(|word| !is_literal(word)))
        .map(|word| json!({ "name": ARGUMENT, "type": "CephString", "n": "N", "req": !word.starts_with('[') }));
    let signature: Vec<Value> = usage.split(' ').take_while(is_literal).map(Value::from).chain(argument).collect();
    json!({ "sig": signature, "help": help, "module": "", "perm": "rw", "flags": 0 })
}
