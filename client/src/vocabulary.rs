//! Types from other crates that appear in the public API, each with an example.

/// A hint about the expected size and access pattern of an object.
///
/// ```
/// # testing::run(async |pool| {
/// let hint = client::AllocationHint { object_bytes: 4 << 20, write_bytes: 64 << 10, flags: 16 };
/// pool.object("journal").update().set_allocation_hint(hint).append("first line").run().await?;
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use wire::AllocationHint;

/// The algorithm for [`OpBuilder::checksum`](crate::OpBuilder::checksum).
///
/// ```
/// # testing::run(async |pool| {
/// # pool.object("abc").write_full("abc").await?;
/// let sum = pool.object("abc").update().checksum(client::ChecksumKind::XxHash32, 0, 0..3, 0).run().await?;
/// assert_eq!(sum.results, [client::SubOpResult::Data(0x32d1_53ff_u32.to_le_bytes().to_vec().into())]);
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use wire::ChecksumKind;

/// One entry in the result of [`Object::clones`](crate::Object::clones).
///
/// ```
/// # testing::run(async |pool| {
/// let note = pool.object("note");
/// note.write_full("first").await?;
/// let monday = pool.snapshots().create("monday").await?;
/// note.write_full("the second").await?;
/// let kept: Vec<client::CloneRecord> = note.clones().await?;
/// assert_eq!((kept[0].clone, kept[0].size), (monday.id, 5));
/// assert_eq!((kept[1].clone, kept[1].size), (client::SnapshotId::HEAD, 10));
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use wire::CloneRecord;

/// The monitors' reply to [`Cluster::command`](crate::Cluster::command).
///
/// ```
/// # testing::run(async |pool| {
/// let reply = pool.cluster().command("osd pool ls", client::CommandArguments::new(), "").await?;
/// assert!(reply.output.starts_with(b"["), "most commands return JSON");
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use wire::CommandAnswer as CommandReply;

/// The secret key of a client, for programs that do not read a keyring.
///
/// ```
/// let secret: client::EntityKey = "paWlpaWlpaWlpaWlpaWlpaWlpaWlpaWlpaWlpaWlpaU=".parse()?;
/// assert_eq!(format!("{secret:?}"), "EntityKey(hidden)");
/// # Ok::<(), client::Error>(())
/// ```
#[doc(inline)]
pub use auth::EntityKey;

/// A token that lets a new host join the cluster. `ika auth join-token` creates one.
///
/// ```
/// let truncated = "ika-join-1-AQEB".parse::<client::JoinToken>();
/// assert_eq!(truncated.unwrap_err().kind, client::ErrorKind::Invalid);
/// ```
#[doc(inline)]
pub use auth::JoinToken;

/// The comparison operator of a guard.
///
/// ```
/// # testing::run(async |pool| {
/// let child = pool.object("child");
/// child.set_xattr("age", "5").await?;
/// child.update().compare_xattr_number("age", client::Comparison::Less, 6).append("plays").run().await?;
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use wire::Comparison;

/// The ways in which the replicas of an object differ.
///
/// ```
/// let found = client::InconsistencyFlags::SIZE_MISMATCH.with(client::InconsistencyFlags::READ_ERROR);
/// assert_eq!(found.names().collect::<Vec<_>>(), ["read_error", "size_mismatch"]);
/// ```
#[doc(inline)]
pub use wire::InconsistencyFlags;

/// One OSD's replica of an inconsistent object.
///
/// ```
/// # testing::run(async |pool| {
/// let pg = client::PgId { pool: pool.id(), seed: 0 };
/// for object in pool.cluster().inconsistent_objects(pg).await?.objects {
///     let damaged = |copy: &&client::InconsistentReplica| copy.digest.is_none();
///     println!("{} has {} unreadable replicas", object.object, object.copies.iter().filter(damaged).count());
/// }
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use wire::InconsistentCopy as InconsistentReplica;

