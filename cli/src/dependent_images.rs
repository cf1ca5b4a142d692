//! Guards a pool against removal while a closed image of another pool needs it (decision 0341).
//!
//! The monitors guard the pools of open images. They cannot read objects, so this program reads the images' headers.

use std::{pin::pin, time::Duration};

use block::Images;
use client::{Cluster, CommandArguments, Error, ErrorKind, Result, classes::rbd::Header};
use futures::{StreamExt, TryStreamExt, stream};
use replies::{
    commands::{Syntax, find},
    pool::PoolUse,
};
use types::{ErrorCode, PoolId};

use crate::{
    affected::images::may_have_images,
    console::Console,
    monitor::{describe_commands, has_command},
};

/// The deadline of one read. An inactive PG of another pool must not prevent a removal.
const READ_DEADLINE: Duration = Duration::from_secs(10);
/// Pools that are searched at a time, and headers that are read at a time in each.
const READS_AT_ONCE: usize = 16;

/// Refuses an `osd pool rm` without `--force` that would destroy data of another pool's image.
pub(crate) async fn check_removal(cluster: &Cluster, words: &[&str], console: Console) -> Result<()> {
    let commands = match describe_commands(cluster).await {
        // A key may permit the removal alone.
        Err(error) if error.kind == ErrorKind::Denied => {
            console.remark(&format!("warning: cannot check whether closed images need the pool: {error}"));
            return Ok(());
        }
        commands => commands?,
    };
    // Monitors that lack `--force` could not be made to override the refusal.
    let command = find(&commands, |row| &row.prefix, words).filter(|row| row.argument("force").is_some());
    // The monitors refuse a command that is invalid or not confirmed.
    let Some(Ok(given)) = command.map(|row| row.bind(words, Syntax::Request(0))) else { return Ok(()) };
    let is_set = |flag: &str| given.get(flag).is_some_and(|text| !matches!(text.as_str(), "false" | "no"));
    let Some(name) = given.get("pool").filter(|name| given.get("pool2") == Some(name)) else { return Ok(()) };
    if is_set("force") || !is_set("yes_i_really_really_mean_it") {
        return Ok(());
    }
    let Some(image) = find_dependent(cluster, name, console).await else { return Ok(()) };
    let user = announced_user(cluster, name).await?.unwrap_or(image);
    Err(Error::coded(ErrorCode::Busy, format!("pool '{name}' is in use by {user}; add --force to remove it anyway")))
}

/// Describes a service, an open image or an image of another pool that uses the pool `name`.
pub(crate) async fn find_user(cluster: &Cluster, name: &str, console: Console) -> Result<Option<String>> {
    match announced_user(cluster, name).await? {
        None => Ok(find_dependent(cluster, name, console).await),
        user => Ok(user),
    }
}

async fn announced_user(cluster: &Cluster, name: &str) -> Result<Option<String>> {
    const IN_USE: &str = "osd pool in-use";
    // Older monitors do not have the command.
    if !has_command(cluster, IN_USE).await? {
        return Ok(None);
    }
    let PoolUse { user, .. } =
        cluster.command_as(IN_USE, CommandArguments::from([("pool".into(), name.to_owned())])).await?;
    Ok(user)
}

/// Describes an image of another pool that has its data or its parent in the pool `name`. Warns of each pool that it
/// cannot search.
async fn find_dependent(cluster: &Cluster, name: &str, console: Console) -> Option<String> {
    let map = cluster.map();
    let needed = map.pools.values().find(|pool| pool.name == name)?.id;
    let others = map.pools.values().filter(|pool| pool.id != needed && may_have_images(pool));
    let search = async |pool: &std::sync::Arc<map::Pool>| {
        search_pool(cluster, &pool.name, needed).await.unwrap_or_else(|error| {
            let other = &pool.name;
            console.remark(&format!("warning: cannot check whether images of pool '{other}' need '{name}': {error}"));
            None
        })
    };
    let mut found = pin!(stream::iter(others).map(search).buffered(READS_AT_ONCE).filter_map(async |image| image));
    found.next().await
}

async fn search_pool(cluster: &Cluster, pool: &str, needed: PoolId) -> Result<Option<String>> {
    let default = in_time(Images::new(cluster, pool, "")).await?;
    for namespace in std::iter::once(String::new()).chain(in_time(default.namespace_list()).await?) {
        let images = &in_time(default.in_pool(default.pool().id(), &namespace)).await?;
        let path = &if namespace.is_empty() { pool.to_owned() } else { format!("{pool}/{namespace}") };
        let listed = in_time(images.list()).await?.into_iter().map(|entry| (entry.id, entry.name, ""));
        let trashed = in_time(images.trash_list()).await?.into_iter();
        let entries = listed.chain(trashed.map(|entry| (entry.id, entry.name, " in the trash")));
        let reads = entries.map(async |(id, name, place)| {
            let need = read_header(images, &id).await?.and_then(|header| describe_need(&header, needed));
            Ok::<_, Error>(need.map(|need| format!("image '{path}/{name}'{place}, {need}")))
        });
        let mut reads = pin!(stream::iter(reads).buffered(READS_AT_ONCE));
        while let Some(image) = reads.try_next().await? {
            if image.is_some() {
                return Ok(image);
            }
        }
    }
    Ok(None)
}

/// `None` for an image that is being created or removed. Unlike an open image, a read announces no pool.
async fn read_header(images: &Images, id: &str) -> Result<Option<Header>> {
    match in_time(images.pool().object(format!("rbd_header.{id}")).read_all()).await {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
        bytes => Header::decode(&bytes?).map(Some),
    }
}

/// The destination of a migration is a clone of its source until `migration execute` has finished.
fn describe_need(header: &Header, pool: PoolId) -> Option<&'static str> {
    if header.data_pool == Some(pool) {
        return Some("whose data is there");
    }
    let parent = header.live_parent().filter(|parent| parent.image.pool == pool);
    parent.map(|_| "whose parent or migration source is there")
}

async fn in_time<T>(read: impl Future<Output = Result<T>>) -> Result<T> {
    let late = |_| Err(Error::retry(format!("no reply within {} s", READ_DEADLINE.as_secs())));
    tokio::time::timeout(READ_DEADLINE, read).await.unwrap_or_else(late)
}
