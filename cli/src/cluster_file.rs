//! `ika cluster export` and `ika cluster apply`. The monitors compare and plan; this side reads and writes the TOML.

mod format;

use std::path::Path;

use cli_text::parse;
use client::{Error, Result};
use serde_json::Value;

use crate::{call::Call, monitor};

fn json_of(output: &[u8]) -> Result<Value> {
    serde_json::from_slice(output).map_err(|error| Error::internal(format!("cannot parse the reply: {error}")))
}

pub(crate) async fn export(call: &Call<'_>) -> Result<()> {
    let mut reply = monitor::send(call).await?;
    if call.console.format.is_json() {
        return monitor::print(call, &reply).await;
    }
    let text = format::encode(parse(&json_of(&reply.output)?)?)?;
    if call.options.output.is_none() {
        return call.console.data(&text);
    }
    reply.output = text.into();
    monitor::print(call, &reply).await
}

pub(crate) async fn apply(call: &Call<'_>) -> Result<()> {
    let files: Vec<&&str> = call.words[2..].iter().filter(|word| !word.starts_with("--")).collect();
    let ([file], None) = (&files[..], &call.options.input) else {
        return Err(Error::invalid("invalid arguments: expected `cluster apply <file> [--dry-run]`"));
    };
    let description = types::decode_text(&client::read_input(Path::new(file))?)
        .and_then(|text| format::decode(&text))
        .map_err(|error| error.context(format!("invalid cluster file {file}")))?;
    let input = serde_json::to_vec(&description).map_err(|error| Error::internal(error.to_string()))?;
    let reply = call.cluster().await?.command_line(&call.words, input).await?;
    monitor::print(call, &reply).await?;
    if json_of(&reply.output)?["refused"].as_array().is_some_and(|refused| !refused.is_empty()) {
        return Err(Error::invalid(format!("the monitors would refuse {file}")));
    }
    Ok(())
}
