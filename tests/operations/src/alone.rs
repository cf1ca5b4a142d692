//! Cases that need more than one object and one session: copies, watches, snapshots, listings, placement groups.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use client::{
    Cluster, ErrorKind, ObjectName, OpBuilder, OpFailure, Pool, RecoveryRequest, ScrubRequest, SnapshotContext,
    SnapshotId, StripeLayout, SubOp, SubOpResult, UnfoundAction,
};
use futures::{FutureExt, TryStreamExt, future::BoxFuture};
use types::{Extent, PgId, limits};

type Run = fn(Cluster) -> BoxFuture<'static, Result<()>>;

/// A case of its own.
#[derive(Clone, Copy)]
pub struct Alone {
    /// What it shows.
    pub name: &'static str,
    /// Which steps it shows.
    pub covers: &'static [&'static str],
    /// Carries it out.
    pub run: Run,
}

macro_rules! alone {
    ($($function:ident: $($step:ident),*;)*) => {
        /// All of them.
        pub fn alone() -> Vec<Alone> {
            vec![$(Alone {
                name: stringify!($function),
                covers: &[$(stringify!($step)),*],
                run: |cluster| $function(cluster).boxed(),
            }),*]
        }
    };
}

alone! {
    holes_are_told_apart_from_data: SparseRead, MapExtents;
    a_version_guards_what_follows: AssertVersion;
    copies_are_whole_and_of_one_version: CopyFrom;
    copies_in_a_circle_end: CopyFrom;
    an_operation_writes_within_its_payload_whatever_it_is: OmapSet, OmapSetHeader, Call;
    an_operation_answers_within_its_payload_whatever_it_asks: OmapGet, OmapGetRange;
    methods_write_and_answer_within_bounds: Call;
    names_are_bounded: Create;
    a_comparison_names_the_first_byte_that_differs: CompareExtent;
    watchers_are_told: Watch, WatchPing, ListWatchers, Unwatch, Notify, NotifyAcknowledge;
    watches_are_bounded: Watch, Notify, NotifyAcknowledge;
    an_object_is_watched_so_many_times: Watch;
    pool_snapshots_are_listed_read_and_gone_back_to: Rollback, ListSnapshots, ListObjects;
    own_snapshots_are_preserved: ListSnapshots, Rollback, CopyFrom;
    some_steps_do_not_go_together: ListSnapshots, Rollback, CopyFrom, Call;
    clones_are_trimmed_by_their_group_alone: TrimClone;
    listings_know_namespaces_and_locator_keys: ListObjects;
    placement_groups_are_asked: ScrubPg, ListInconsistent, QueryPg, MarkUnfoundLost, OrderRecovery;
}

async fn pool(cluster: &Cluster) -> Result<Pool> {
    Ok(cluster.pool("operations").await?)
}

fn is_failure<T>(outcome: Result<T, OpFailure>, kind: ErrorKind, step: Option<u32>) -> Result<()> {
    match outcome {
        Ok(_) => bail!("succeeds instead of failing with {kind}"),
        Err(failure) => {
            let (found, at) = (failure.error.kind, failure.step);
            ensure!((found, at) == (kind, step), "fails with {found} at {at:?}: {}", failure.error);
            Ok(())
        }
    }
}

fn is_error<T>(outcome: client::Result<T>, kind: ErrorKind) -> Result<()> {
    is_failure(outcome.map_err(|error| OpFailure { error, step: None }), kind, None)
}

fn failed(failure: OpFailure) -> anyhow::Error {
    anyhow::anyhow!("step {:?}: {}", failure.step, failure.error)
}