/// An object whose replicas differ, as found by a scrub.
///
/// ```
/// # testing::run(async |pool| {
/// let pg = client::PgId { pool: pool.id(), seed: 0 };
/// let found: Vec<client::InconsistentObject> = pool.cluster().inconsistent_objects(pg).await?.objects;
/// assert!(found.is_empty());
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use wire::InconsistentObject;

/// One watcher's reply to a notification.
///
/// ```
/// # testing::run(async |pool| {
/// # let news = pool.object("news");
/// # news.write_full("").await?;
/// let mut watch = news.watch().await?;
/// let notify = news.notify("it rains", std::time::Duration::from_secs(30));
/// let receive = async { watch.next().await?.acknowledge("umbrella").await };
/// let (outcome, ()) = futures::try_join!(notify, receive)?;
/// let reply: &client::NotifyReply = &outcome.answers[0];
/// assert_eq!(reply.payload, "umbrella");
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use wire::NotifyAnswer as NotifyReply;

/// The error of a failed operation, and the index of the sub-operation that caused it.
///
/// ```
/// # testing::run(async |pool| {
/// # pool.object("once").write_full("").await?;
/// let failure: client::OpFailure = pool.object("once").update().append("x").create_exclusive().run().await.unwrap_err();
/// assert_eq!((failure.step, failure.error.kind), (Some(1), client::ErrorKind::Exists));
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use wire::OpFailure;

/// The results of a successful operation.
///
/// ```
/// # testing::run(async |pool| {
/// let success: client::OpSuccess = pool.object("x").update().create().append("bytes").run().await?;
/// assert_eq!(success.results.len(), 2);
/// pool.object("x").update().assert_version(success.user_version).append(" and more").run().await?;
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use wire::OpSuccess;

/// A request to prioritize the recovery or backfill of a placement group, or to cancel that.
///
/// ```
/// # testing::run(async |pool| {
/// let pg = client::PgId { pool: pool.id(), seed: 0 };
/// pool.cluster().request_recovery(pg, client::RecoveryRequest::ForceRecovery).await?;
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use wire::RecoveryOrder as RecoveryRequest;

/// The kind of scrub to run on a placement group.
///
/// ```
/// # testing::run(async |pool| {
/// let pg = client::PgId { pool: pool.id(), seed: 0 };
/// pool.cluster().request_scrub(pg, client::ScrubRequest::DeepScrub).await?;
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use wire::ScrubOrder as ScrubRequest;

/// A sub-operation, for programs that build operations from data. [`OpBuilder`](crate::OpBuilder) has a method for each
/// common sub-operation.
///
/// ```
/// # testing::run(async |pool| {
/// let sub_ops = vec![client::SubOp::AssertVersion(0), client::SubOp::Append("new".into())];
/// let operation = sub_ops.into_iter().fold(pool.object("x").update(), client::OpBuilder::sub_op);
/// operation.run().await?;
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use wire::SubOp;

/// The result of one sub-operation.
///
/// ```
/// # testing::run(async |pool| {
/// # pool.object("x").write_full("bytes").await?;
/// let success = pool.object("x").update().stat().read(0..5).run().await?;
/// let [client::SubOpResult::Stat { size, .. }, client::SubOpResult::Data(bytes)] = &success.results[..] else {
///     panic!("unexpected result types");
/// };
/// assert_eq!((*size, &bytes[..]), (5, &b"bytes"[..]));
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use wire::SubOpResult;

/// What to do with unfound objects that are marked lost.
///
/// ```
/// # testing::run(async |pool| {
/// let pg = client::PgId { pool: pool.id(), seed: 0 };
/// let lost = pool.cluster().mark_unfound_lost(pg, client::UnfoundAction::Revert).await?;
/// assert_eq!(lost, 0, "no object is unfound");
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use wire::UnfoundFate as UnfoundAction;

