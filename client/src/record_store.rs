//! Reads and changes the records in the monitors' key-value store. Only this module knows what older monitors lack.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use records::{Access, Key, Kind, OTHER, kind_of, matches};
use serde::{Serialize, de::DeserializeOwned};
use types::{Error, ErrorKind, Result};
use wire::{CommandId, ControlMessage, MessageReply, RecordRequest, is_unknown_message};

use crate::{Cluster, CommandArguments};

/// Each further attempt of an update follows another writer's success.
const ATTEMPTS_MAX: usize = 256;
/// How long a monitor holds a watch. A client gives each monitor five seconds to reply.
const WATCH_WAIT: Duration = Duration::from_secs(3);
/// How often a watch polls older monitors.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// One record, which may be absent.
#[doc(hidden)]
#[derive(Debug)]
pub struct Record<'a> {
    cluster: &'a Cluster,
    key: Key,
}

impl Cluster {
    /// The text under a key of the monitors' key-value store (`config-key`), or `None` if the key does not exist.
    pub async fn key_value(&self, key: &str) -> Result<Option<String>> {
        self.record(OTHER.of(key)).text().await
    }

    /// Stores text under a key of the monitors' key-value store (`config-key`).
    pub async fn set_key_value(&self, key: &str, value: String) -> Result<()> {
        self.record(OTHER.of(key)).set_text(value).await
    }

    /// Names a record.
    #[doc(hidden)]
    pub fn record(&self, key: impl Into<Key>) -> Record<'_> {
        Record { cluster: self, key: key.into() }
    }

    /// The names of all records of a kind, also of those that the caller may not read.
    #[doc(hidden)]
    pub async fn record_names(&self, kind: Kind) -> Result<Vec<String>> {
        let keys: Vec<String> = self.command_as("config-key ls", CommandArguments::new()).await?;
        Ok(keys.iter().filter_map(|key| kind.name_in(key)).map(str::to_owned).collect())
    }

    /// The records that match a pattern and that the caller may read, by key.
    #[doc(hidden)]
    pub async fn list_records(&self, patterns: &[&str]) -> Result<BTreeMap<String, Bytes>> {
        let (mut all, mut after) = (BTreeMap::new(), None);
        while let Some(MessageReply::Page { records, next }) =
            self.send_record(self.next_command_id(), RecordRequest::List { patterns: owned(patterns), after }).await?
        {
            all.extend(records);
            let Some(next) = next else { return Ok(all) };
            after = Some(next);
        }
        all.clear();
        let is_wanted = |key: &&String| patterns.iter().any(|pattern| matches(pattern, key));
        for key in self.record_names(OTHER).await?.iter().filter(is_wanted) {
            match self.record(OTHER.of(key)).bytes().await {
                Err(error) if error.kind == ErrorKind::Denied => {}
                value => all.extend(value?.map(|value| (key.clone(), value))),
            }
        }
        Ok(all)
    }

    /// Returns a digest of the matching records, the map and the caller's pending key. Epochs that only move PGs do not
    /// count. While it equals `seen`, the call takes a few seconds. With older monitors, every write changes the digest.
    #[doc(hidden)]
    pub async fn watch_records(&self, patterns: &[&str], seen: u64) -> Result<u64> {
        let request = RecordRequest::Watch { patterns: owned(patterns), seen, wait: WATCH_WAIT };
        if let Some(MessageReply::Digest(digest)) = self.send_record(self.next_command_id(), request).await? {
            return Ok(digest);
        }
        let state: serde_json::Value = self.command_as("mon stat", CommandArguments::new()).await?;
        // Monitors before release 5 do not count their writes.
        let digest = state["sequence"].as_u64().unwrap_or(seen.wrapping_add(1));
        if digest == seen {
            platform::pause(POLL_INTERVAL).await;
        }
        Ok(digest)
    }

    /// `None` if a monitor on the way does not know the request.
    async fn send_record(&self, id: CommandId, request: RecordRequest) -> Result<Option<MessageReply>> {
        match self.send_message(ControlMessage::Record { id, request }).await {
            Err(error) if is_unknown_message(&error) => Ok(None),
            reply => reply.map(Some),
        }
    }
}

fn owned(patterns: &[&str]) -> Vec<String> {
    patterns.iter().map(|pattern| (*pattern).to_owned()).collect()
}

fn encode(value: &(impl Serialize + ?Sized)) -> Result<String> {
    serde_json::to_string(value).map_err(|error| Error::invalid(format!("cannot encode a record: {error}")))
}

/// Decodes the JSON of a record. The error is `Damaged`, and quotes no secret.
pub fn decode_record<T: DeserializeOwned>(key: &str, value: &[u8]) -> Result<T> {
    serde_json::from_slice(value).map_err(|error| {
        Error::damaged(match kind_of(key).access {
            Access::Open | Access::Instruction | Access::Restore => format!("invalid config-key {key}: {error}"),
            _ => format!("the config-key {key} is invalid, or of a later release"),
        })
    })
}