async fn holes_are_told_apart_from_data(cluster: Cluster) -> Result<()> {
    let object = pool(&cluster).await?.object("sparse");
    // Larger than any unit in which a store keeps data.
    let (unit, block) = (1 << 20, Bytes::from(vec![7; 1 << 20]));
    object
        .operate(OpBuilder::new().write_at(unit, block.clone()).write_at(5 * unit, block.clone()))
        .await
        .map_err(failed)?;
    let expected = [Extent { offset: unit, length: unit }, Extent { offset: 5 * unit, length: unit }];
    let look = OpBuilder::new().map_extents(0..8 * unit).sparse_read(0..8 * unit);
    let results = object.operate(look).await.map_err(failed)?.results;
    if cluster.map().map().osds.values().any(|osd| !osd.up) {
        // The holes of an unavailable shard are reported as data, so only the content is fixed.
        let SubOpResult::Sparse { extents, data } = &results[1] else { anyhow::bail!("{:?}", results[1]) };
        let (mut content, mut rest) = (vec![0; 6 << 20], &data[..]);
        for extent in extents {
            let (part, later) = rest.split_at(usize::try_from(extent.length)?);
            content[usize::try_from(extent.offset)?..][..part.len()].copy_from_slice(part);
            rest = later;
        }
        ensure!(content == [&vec![0; 1 << 20][..], &block, &vec![0; 3 << 20], &block].concat(), "the content");
        ensure!(results[0] == SubOpResult::Extents(extents.clone()), "both reads report the same extents");
        return Ok(());
    }
    ensure!(results[0] == SubOpResult::Extents(expected.to_vec()), "{:?}", results[0]);
    let data = Bytes::from([&block[..], &block].concat());
    ensure!(results[1] == SubOpResult::Sparse { extents: expected.to_vec(), data }, "the bytes of both parts");
    Ok(())
}

async fn a_version_guards_what_follows(cluster: Cluster) -> Result<()> {
    let object = pool(&cluster).await?.object("versioned");
    object.write_full("first").await?;
    let version = object.stat().await?.user_version;
    let next = OpBuilder::new().assert_version(version).write_full("second");
    let success = object.operate(next.clone()).await.map_err(failed)?;
    ensure!(success.user_version > version, "a change makes a greater version");
    is_failure(object.operate(next).await, ErrorKind::Exists, Some(0))?;
    ensure!(object.read_all().await? == "second");
    Ok(())
}

async fn copies_are_whole_and_of_one_version(cluster: Cluster) -> Result<()> {
    let pool = pool(&cluster).await?;
    let source = pool.object("copied");
    // More keys than one page, so that the copy is read in parts.
    let keys = |from: u32| (from..from + 1000).map(|key| (format!("{key:05}").into_bytes(), Bytes::from_static(b"v")));
    let make = OpBuilder::new().write_at(100, "bytes").set_xattr("colour", "blue").set_omap_header("header");
    source.operate(make.omap_set(keys(0).collect())).await.map_err(failed)?;
    source.omap_set(keys(1000).collect()).await?;
    let version = source.stat().await?.user_version;
    // Several names lie in several placement groups, also in that of the source.
    for copy in 0..8 {
        let copy = pool.object(format!("copy-{copy}"));
        copy.operate(OpBuilder::new().write_full("old").set_xattr("old", "x")).await.map_err(failed)?;
        let from =
            OpBuilder::new().assert_exists().copy_from_version(source.name().clone(), version).set_xattr("new", "y");
        copy.operate(from).await.map_err(failed)?;
        ensure!(copy.read_all().await? == source.read_all().await?);
        let names: Vec<Vec<u8>> = copy.xattrs().await?.into_keys().collect();
        ensure!(names == [b"colour".to_vec(), b"new".to_vec()], "{names:?}");
        let last = copy.omap_page("01998", "", 10).await?.entries;
        ensure!(last == [(b"01999".to_vec(), Bytes::from_static(b"v"))] && copy.omap_header().await? == "header");
    }
    let copy = pool.object("copy-0");
    let kept = copy.stat().await?.user_version;
    let stale = OpBuilder::new().append("x").copy_from_version(source.name().clone(), version - 1);
    is_failure(copy.operate(stale).await, ErrorKind::Exists, Some(1))?;
    let nothing = OpBuilder::new().copy_from(ObjectName::new("nothing"));
    is_failure(copy.operate(nothing).await, ErrorKind::NotFound, Some(0))?;
    let guarded = OpBuilder::new().copy_from(source.name().clone()).compare_xattr_equal("colour", "red");
    is_failure(copy.operate(guarded).await, ErrorKind::Exists, Some(1))?;
    let twice = OpBuilder::new().copy_from(source.name().clone()).copy_from(source.name().clone());
    is_failure(copy.operate(twice).await, ErrorKind::Invalid, None)?;
    ensure!(copy.stat().await?.user_version == kept, "nothing of that changed it");
    let largest = limits::OPERATION_PAYLOAD_BYTES_MAX as u64;
    for (size, fits) in [(largest, true), (largest + 1, false)] {
        source.truncate(size).await?;
        let outcome = copy.copy_from(&source).await;
        ensure!(outcome.is_ok() == fits, "{size} bytes: {outcome:?}");
    }
    Ok(())
}

