//! Types of other crates that users of this one meet, each with an example of where.

/// How an object is going to be used.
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

/// Which checksum [`OpBuilder::checksum`](crate::OpBuilder::checksum) asks for.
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

/// What [`Object::clones`](crate::Object::clones) lists.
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

/// What the monitors answer to [`Cluster::command`](crate::Cluster::command).
///
/// ```
/// # testing::run(async |pool| {
/// let answer = pool.cluster().command("osd pool ls", client::CommandArguments::new(), "").await?;
/// assert!(answer.output.starts_with(b"["), "most answer in JSON");
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use wire::CommandAnswer;

/// The key of a client, when no keyring is to be read.
///
/// ```
/// let secret: client::EntityKey = "paWlpaWlpaWlpaWlpaWlpaWlpaWlpaWlpaWlpaWlpaU=".parse()?;
/// assert_eq!(format!("{secret:?}"), "EntityKey(hidden)");
/// # Ok::<(), client::Error>(())
/// ```
#[doc(inline)]
pub use auth::EntityKey;

/// What an administrator gives a new host: `ika auth join-token` makes it.
///
/// ```
/// let cut_off = "ika-join-1-AQEB".parse::<client::JoinToken>();
/// assert_eq!(cut_off.unwrap_err().kind, client::ErrorKind::Invalid);
/// ```
#[doc(inline)]
pub use auth::JoinToken;

/// How a guard compares.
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

/// In what copies differ.
///
/// ```
/// let found = client::InconsistencyFlags::SIZE_MISMATCH.with(client::InconsistencyFlags::READ_ERROR);
/// assert_eq!(found.names().collect::<Vec<_>>(), ["read_error", "size_mismatch"]);
/// ```
#[doc(inline)]
pub use wire::InconsistencyFlags;

/// One member's copy of an inconsistent object.
///
/// ```
/// # testing::run(async |pool| {
/// let pg = client::PgId { pool: pool.id(), seed: 0 };
/// for object in pool.cluster().inconsistent_objects(pg).await?.objects {
///     let damaged = |copy: &&client::InconsistentCopy| copy.digest.is_none();
///     println!("{} has {} copies that cannot be read", object.object, object.copies.iter().filter(damaged).count());
/// }
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use wire::InconsistentCopy;

/// An object whose copies a scrub found to differ.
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

/// What one watcher answered to a notification.
///
/// ```
/// # testing::run(async |pool| {
/// # let news = pool.object("news");
/// # news.write_full("").await?;
/// let mut watch = news.watch().await?;
/// let tell = news.notify("it rains", std::time::Duration::from_secs(30));
/// let hear = async { watch.next().await?.acknowledge("umbrella").await };
/// let (told, ()) = futures::try_join!(tell, hear)?;
/// let answer: &client::NotifyAnswer = &told.answers[0];
/// assert_eq!(answer.payload, "umbrella");
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use wire::NotifyAnswer;

/// Why an operation of several steps did nothing, and which step is to blame.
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

/// What an operation of several steps came to.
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

/// Which placement groups recover first.
///
/// ```
/// # testing::run(async |pool| {
/// let pg = client::PgId { pool: pool.id(), seed: 0 };
/// pool.cluster().order_recovery(pg, client::RecoveryOrder::ForceRecovery).await?;
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use wire::RecoveryOrder;

/// Which scrub a placement group shall have.
///
/// ```
/// # testing::run(async |pool| {
/// let pg = client::PgId { pool: pool.id(), seed: 0 };
/// pool.cluster().order_scrub(pg, client::ScrubOrder::DeepScrub).await?;
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use wire::ScrubOrder;

/// A step of an operation, for those who put operations together from data; [`OpBuilder`](crate::OpBuilder) has a function for
/// each that is of use.
///
/// ```
/// # testing::run(async |pool| {
/// let steps = vec![client::SubOp::AssertVersion(0), client::SubOp::Append("new".into())];
/// let operation = steps.into_iter().fold(pool.object("x").update(), client::OpBuilder::step);
/// operation.run().await?;
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use wire::SubOp;

/// What one step of an operation answers.
///
/// ```
/// # testing::run(async |pool| {
/// # pool.object("x").write_full("bytes").await?;
/// let success = pool.object("x").update().stat().read(0..5).run().await?;
/// let [client::SubOpResult::Stat { size, .. }, client::SubOpResult::Data(bytes)] = &success.results[..] else {
///     panic!("other steps than these have other results");
/// };
/// assert_eq!((*size, &bytes[..]), (5, &b"bytes"[..]));
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use wire::SubOpResult;

/// What becomes of objects that are given up.
///
/// ```
/// # testing::run(async |pool| {
/// let pg = client::PgId { pool: pool.id(), seed: 0 };
/// let given_up = pool.cluster().mark_unfound_lost(pg, client::UnfoundFate::Revert).await?;
/// assert_eq!(given_up, 0, "every object has its copies");
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use wire::UnfoundFate;

/// Who watches an object.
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

/// Why something failed: a sentence, and a kind that says what to do.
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

/// What the caller can do about an error.
///
/// ```
/// # testing::run(async |pool| {
/// # use client::ErrorKind;
/// let patient = pool.object("note").update().append("x").timeout(std::time::Duration::from_secs(30));
/// match patient.run().await.map_err(|failure| failure.error.kind) {
///     Ok(_) => println!("written"),
///     Err(ErrorKind::Retry) => println!("perhaps written: try again later"),
///     Err(other) => panic!("{other}"),
/// }
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use types::ErrorKind;

/// The whole name of an object.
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

/// A part of an omap.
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

/// The number of a placement group.
///
/// ```
/// let pg: client::PgId = "3.1f".parse()?;
/// assert_eq!(pg.seed, 0x1f);
/// # Ok::<(), client::Error>(())
/// ```
#[doc(inline)]
pub use types::PgId;

/// The result of what can fail with an [`Error`](crate::Error).
///
/// ```
/// async fn greet(pool: &client::Pool) -> client::Result<()> {
///     pool.object("greeting").write_full("hello").await
/// }
/// # testing::run(async |pool| greet(&pool).await);
/// ```
#[doc(inline)]
pub use types::Result;

/// The number of a snapshot.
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

/// All attributes of an object.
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