impl Record<'_> {
    /// The value travels as input and not as an argument, which the monitors may log.
    async fn run(&self, id: CommandId, verb: &str, input: Bytes) -> Result<Bytes> {
        let request = id.request(&format!("config-key {verb}"), &[("key", &self.key)], input);
        Ok(self.cluster.ask_monitors(request).await?.into_answer()?.output)
    }

    async fn read(&self, verb: &str) -> Result<Option<Bytes>> {
        match self.run(self.cluster.next_command_id(), verb, Bytes::new()).await {
            Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
            value => value.map(Some),
        }
    }

    /// Needs no permission to read the value.
    pub async fn exists(&self) -> Result<bool> {
        Ok(self.read("exists").await?.is_some())
    }

    /// The stored value.
    pub async fn bytes(&self) -> Result<Option<Bytes>> {
        self.read("get").await
    }

    fn to_text<'v>(&self, value: Option<&'v Bytes>) -> Result<Option<&'v str>> {
        let text = value.map(|value| str::from_utf8(value)).transpose();
        text.map_err(|_| Error::damaged(format!("the value of {} is not valid UTF-8", &*self.key)))
    }

    /// The value as text.
    pub async fn text(&self) -> Result<Option<String>> {
        Ok(self.to_text(self.bytes().await?.as_ref())?.map(str::to_owned))
    }

    /// The value as JSON.
    pub async fn get<T: DeserializeOwned>(&self) -> Result<Option<T>> {
        self.bytes().await?.map(|value| decode_record(&self.key, &value)).transpose()
    }

    /// Stores a value that does not depend on the present one.
    pub async fn set_text(&self, value: impl Into<Bytes>) -> Result<()> {
        self.run(self.cluster.next_command_id(), "set", value.into()).await.map(drop)
    }

    /// Like [`Self::set_text`], as JSON.
    pub async fn set(&self, value: &(impl Serialize + ?Sized)) -> Result<()> {
        self.set_text(encode(value)?).await
    }

    /// Succeeds also if the record is absent.
    pub async fn remove(&self) -> Result<()> {
        self.run(self.cluster.next_command_id(), "rm", Bytes::new()).await.map(drop)
    }

    /// Also removes an encryption key that the monitors take to be in use.
    pub async fn force_removal(&self) -> Result<()> {
        match self.cluster.command_line(&["config-key", "rm", &self.key, "--force"], "").await {
            // Monitors before release 4 do not guard keys, and do not know the flag.
            Err(error) if error.kind == ErrorKind::Invalid => self.remove().await,
            removed => removed.map(drop),
        }
    }

    /// Replaces the value by compare-and-swap, and returns the new one. `change` runs again if another writer was
    /// faster. `None` is an absent record, and an unchanged value is not written. Older monitors do not compare.
    pub async fn update_text(
        &self,
        mut change: impl FnMut(Option<&str>) -> Result<Option<String>>,
    ) -> Result<Option<String>> {
        for _ in 0..ATTEMPTS_MAX {
            let expected = self.bytes().await?;
            let text = change(self.to_text(expected.as_ref())?)?;
            let (id, value) = (self.cluster.next_command_id(), text.clone().map(Bytes::from));
            if value == expected {
                return Ok(text);
            }
            let request = RecordRequest::Swap { key: self.key.to_string(), expected, value: value.clone() };
            match self.cluster.send_record(id, request).await? {
                Some(MessageReply::Swapped) => {}
                Some(_) => continue,
                // A newer leader may have made the swap and lost its reply. With the same id, no monitor repeats it.
                None => {
                    drop(self.run(id, if value.is_some() { "set" } else { "rm" }, value.unwrap_or_default()).await?)
                }
            }
            return Ok(text);
        }
        Err(Error::retry(format!("other writers keep changing the config-key {}; try again", &*self.key)))
    }

    /// Like [`Self::update_text`], as JSON.
    pub async fn update<T: Serialize + DeserializeOwned>(
        &self,
        mut change: impl FnMut(Option<T>) -> Result<Option<T>>,
    ) -> Result<Option<T>> {
        let decode = |text: Option<&str>| text.map(|text| decode_record(&self.key, text.as_bytes())).transpose();
        decode(self.update_text(|text| change(decode(text)?)?.as_ref().map(encode).transpose()).await?.as_deref())
    }

    /// Stores or removes a value, unless the record is like that already.
    pub async fn publish(&self, value: Option<String>) -> Result<()> {
        self.update_text(|_| Ok(value.clone())).await.map(drop)
    }

    /// Stores a value unless the record exists, and returns the record's value.
    pub async fn provide(&self, value: &str) -> Result<String> {
        Ok(self.update_text(|present| Ok(Some(present.unwrap_or(value).to_owned()))).await?.unwrap_or_default())
    }
}