/// Each becomes a copy of the next at the same time: nobody may wait for ever.
async fn copies_in_a_circle_end(cluster: Cluster) -> Result<()> {
    let pool = pool(&cluster).await?;
    let objects: Vec<_> = (0..4).map(|number| pool.object(format!("circle-{number}"))).collect();
    for object in &objects {
        object.write_full("round").await?;
    }
    for _ in 0..10 {
        let copies = (0..4).map(|number| objects[number].copy_from(&objects[(number + 1) % 4]));
        let all = futures::future::try_join_all(copies);
        tokio::time::timeout(Duration::from_secs(60), all).await.context("the copies wait for each other")??;
    }
    objects[0].copy_from(&objects[0]).await?;
    ensure!(objects[0].read_all().await? == "round");
    Ok(())
}

/// The story: metadata that did not fit a record of the journal stopped every OSD that was told to store it.
async fn an_operation_writes_within_its_payload_whatever_it_is(cluster: Cluster) -> Result<()> {
    let pool = pool(&cluster).await?;
    let object = pool.object("much-metadata");
    let value = |length| Bytes::from(vec![7; length]);
    let entry = limits::OMAP_VALUE_BYTES_MAX + 2 + limits::OMAP_ENTRY_FRAMING_BYTES;
    let header = limits::OPERATION_PAYLOAD_BYTES_MAX - 31 * entry;
    let write = |header| {
        let steps = [0..7, 7..14, 14..21, 21..28, 28..31_u8].into_iter();
        let keys = |keys: std::ops::Range<u8>| keys.map(|key| (vec![b'k', key], value(limits::OMAP_VALUE_BYTES_MAX)));
        steps.fold(OpBuilder::new().set_omap_header(value(header)), |op, step| op.omap_set(keys(step).collect()))
    };
    is_failure(object.operate(write(header + 1)).await, ErrorKind::Invalid, None)?;
    is_error(object.stat().await, ErrorKind::NotFound)?;
    object.operate(write(header)).await.map_err(failed)?;
    let add = || OpBuilder::new().call("numeric", "add", r#"{"key":"count","value":"1"}"#);
    let both = add().write_full(value(limits::OPERATION_PAYLOAD_BYTES_MAX));
    is_failure(object.operate(both).await, ErrorKind::Invalid, None).context("with what a method writes")?;
    object.operate(add()).await.map_err(failed)?;
    let look = OpBuilder::new().omap_get_names("", "", 1000).omap_get("", "", 1000);
    let results = object.operate(look).await.map_err(failed)?.results;
    let [SubOpResult::Omap(names), SubOpResult::Omap(page)] = &results[..] else { bail!("{} results", results.len()) };
    ensure!(names.entries.len() == 32 && !names.more && page.entries.len() < 9 && page.more, "pages end at 8 MiB");
    Ok(object.remove().await?)
}

/// Each page is bounded; so is what several bring together.
async fn an_operation_answers_within_its_payload_whatever_it_asks(cluster: Cluster) -> Result<()> {
    let object = pool(&cluster).await?.object("much-to-tell");
    let value = Bytes::from(vec![7; limits::OMAP_VALUE_BYTES_MAX]);
    object.omap_set((0..7_u8).map(|key| (vec![key + 1], value.clone())).collect()).await?;
    let ask = |pages: u32| {
        (0..pages).fold(OpBuilder::new(), |op, page| match page % 2 {
            0 => op.omap_get("", "", 1000),
            _ => op.omap_get_range("", "", 1000),
        })
    };
    ensure!(object.operate(ask(4)).await.map_err(failed)?.results.len() == 4, "28 MiB and some keys");
    is_failure(object.operate(ask(5)).await, ErrorKind::Invalid, Some(4))
}

async fn methods_write_and_answer_within_bounds(cluster: Cluster) -> Result<()> {
    let pool = pool(&cluster).await?;
    let (counter, loud) = (pool.object("long-numbers"), pool.object("loud"));
    // Each answer has as many digits as the largest number.
    let digits = i128::MAX.to_string().len();
    counter.omap_set([(b"key".to_vec(), Bytes::from(i128::MAX.to_string()))].into()).await?;
    let add = |op: OpBuilder, _| op.call("numeric", "add", r#"{"key":"key","value":"0"}"#);
    let fit = limits::CALL_OUTPUTS_REMEMBERED_BYTES_MAX / digits;
    counter.operate((0..fit).fold(OpBuilder::new(), add)).await.map_err(failed)?;
    let outside = (0..=fit).fold(OpBuilder::new(), add);
    is_failure(counter.operate(outside).await, ErrorKind::Invalid, u32::try_from(fit).ok())?;

    let most = limits::CALL_EFFECT_BYTES_MAX;
    for (length, fits) in [(most, true), (most + 1, false)] {
        loud.write_full(vec![b'a'; length]).await?;
        let outcome = loud.call("hello", "turn_it_to_11", "").await;
        ensure!(outcome.is_ok() == fits, "{length} bytes: {outcome:?}");
        let (first, expected) = (loud.read(0..1).await?, if fits { "A" } else { "a" });
        ensure!(first == expected, "{length} bytes begin with {first:?}");
    }
    Ok(())
}

async fn names_are_bounded(cluster: Cluster) -> Result<()> {
    let pool = pool(&cluster).await?;
    let name = |namespace, key, name| ObjectName {
        namespace: vec![b's'; namespace],
        key: vec![b'k'; key],
        name: vec![b'n'; name],
    };
    let (space, key, own) = (limits::NAMESPACE_BYTES_MAX, limits::LOCATOR_KEY_BYTES_MAX, limits::OBJECT_NAME_BYTES_MAX);
    let longest = pool.object_named(name(space, key, own));
    longest.write_full("all names as long as can be").await?;
    let listed: Vec<ObjectName> = pool.objects_of_all_namespaces().try_collect().await?;
    ensure!(listed.contains(longest.name()), "it is listed");
    ensure!(longest.read_all().await? == "all names as long as can be");
    for longer in [name(space + 1, key, own), name(space, key + 1, own), name(space, key, own + 1), name(0, 0, 0)] {
        is_error(pool.object_named(longer).write_full("x").await, ErrorKind::Invalid)?;
    }
    Ok(())
}

async fn a_comparison_names_the_first_byte_that_differs(cluster: Cluster) -> Result<()> {
    let object = pool(&cluster).await?.object("compared");
    object.write_full("0123456789").await?;
    let compare = OpBuilder::new().compare_extent(2, "234x");
    let Err(failure) = object.operate(compare).await else { bail!("other bytes are equal") };
    ensure!(failure.error.message.contains("at offset 5 "), "{}", failure.error);
    Ok(())
}

async fn watchers_are_told(cluster: Cluster) -> Result<()> {
    let object = pool(&cluster).await?.object("watched");
    is_error(object.watch().await, ErrorKind::NotFound)?;
    is_error(object.notify("news", Duration::from_secs(1)).await, ErrorKind::NotFound)?;
    object.write_full("x").await?;
    let version = object.stat().await?.user_version;
    let mut watch = object.watch().await?;
    let watchers = object.watchers().await?;
    ensure!(watchers.len() == 1 && watchers[0].client == cluster.client_id() && watchers[0].cookie == watch.cookie());
    ensure!(object.stat().await?.user_version == version, "who watches changes nothing");
    let ping = OpBuilder::new().sub_op(SubOp::WatchPing { cookie: watch.cookie() });
    object.operate(ping).await.map_err(failed)?;
    let stranger = OpBuilder::new().sub_op(SubOp::WatchPing { cookie: watch.cookie() + 1 });
    is_failure(object.operate(stranger).await, ErrorKind::NotFound, Some(0))?;
    let (told, heard) = tokio::join!(object.notify("news", Duration::from_secs(30)), async {
        let notified = watch.next().await?;
        ensure!(notified.payload() == "news");
        Ok(notified.acknowledge("heard").await?)
    });
    heard?;
    let told = told?;
    ensure!(told.missed.is_empty() && told.answers.len() == 1 && told.answers[0].payload == "heard", "{told:?}");
    let missed = object.notify("nobody listens", Duration::ZERO).await?.missed;
    ensure!(missed == [(cluster.client_id(), watch.cookie())], "{missed:?}");
    watch.unwatch().await?;
    ensure!(object.watchers().await?.is_empty());
    let again = OpBuilder::new().sub_op(SubOp::Unwatch { cookie: 1 });
    object.operate(again.clone()).await.map_err(failed)?;
    let nothing = pool(&cluster).await?.object("never-watched");
    is_failure(nothing.operate(again).await, ErrorKind::NotFound, Some(0))?;
    let two = OpBuilder::new().sub_op(SubOp::Notify { timeout_ms: 0, payload: Bytes::new() }).stat();
    is_failure(object.operate(two).await, ErrorKind::Invalid, None)?;
    let mixed = SubOp::NotifyAcknowledge { notify: 1, cookie: 1, payload: Bytes::new() };
    is_failure(object.operate(OpBuilder::new().sub_op(mixed).stat()).await, ErrorKind::Invalid, None)?;
    Ok(())
}

/// Both sides of what a watch and a notification may be.
async fn watches_are_bounded(cluster: Cluster) -> Result<()> {
    let object = pool(&cluster).await?.object("bounded-watches");
    object.write_full("x").await?;
    let watch = |timeout_ms| SubOp::Watch { cookie: 1, timeout_ms };
    let bytes = |length| Bytes::from(vec![0; length]);
    let notify = |timeout_ms, length| SubOp::Notify { timeout_ms, payload: bytes(length) };
    let hear = |length| SubOp::NotifyAcknowledge { notify: 1, cookie: 1, payload: bytes(length) };
    let (payload, answer) = (limits::NOTIFY_PAYLOAD_BYTES_MAX, limits::NOTIFY_ANSWER_BYTES_MAX);
    for (inside, outside) in [
        (watch(limits::WATCH_TIMEOUT_MS_MIN), watch(limits::WATCH_TIMEOUT_MS_MIN - 1)),
        (watch(limits::WATCH_TIMEOUT_MS_MAX), watch(limits::WATCH_TIMEOUT_MS_MAX + 1)),
        (SubOp::Unwatch { cookie: 1 }, notify(limits::NOTIFY_TIMEOUT_MS_MAX + 1, 0)),
        (notify(limits::NOTIFY_TIMEOUT_MS_MAX, 0), notify(0, payload + 1)),
        (notify(0, payload), hear(answer + 1)),
        (hear(answer), watch(0)),
    ] {
        object.operate(OpBuilder::new().sub_op(inside)).await.map_err(failed)?;
        is_failure(object.operate(OpBuilder::new().sub_op(outside)).await, ErrorKind::Invalid, None)?;
    }
    Ok(())
}

async fn an_object_is_watched_so_many_times(cluster: Cluster) -> Result<()> {
    let object = pool(&cluster).await?.object("crowded");
    object.write_full("x").await?;
    let watch = |cookie: usize| SubOp::Watch { cookie: cookie as u64, timeout_ms: limits::WATCH_TIMEOUT_MS_MAX };
    let cookies: Vec<usize> = (0..limits::WATCHERS_PER_OBJECT_MAX).collect();
    for several in cookies.chunks(limits::SUB_OPERATIONS_MAX) {
        let op = several.iter().fold(OpBuilder::new(), |op, cookie| op.sub_op(watch(*cookie)));
        object.operate(op).await.map_err(failed)?;
    }
    let one_more = OpBuilder::new().sub_op(watch(cookies.len()));
    is_failure(object.operate(one_more).await, ErrorKind::Full, Some(0))?;
    ensure!(object.watchers().await?.len() == cookies.len());
    Ok(object.remove().await?)
}

async fn names(pool: &Pool) -> Result<BTreeSet<String>> {
    let names: Vec<ObjectName> = pool.objects().try_collect().await?;
    let listed = names.len();
    let names: BTreeSet<String> =
        names.into_iter().map(|name| String::from_utf8_lossy(&name.name).into_owned()).collect();
    ensure!(names.len() == listed, "each object is listed once");
    Ok(names)
}

async fn pool_snapshots_are_listed_read_and_gone_back_to(cluster: Cluster) -> Result<()> {
    let pool = cluster.pool("operations-snapshots").await?;
    let layout = StripeLayout { stripe_unit: 4096, stripe_count: 2, object_size: 8192 };
    let striper = pool.striper(layout);
    let bytes =
        |seed: u8| Bytes::from((0..40_000_u32).map(|at| seed.wrapping_add(at.to_le_bytes()[0])).collect::<Vec<_>>());
    for name in ["changed", "kept", "removed"] {
        pool.object(name).write_full("before").await?;
    }
    striper.write_full("striped", bytes(1)).await?;
    let there = names(&pool).await?;
    let snapshot = pool.snapshots().create("monday").await?.id;
    pool.object("changed").write_full("after").await?;
    pool.object("removed").remove().await?;
    pool.object("new").write_full("after").await?;
    striper.write_full("striped", bytes(2)).await?;
    let then = pool.at(snapshot);
    let found = names(&then).await?;
    ensure!(found == there, "at the snapshot there are {found:?}, not {there:?}");
    for name in ["changed", "kept", "removed"] {
        ensure!(then.object(name).read_all().await? == "before", "{name}");
    }
    is_error(then.object("new").read_all().await, ErrorKind::NotFound)?;
    is_error(then.object("kept").write_full("x").await, ErrorKind::Invalid)?;
    let clones = pool.object("changed").clones().await?;
    let kept: Vec<SnapshotId> = clones.iter().map(|clone| clone.clone).collect();
    ensure!(kept == [snapshot, SnapshotId::HEAD], "{clones:?}");
    is_error(pool.object("nothing").clones().await, ErrorKind::NotFound)?;
    for name in ["changed", "kept", "removed", "new"] {
        pool.object(name).rollback(snapshot).await?;
    }
    striper.rollback("striped", snapshot).await?;
    ensure!(names(&pool).await?.intersection(&there).count() >= 4, "what was there is there again");
    ensure!(striper.read("striped", 0..50_000).await? == bytes(1));
    is_error(pool.object("new").stat().await, ErrorKind::NotFound)?;
    let late = OpBuilder::new().append("x").rollback(snapshot);
    is_failure(pool.object("kept").operate(late).await, ErrorKind::Invalid, None)?;
    let guarded = OpBuilder::new().rollback(snapshot).append("x").compare_xattr_equal("colour", "red");
    is_failure(pool.object("kept").operate(guarded).await, ErrorKind::Exists, Some(2))?;
    pool.snapshots().remove("monday").await?;
    is_error(pool.object("kept").rollback(snapshot).await, ErrorKind::NotFound)?;
    let gone: client::Result<Vec<ObjectName>> = then.objects().try_collect().await;
    is_error(gone, ErrorKind::NotFound)
}

async fn own_snapshots_are_preserved(cluster: Cluster) -> Result<()> {
    let pool = cluster.pool("operations-own-snapshots").await?;
    let object = pool.object("disk");
    object.write_full("first").await?;
    let snapshot = pool.self_managed_snapshots().create().await?;
    let mut context = SnapshotContext::default();
    context.add(snapshot)?;
    let write = OpBuilder::new().write_full("second").snapshot_context(&context);
    object.operate(write).await.map_err(failed)?;
    ensure!(object.at(snapshot).read_all().await? == "first");
    pool.object("copy").copy_from(&object.at(snapshot)).await?;
    ensure!(pool.object("copy").read_all().await? == "first", "a copy of what it was");
    object.rollback(snapshot).await?;
    ensure!(object.read_all().await? == "first");
    let never = SnapshotId(snapshot.0 + 1000);
    is_error(object.rollback(never).await, ErrorKind::NotFound)?;
    is_error(object.copy_from(&object.at(never)).await, ErrorKind::NotFound)
}

/// The table of operations says which; each is refused as a whole, and changes nothing.
async fn some_steps_do_not_go_together(cluster: Cluster) -> Result<()> {
    let pool = cluster.pool("operations-own-snapshots").await?;
    let object = pool.object("particular");
    object.write_full("as it was").await?;
    let snapshot = pool.self_managed_snapshots().create().await?;
    let source = object.name().clone();
    let list = SubOp::ListSnapshots { after: SnapshotId(0) };
    let append = || OpBuilder::new().append("x");
    for refused in [
        append().get_xattr("none").may_fail().call("hello", "say_hello", ""),
        append().copy_from(source.clone()).call("hello", "say_hello", ""),
        OpBuilder::new().rollback(snapshot).copy_from(source),
        OpBuilder::new().rollback(snapshot).call("hello", "say_hello", ""),
        OpBuilder::new().rollback(snapshot).rollback(snapshot),
        append().sub_op(list),
    ] {
        is_failure(object.operate(refused).await, ErrorKind::Invalid, None)?;
    }
    ensure!(object.read_all().await? == "as it was");
    Ok(())
}

async fn clones_are_trimmed_by_their_group_alone(cluster: Cluster) -> Result<()> {
    let object = pool(&cluster).await?.object("trimmed");
    let trim = SubOp::TrimClone { clone: SnapshotId(1), snapshot: SnapshotId(1), cloned_at: types::LogVersion::ZERO };
    is_failure(object.operate(OpBuilder::new().sub_op(trim)).await, ErrorKind::Invalid, None)
}

async fn listings_know_namespaces_and_locator_keys(cluster: Cluster) -> Result<()> {
    let pool = pool(&cluster).await?;
    let (red, blue) = (pool.namespace("red"), pool.namespace("blue"));
    let located = ObjectName { namespace: b"red".to_vec(), key: b"near".to_vec(), name: b"located".to_vec() };
    for name in ["one", "two"] {
        red.object(name).write_full(name).await?;
    }
    blue.object("one").write_full("another").await?;
    pool.object_named(located.clone()).write_full("by its key").await?;
    let expected = ["located", "one", "two"].map(str::to_owned).into();
    ensure!(names(&red).await? == expected);
    ensure!(names(&blue).await? == ["one".to_owned()].into());
    ensure!(red.object("one").read_all().await? == "one" && blue.object("one").read_all().await? == "another");
    ensure!(pool.object_named(located.clone()).read_all().await? == "by its key");
    is_error(red.object("located").stat().await, ErrorKind::NotFound).context("a locator key is part of the name")?;
    let all: Vec<ObjectName> = pool.objects_of_all_namespaces().try_collect().await?;
    ensure!(all.contains(&located) && all.iter().filter(|name| name.name == b"one").count() == 2);
    Ok(())
}

async fn placement_groups_are_asked(cluster: Cluster) -> Result<()> {
    let pool = pool(&cluster).await?.id();
    let pg = PgId { pool, seed: 1 };
    cluster.request_scrub(pg, ScrubRequest::Scrub).await?;
    ensure!(cluster.inconsistent_objects(pg).await?.objects.is_empty());
    let state: serde_json::Value = serde_json::from_slice(&cluster.query_pg(pg).await?)?;
    ensure!(state.is_object(), "{state}");
    ensure!(cluster.mark_unfound_lost(pg, UnfoundAction::Revert).await? == 0, "every object has its copies");
    cluster.request_recovery(pg, RecoveryRequest::ForceRecovery).await?;
    cluster.request_recovery(pg, RecoveryRequest::CancelForceRecovery).await?;
    let none = PgId { pool, seed: 8 };
    is_error(cluster.query_pg(none).await, ErrorKind::NotFound)?;
    is_error(cluster.request_scrub(none, ScrubRequest::Scrub).await, ErrorKind::NotFound)
}
