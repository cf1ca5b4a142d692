//! Counts client operations by client and by object name prefix, for `ika top`.
//!
//! Nothing is counted except during a sample, so the usual cost is one atomic load per operation.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Condvar, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use serde_json::{Value, json};
use telemetry::admin::{AdminDesk, Question};
use types::{ClientId, PoolId};
use wire::{ClientOp, OpTarget, SubOp};

/// The length of a sample. Its counts are therefore rates per second.
const SAMPLE: Duration = Duration::from_secs(1);
/// Clients, and prefixes, that one sample tells apart. Later ones are not counted.
const KEYS_MAX: usize = 1000;
/// A longer prefix is not one of an image or a bucket.
const PREFIX_BYTES_MAX: usize = 64;

#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    read_ops: u64,
    write_ops: u64,
    write_bytes: u64,
}

#[derive(Debug, Default)]
struct Sample {
    clients: BTreeMap<(String, ClientId), Counts>,
    /// By pool, namespace and prefix.
    prefixes: BTreeMap<(PoolId, String, String), Counts>,
}

#[derive(Debug, Default)]
struct Shared {
    is_sampling: AtomicBool,
    sample: Mutex<Sample>,
    /// Held for the length of a sample.
    sampler: Mutex<()>,
}

/// The counters. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Activity(Arc<Shared>);

impl Activity {
    /// Counts an operation of `entity` if a sample is being taken.
    #[inline]
    pub fn note(&self, entity: &str, op: &ClientOp) {
        if self.0.is_sampling.load(Ordering::Relaxed) {
            self.count(entity, op);
        }
    }

    #[cold]
    fn count(&self, entity: &str, op: &ClientOp) {
        let OpTarget::Object { name, .. } = &op.target else { return };
        let mut sample = self.0.sample.lock().unwrap_or_else(PoisonError::into_inner);
        add(&mut sample.clients, (entity.to_owned(), op.request.client), op);
        if let Some(prefix) = prefix(&name.name) {
            let namespace = String::from_utf8_lossy(&name.namespace).into_owned();
            add(&mut sample.prefixes, (op.pg.pool, namespace, prefix.to_owned()), op);
        }
    }

    /// Declares the admin command `top`.
    pub fn declare(&self, desk: &AdminDesk) {
        let help = "Count client operations for one second, by client and by object name prefix";
        let activity = self.clone();
        desk.declare(Question { words: "top", also: &[], argument: "", help }, move |_| Ok(activity.take_sample()));
    }

    fn take_sample(&self) -> Value {
        let sampler = self.0.sampler.lock().unwrap_or_else(PoisonError::into_inner);
        self.0.is_sampling.store(true, Ordering::Relaxed);
        let timer = Mutex::new(());
        drop(Condvar::new().wait_timeout_while(timer.lock().expect("the mutex is new"), SAMPLE, |()| true));
        self.0.is_sampling.store(false, Ordering::Relaxed);
        let sample = std::mem::take(&mut *self.0.sample.lock().unwrap_or_else(PoisonError::into_inner));
        drop(sampler);
        let row = |key: Value, Counts { read_ops, write_ops, write_bytes }: Counts| json!({ "key": key, "read_ops": read_ops, "write_ops": write_ops, "write_bytes": write_bytes });
        let clients: Vec<Value> = sample.clients.into_iter().map(|(key, counts)| row(json!(key), counts)).collect();
        let prefixes: Vec<Value> = sample.prefixes.into_iter().map(|(key, counts)| row(json!(key), counts)).collect();
        json!({ "clients": clients, "prefixes": prefixes })
    }
}

fn add<K: Ord>(counts: &mut BTreeMap<K, Counts>, key: K, op: &ClientOp) {
    if counts.len() >= KEYS_MAX && !counts.contains_key(&key) {
        return;
    }
    let counts = counts.entry(key).or_default();
    *(if op.is_write() { &mut counts.write_ops } else { &mut counts.read_ops }) += 1;
    for sub_op in &op.ops {
        if let SubOp::Write { data, .. } | SubOp::WriteFull(data) | SubOp::Append(data) = sub_op {
            counts.write_bytes += data.len() as u64;
        }
    }
}

/// `KIND.ID` of a name `KIND.ID.REST`, the form of the objects of images and bucket indexes.
fn prefix(name: &[u8]) -> Option<&str> {
    let dots = name.iter().take(PREFIX_BYTES_MAX).enumerate().filter(|(_, byte)| **byte == b'.');
    std::str::from_utf8(&name[..dots.map(|(index, _)| index).nth(1)?]).ok()
}
