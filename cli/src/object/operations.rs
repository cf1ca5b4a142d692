//! Classes, locks, watches and copies, with the words of Ceph's `rados`.

use std::time::Duration;

use bytes::Bytes;
use client::{
    AllocationHint, Error, ErrorKind, Object, ObjectForm, OpBuilder, Pool, Result, SnapshotId, SubOpResult,
    classes::lock::{BreakRequest, LockInfo, LockKind, LockRequest, Renewal},
};
use serde_json::json;
use types::limits;

use crate::{
    arguments::{LockCommand, LockKindArgument, ObjectCommand},
    console::Console,
};

/// Keys that are copied with one operation.
const PAGE_KEYS: u32 = 1000;

pub(super) async fn carry_out(pool: &Pool, command: ObjectCommand, console: Console) -> Result<()> {
    match command {
        ObjectCommand::Create { name } => pool
            .object(&name)
            .operate(OpBuilder::new().create_exclusive())
            .await
            .map(drop)
            .map_err(|failure| failure.error),
        ObjectCommand::Exec { name, class, method, input } => {
            let output = pool.object(name).call(class, method, input.unwrap_or_default()).await?;
            console.raw(&output)
        }
        ObjectCommand::Touch { name, timestamp } => {
            let touch = OpBuilder::new().create();
            let touch = timestamp.into_iter().fold(touch, OpBuilder::modified_at);
            pool.object(&name).operate(touch).await.map(drop).map_err(|failure| failure.error.context(name))
        }
        ObjectCommand::Mapext { name } => map_extents(pool, &name, console).await,
        ObjectCommand::SetAllocHint { name, object_size, write_size } => {
            let hint = AllocationHint { object_bytes: object_size, write_bytes: write_size, flags: 0 };
            let hint = OpBuilder::new().set_allocation_hint(hint);
            pool.object(&name).operate(hint).await.map(drop).map_err(|failure| failure.error.context(name))
        }
        ObjectCommand::Cp { from, to, target_pool, target_namespace, target_locator } => {
            // What is read may be of a snapshot; what is written is the live object.
            let mut target = match target_pool {
                Some(target) => pool.cluster().pool(&target).await?,
                None => pool.at(SnapshotId::HEAD),
            };
            let source = pool.object(&from);
            let namespace = target_namespace.map_or_else(|| source.name().namespace.clone(), String::into_bytes);
            target = target.namespace(namespace).locator_key(target_locator.unwrap_or_default());
            copy(&source, &target.object(to.unwrap_or(from))).await
        }
        ObjectCommand::Listwatchers { name } => {
            let watchers = pool.object(name).watchers().await?;
            let line = |watcher: &client::Watcher| {
                format!(
                    "watcher=client.{} cookie={} timeout={}ms\n",
                    watcher.client, watcher.cookie, watcher.timeout_ms
                )
            };
            console.show(
                || watchers.iter().map(line).collect(),
                || {
                    let entries = watchers.iter().map(|watcher| {
                        json!({
                            "client": watcher.client.0,
                            "cookie": watcher.cookie,
                            "timeout_ms": watcher.timeout_ms,
                        })
                    });
                    entries.collect()
                },
            )
        }
        ObjectCommand::Watch { name } => watch(&pool.object(name), console).await,
        ObjectCommand::Notify { name, message, wait } => notify(&pool.object(name), message, wait, console).await,
        ObjectCommand::Lock { command } => lock(pool, command, console).await,
        other => Err(Error::internal(format!("{other:?} is not a class, lock, watch or copy command"))),
    }
}

/// Tells what is heard, one line each, until the watch is lost or the command interrupted.
async fn watch(object: &Object, console: Console) -> Result<()> {
    let mut watch = object.watch().await?;
    loop {
        let notified = watch.next().await?;
        let line = json!({
            "notifier": notified.notifier().0,
            "message": String::from_utf8_lossy(notified.payload()),
        });
        if console.format.is_json() {
            console.raw(format!("{line}\n").as_bytes())?;
        } else {
            let (notifier, message) = (notified.notifier(), notified.payload().escape_ascii());
            console.raw(format!("NOTIFY from client.{notifier}: {message}\n").as_bytes())?;
        }
        notified.acknowledge(Bytes::new()).await?;
    }
}

async fn notify(object: &Object, message: String, timeout: Duration, console: Console) -> Result<()> {
    let outcome = object.notify(message, timeout).await?;
    console.show(
        || {
            let heard = outcome.answers.iter().map(|answer| {
                format!("reply client.{} cookie {}: {}\n", answer.client, answer.cookie, answer.payload.escape_ascii())
            });
            let missed = outcome.missed.iter();
            let missed = missed.map(|(client, cookie)| format!("timeout client.{client} cookie {cookie}\n"));
            heard.chain(missed).collect()
        },
        || {
            let answers = outcome.answers.iter().map(|answer| {
                json!({
                    "client": answer.client.0,
                    "cookie": answer.cookie,
                    "payload": String::from_utf8_lossy(&answer.payload),
                })
            });
            let missed = outcome.missed.iter().map(|(client, cookie)| json!({"client": client.0, "cookie": cookie}));
            json!({"replies": answers.collect::<Vec<_>>(), "timeouts": missed.collect::<Vec<_>>()})
        },
    )
}