/// A client's watch on an object.
///
/// ```
/// # testing::run(async |pool| {
/// # pool.object("news").write_full("").await?;
/// let watch = pool.object("news").watch().await?;
/// let watchers: Vec<client::Watcher> = pool.object("news").watchers().await?;
/// assert_eq!((watchers[0].client, watchers[0].cookie), (pool.cluster().client_id(), watch.cookie()));
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use wire::Watcher;

/// An error: a message for people, and a kind for programs to act on.
///
/// ```
/// # testing::run(async |pool| {
/// let error: client::Error = pool.object("nothing").read_all().await.unwrap_err();
/// println!("{error}");
/// assert_eq!(error.kind, client::ErrorKind::NotFound);
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use types::Error;

/// The exact cause of an error whose kind has several.
///
/// ```
/// use client::{Error, ErrorCode, ErrorKind};
/// let error = Error::coded(ErrorCode::LockBusy, "client 7 holds the lock");
/// assert_eq!((error.kind, error.code()), (ErrorKind::Exists, Some(ErrorCode::LockBusy)));
/// ```
#[doc(inline)]
pub use types::ErrorCode;

/// The category of an error, which tells the caller how to react.
///
/// ```
/// # testing::run(async |pool| {
/// # use client::ErrorKind;
/// let append = pool.object("note").update().append("x").timeout(std::time::Duration::from_secs(30));
/// match append.run().await.map_err(|failure| failure.error.kind) {
///     Ok(_) => println!("written"),
///     Err(ErrorKind::Retry) => println!("possibly written: try again later"),
///     Err(other) => panic!("{other}"),
/// }
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use types::ErrorKind;

/// The full name of an object: namespace, locator key and name.
///
/// ```
/// # testing::run(async |pool| {
/// let name = client::ObjectName { namespace: b"red".to_vec(), key: Vec::new(), name: b"apple".to_vec() };
/// pool.object_named(name).write_full("sweet").await?;
/// assert_eq!(pool.namespace("red").object("apple").read_all().await?, "sweet");
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use types::ObjectName;

/// One page of omap entries.
///
/// ```
/// # testing::run(async |pool| {
/// let index = pool.object("index");
/// index.omap_set([(b"a".to_vec(), "1".into()), (b"b".to_vec(), "2".into())].into()).await?;
/// let page: client::OmapPage = index.omap_page("", "", 1).await?;
/// assert_eq!((page.entries, page.more), (vec![(b"a".to_vec(), "1".into())], true));
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use types::OmapPage;

/// The ID of a placement group (PG).
///
/// ```
/// let pg: client::PgId = "3.1f".parse()?;
/// assert_eq!(pg.seed, 0x1f);
/// # Ok::<(), client::Error>(())
/// ```
#[doc(inline)]
pub use types::PgId;

/// A result whose error type defaults to [`Error`](crate::Error).
///
/// ```
/// async fn greet(pool: &client::Pool) -> client::Result<()> {
///     pool.object("greeting").write_full("hello").await
/// }
/// # testing::run(async |pool| greet(&pool).await);
/// ```
#[doc(inline)]
pub use types::Result;

/// The ID of a snapshot.
///
/// ```
/// # testing::run(async |pool| {
/// # pool.object("note").write_full("first").await?;
/// let monday: client::SnapshotId = pool.snapshots().create("monday").await?.id;
/// pool.object("note").write_full("second").await?;
/// assert_eq!(pool.object("note").at(monday).read_all().await?, "first");
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use types::SnapshotId;

/// The extended attributes (xattrs) of an object, by name.
///
/// ```
/// # testing::run(async |pool| {
/// pool.object("sky").set_xattr("colour", "blue").await?;
/// let xattrs: client::XattrMap = pool.object("sky").xattrs().await?;
/// assert_eq!(xattrs[&b"colour"[..]], "blue");
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use types::XattrMap;

/// The cluster map of one epoch.
///
/// ```
/// # testing::run(async |pool| {
/// let map: std::sync::Arc<client::PublishedMap> = pool.cluster().map();
/// assert!(map.map().osds.values().all(|osd| osd.up));
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use map::PublishedMap;
