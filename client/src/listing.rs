//! Listing a pool: a page at a time, several parts of it at once.
//!
//! Objects have an order, by hash, which does not change when placement groups are split or merged; each group holds one
//! range of it. A walk goes from one place in that order to another and asks whoever holds the place where it is.
//!
//! Invariant: a page counts only if the pool did not change while it was made; so it is of the group that was meant.

use client_ops::Target;
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use serde::{Deserialize, Serialize};
use types::{Cursor, Error, ObjectName, PgId, PgRange, Result, SnapshotId, limits};
use wire::{SubOp, SubOpResult};

use crate::{Pool, object::unexpected, submit::Terms};

/// Parts of a pool that are listed at once: enough to keep every OSD of a small cluster busy, few enough that the pages
/// held are 8,000 names at most.
const WALKS_AT_ONCE: u32 = 8;

/// Names in one page.
const PAGE_NAMES: u32 = 1000;
const _: () = assert!(PAGE_NAMES as usize == limits::PAGE_KEYS_MAX, "a page is as large as it may be");

/// A range of a pool's hash order, for listing the pool with several workers. A slice can be serialized and sent to
/// another process. An object always belongs to the same slice.
///
/// ```
/// # testing::run(async |pool| {
/// use client::Slice;
/// use futures::{TryStreamExt, future::try_join_all};
///
/// # for name in ["a", "b", "c"] { pool.object(name).write_full("").await?; }
/// let count = async |slice| pool.objects_in(slice).try_fold(0, async |count, _| Ok(count + 1)).await;
/// let counts = try_join_all(Slice::ALL.split(4).into_iter().map(count)).await?;
/// assert_eq!(counts.iter().sum::<u64>(), 3);
/// # Ok(())
/// # });
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Slice {
    /// A bit-reversed hash.
    begin: u64,
    /// Exclusive.
    end: u64,
}

impl Slice {
    /// The whole pool.
    pub const ALL: Self = Self { begin: 0, end: 1 << u32::BITS };

    /// Splits the slice into `count` slices with about the same number of objects each.
    pub fn split(self, count: u32) -> Vec<Self> {
        let count = u64::from(count.max(1));
        let cut = |index| self.begin + self.end.saturating_sub(self.begin) * index / count;
        let parts = (0..count).map(|index| Self { begin: cut(index), end: cut(index + 1) });
        parts.filter(|part| part.begin < part.end).collect()
    }
}

impl Pool {
    /// Lists the objects in this handle's namespace, in no particular order. A handle from [`Pool::at`] lists the
    /// objects of its snapshot.
    ///
    /// An object that exists for the whole duration of the listing is returned exactly once, even if the cluster
    /// changes.
    ///
    /// ```
    /// # testing::run(async |pool| {
    /// use futures::TryStreamExt;
    ///
    /// pool.object("greeting").write_full("hello").await?;
    /// let mut names = pool.objects();
    /// while let Some(name) = names.try_next().await? {
    ///     assert_eq!(pool.object_named(name).read_all().await?, "hello");
    /// }
    /// # Ok(())
    /// # });
    /// ```
    pub fn objects(&self) -> BoxStream<'static, Result<ObjectName>> {
        self.list(Some(self.namespace_bytes().to_vec()))
    }

    /// Lists the objects in all namespaces, with the guarantees of [`Pool::objects`].
    pub fn objects_of_all_namespaces(&self) -> BoxStream<'static, Result<ObjectName>> {
        self.list(None)
    }

    /// Lists the objects of this handle's namespace in one [`Slice`] of the pool.
    pub fn objects_in(&self, slice: Slice) -> BoxStream<'static, Result<ObjectName>> {
        Walk { pool: self.clone(), slice, namespace: Some(self.namespace_bytes().to_vec()) }.names().boxed()
    }

    /// Lists the objects of one placement group (PG), in all namespaces and in hash order.
    pub fn objects_in_pg(&self, pg: PgId) -> BoxStream<'static, Result<ObjectName>> {
        let pool = self.clone();
        let pages = stream::try_unfold(Some(Cursor::Start), move |place| {
            let pool = pool.clone();
            async move {
                match place {
                    Some(place) => pool.list_page(pg, place, None, PAGE_NAMES).await.map(Some),
                    None => Ok(None),
                }
            }
        });
        pages.map_ok(|names| stream::iter(names.into_iter().map(Ok))).try_flatten().boxed()
    }

    /// Lists up to `names_max` objects (at most 1,000) from a position in hash order, and returns the position of the
    /// next page, or `None` at the end of the pool. A page can be empty before the end. `None` as the `namespace`
    /// selects all namespaces.
    pub async fn list_from(
        &self,
        begin: Cursor,
        namespace: Option<Vec<u8>>,
        names_max: u32,
    ) -> Result<(Vec<ObjectName>, Option<Cursor>)> {
        let walk = Walk { pool: self.clone(), slice: Slice::ALL, namespace };
        walk.page(begin.max(walk.place(0)), names_max.clamp(1, PAGE_NAMES)).await
    }

    fn list(&self, namespace: Option<Vec<u8>>) -> BoxStream<'static, Result<ObjectName>> {
        // As many parts as groups at most, cut where groups are.
        let groups = self.map().map().pools.get(&self.id()).map_or(1, |pool| pool.pg_num.max(1));
        let walks = (1 << groups.ilog2()).min(WALKS_AT_ONCE);
        let pool = self.clone();
        stream::iter(Slice::ALL.split(walks))
            .map(move |slice| Walk { pool: pool.clone(), slice, namespace: namespace.clone() }.names())
            .flatten_unordered(None)
            .boxed()
    }

    async fn list_page(
        &self,
        pg: PgId,
        begin: Cursor,
        namespace: Option<Vec<u8>>,
        objects_max: u32,
    ) -> Result<(Vec<ObjectName>, Option<Cursor>)> {
        let read = self.snapshot();
        if read != SnapshotId::HEAD {
            self.know_snapshot(read).await?;
        }
        let list = SubOp::ListObjects { begin, namespace, objects_max };
        let terms = Terms { read, ..Terms::default() };
        let submitter = self.submitter();
        let outcome = submitter.submit(submitter.describe(self.id(), Target::Pg(pg), vec![list], terms)).await;
        let failed = |failure| Error::from(failure).context(format_args!("list {}", self.name()));
        match outcome.map_err(failed)?.results.pop() {
            Some(SubOpResult::List { names, next }) => Ok((names, next)),
            _ => Err(unexpected(pg)),
        }
    }
}