async fn lock(pool: &Pool, command: LockCommand, console: Console) -> Result<()> {
    match command {
        LockCommand::List { name } => {
            let locks = pool.object(&name).locks().await?;
            console.show(
                || locks.iter().map(|lock| format!("{lock}\n")).collect(),
                || json!({"objname": name, "locks": locks.iter().map(|lock| json!({"name": lock})).collect::<Vec<_>>()}),
            )
        }
        LockCommand::Info { name, lock } => {
            let info: LockInfo = pool.object(&name).lock_info(&lock).await?;
            console.show(
                || {
                    let holders = info.holders.iter();
                    holders
                        .map(|holder| {
                            let until = holder.expires_ms.map_or("never".to_owned(), |at| format!("{at} ms"));
                            let line = format!(
                                "{lock} {} client.{} cookie `{}` tag `{}` expires {until} {}",
                                kind_word(info.kind),
                                holder.client,
                                holder.cookie,
                                info.tag,
                                holder.description
                            );
                            format!("{}\n", line.trim_end())
                        })
                        .collect()
                },
                || json!({"name": lock, "type": kind_word(info.kind), "tag": info.tag, "lockers": info.holders}),
            )
        }
        LockCommand::Get { name, lock, cookie, tag, description, duration, kind } => {
            let kind = match kind {
                LockKindArgument::Exclusive => LockKind::Exclusive,
                LockKindArgument::Shared => LockKind::Shared,
            };
            let duration_ms = duration.saturating_mul(1000);
            let request =
                LockRequest { name: lock, kind, cookie, tag, description, duration_ms, renewal: Renewal::Refused };
            pool.object(name).lock(&request).await
        }
        LockCommand::Break { name, lock, locker, cookie } => {
            let number = locker.strip_prefix("client.").unwrap_or(&locker);
            let client = number.parse().map_err(|_| {
                Error::invalid(format!("invalid lock holder `{locker}`: expected a client such as client.17"))
            })?;
            pool.object(name).break_lock(&BreakRequest { name: lock, client, cookie }).await
        }
    }
}

fn kind_word(kind: LockKind) -> &'static str {
    match kind {
        LockKind::Exclusive => "exclusive",
        LockKind::Shared => "shared",
    }
}

/// The parts that hold data, as `rados mapext` shows them.
async fn map_extents(pool: &Pool, name: &str, console: Console) -> Result<()> {
    let look = OpBuilder::new().map_extents(0..limits::OBJECT_BYTES_MAX);
    let success = pool.object(name).operate(look).await.map_err(|failure| failure.error.context(name))?;
    let Some(SubOpResult::Extents(extents)) = success.results.into_iter().next() else {
        return Err(Error::internal("unexpected reply type from the OSD"));
    };
    console.show(
        || extents.iter().map(|extent| format!("{:x}\t{:x}\n", extent.offset, extent.length)).collect(),
        || extents.iter().map(|extent| json!({"offset": extent.offset, "length": extent.length})).collect(),
    )
}

/// Bytes, attributes and omap of an object become another's; what the other was is replaced.
async fn copy(from: &Object, to: &Object) -> Result<()> {
    if from.pool().id() == to.pool().id() {
        if from.name() == to.name() && from.pool().read_snapshot().is_none() {
            return Err(Error::invalid("cannot copy an object to itself"));
        }
        if !matches!(ObjectForm::of(&from.xattrs().await?), ObjectForm::Plain) {
            return Err(striped(from));
        }
        // The cluster copies what fits one operation; what is larger comes this way.
        match to.copy_from(from).await {
            Err(error) if error.kind == ErrorKind::Invalid => {}
            outcome => return outcome,
        }
    }
    copy_here(from, to).await
}

fn striped(object: &Object) -> Error {
    Error::invalid(format!("cannot copy the striped object `{}`; use `get` and `put` instead", object.name()))
}

/// The copy is of one moment: when the object changes meanwhile, the copying fails with `Exists` and the other is left
/// unfinished.
async fn copy_here(from: &Object, to: &Object) -> Result<()> {
    let version = from.stat().await?.user_version;
    let (xattrs, header) = (from.xattrs().await?, from.omap_header().await?);
    if !matches!(ObjectForm::of(&xattrs), ObjectForm::Plain) {
        return Err(striped(from));
    }
    let bytes = from.read_all().await?;
    let fail = |failure: client::OpFailure| failure.error;
    to.operate(OpBuilder::new().create().remove().create()).await.map_err(fail)?;
    let mut first = OpBuilder::new().set_omap_header(header);
    for (name, value) in xattrs {
        first = first.set_xattr(name, value);
    }
    to.operate(first).await.map_err(fail)?;
    for (index, piece) in bytes.chunks(PIECE_BYTES).enumerate() {
        to.write(index as u64 * PIECE_BYTES as u64, bytes.slice_ref(piece)).await?;
    }
    let mut after = Vec::new();
    loop {
        let page = from.omap_page(&after, b"", PAGE_KEYS).await?;
        let Some((last, _)) = page.entries.last() else { break };
        after.clone_from(last);
        to.omap_set(page.entries.into_iter().collect()).await?;
        if !page.more {
            break;
        }
    }
    from.operate(OpBuilder::new().assert_version(version)).await.map(drop).map_err(fail)
}

/// Bytes of one write of a copy.
const PIECE_BYTES: usize = 8 << 20;