/// One way through a part of a pool.
#[derive(Clone)]
struct Walk {
    pool: Pool,
    slice: Slice,
    /// All of them when it is not said.
    namespace: Option<Vec<u8>>,
}

impl Walk {
    fn names(self) -> BoxStream<'static, Result<ObjectName>> {
        let begin = self.place(self.slice.begin);
        let pages = stream::try_unfold(Some(begin), move |place| {
            let walk = self.clone();
            async move {
                match place {
                    Some(place) => walk.page(place, PAGE_NAMES).await.map(Some),
                    None => Ok(None),
                }
            }
        });
        pages.map_ok(|names| stream::iter(names.into_iter().map(Ok))).try_flatten().boxed()
    }

    fn place(&self, reversed_hash: u64) -> Cursor {
        match u32::try_from(reversed_hash) {
            Ok(reversed_hash) => Cursor::before_hash(self.pool.id(), reversed_hash),
            Err(_) => Cursor::after_pool(self.pool.id()),
        }
    }

    /// Names from this place on, and where the next page begins.
    async fn page(&self, begin: Cursor, names_max: u32) -> Result<(Vec<ObjectName>, Option<Cursor>)> {
        loop {
            let Cursor::Before(first) = &begin else { return Ok((Vec::new(), None)) };
            let map = self.pool.map();
            let meant = self.pool.in_map(map.map())?;
            let pg = meant.pg_of_hash(first.hash);
            let page = self.pool.list_page(pg, begin.clone(), self.namespace.clone(), names_max).await;
            // Also when there is no such group any more: another one has its objects since a merge.
            if self.pool.in_map(self.pool.map().map())?.changed != meant.changed {
                continue;
            }
            let (mut names, next) = page?;
            let next = next.unwrap_or_else(|| PgRange::of(pg, meant.pg_num).end());
            let end = self.place(self.slice.end);
            if next < end {
                return Ok((names, Some(next)));
            }
            if next > end {
                names.retain(|name| u64::from(meant.object_hash_of(name).reverse_bits()) < self.slice.end);
            }
            return Ok((names, None));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_cover_the_whole_without_overlap() {
        for count in [0, 1, 2, 3, 7, 1000, u32::MAX >> 12] {
            let parts = Slice::ALL.split(count);
            assert_eq!(parts.len(), usize::try_from(count.max(1)).unwrap());
            assert_eq!((parts[0].begin, parts[parts.len() - 1].end), (Slice::ALL.begin, Slice::ALL.end));
            assert!(parts.windows(2).all(|pair| pair[0].end == pair[1].begin));
        }
        let smallest = Slice { begin: 5, end: 7 };
        assert_eq!(smallest.split(100), [Slice { begin: 5, end: 6 }, Slice { begin: 6, end: 7 }]);
    }
}
