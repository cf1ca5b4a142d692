//! Listing a pool's objects in hash order, with an iterator or between cursors.

use std::{
    collections::VecDeque,
    ffi::c_int,
    sync::{Arc, Mutex},
};

use client::ObjectName;
use types::{Cursor, ObjectId, PoolId, ShardId, SnapshotId};

use super::ioctx::{Io, IoContext, View};
use crate::{
    callbacks::lock,
    errno::{Errno, Result, fit},
    pointers::{Buffer, Handle, Input, Out, Text, terminated},
};

/// `rados_list_ctx_t`.
pub(crate) type List = Handle<Mutex<Listing>>;
/// `rados_object_list_cursor`. The first position is the pool's lowest hash, and the last is `Cursor::End`.
pub(crate) type Position = Handle<Mutex<Cursor>>;

impl Position {
    fn at(cursor: Cursor) -> Self {
        Self::new(Mutex::new(cursor))
    }

    fn cursor(self) -> Result<Cursor> {
        Ok(lock(&*self.get()?).clone())
    }
}

pub(crate) struct Listing {
    io: Arc<IoContext>,
    /// The context's settings when the listing began.
    view: View,
    /// Each object with the position just before it.
    page: VecDeque<(Cursor, ObjectName)>,
    next_page: Cursor,
    /// Just before the object that was returned last, or the target of the last seek.
    current: Cursor,
    /// The name, locator key and namespace that the caller has pointers to.
    lent: [Vec<u8>; 3],
    page_size: u32,
}

impl Listing {
    fn new(io: Io, begin: Option<Cursor>, page_size: u32) -> Result<Self> {
        let io = io.get()?;
        let view = io.view();
        let begin = begin.unwrap_or_else(|| Cursor::before_hash(view.pool.id(), 0));
        let (page, lent) = Default::default();
        Ok(Self { io, view, page, next_page: begin.clone(), current: begin, lent, page_size })
    }

    fn seek(&mut self, position: Cursor) -> u32 {
        self.page.clear();
        (self.next_page, self.current) = (position.clone(), position);
        self.hash()
    }

    fn hash(&self) -> u32 {
        match &self.current {
            Cursor::Before(object) => object.hash,
            Cursor::Start | Cursor::End => 0,
        }
    }

    /// The position of the first object that has not been returned.
    fn upcoming(&self) -> &Cursor {
        self.page.front().map_or(&self.next_page, |(position, _)| position)
    }

    fn next(&mut self, end: &Cursor) -> Result<Option<ObjectName>> {
        while self.page.is_empty() && self.next_page < *end {
            self.fetch()?;
        }
        let Some((position, name)) = self.page.pop_front_if(|(position, _)| *position < *end) else { return Ok(None) };
        self.current = position;
        Ok(Some(name))
    }

    fn fetch(&mut self) -> Result<()> {
        let (connection, pool) = (&self.io.connection, &self.view.pool);
        let page = pool.list_from(self.next_page.clone(), self.view.listed_namespace(), self.page_size);
        let (names, next) = connection.block_on(connection.osd_request(page))??;
        let map = connection.cluster.map();
        let placement = map.map().pools.get(&pool.id()).ok_or(Errno::NOT_FOUND)?;
        self.page =
            names.into_iter().map(|name| (before(pool.id(), placement.object_hash_of(&name), &name), name)).collect();
        self.next_page = next.unwrap_or(Cursor::End);
        Ok(())
    }
}

/// The position before an object and all its clones.
fn before(pool: PoolId, hash: u32, name: &ObjectName) -> Cursor {
    let head = ObjectId::head(pool, hash, name.clone());
    Cursor::Before(ObjectId { snapshot: SnapshotId(0), generation: 0, shard: ShardId(i8::MIN), ..head })
}

fn next(list: List, pointers: [Out<Text>; 3], lengths: [Out<usize>; 3]) -> Result<c_int> {
    let list = list.get()?;
    let mut listing = lock(&list);
    // `ENOENT` means the end of the listing, so it cannot also report a pool or snapshot that was removed.
    let name = listing.next(&Cursor::End).map_err(|errno| if errno == Errno::NOT_FOUND { Errno::IO } else { errno })?;
    let name = name.ok_or(Errno::NOT_FOUND)?;
    listing.lent = [&name.name, &name.key, &name.namespace].map(|part| terminated(part));
    for ((pointer, length), part) in pointers.into_iter().zip(lengths).zip(&listing.lent) {
        pointer.set(Text::lend(part));
        length.set(part.len() - 1);
    }
    if name.key.is_empty() {
        pointers[1].set(Text::NULL);
    }
    Ok(0)
}

/// `rados_object_list_item`.
#[repr(C)]
#[derive(Clone, Copy)]
pub(crate) struct ListItem {
    oid_length: usize,
    oid: Buffer,
    nspace_length: usize,
    nspace: Buffer,
    locator_length: usize,
    locator: Buffer,
}

impl ListItem {
    fn new(name: &ObjectName) -> Result<Self> {
        Ok(Self {
            oid_length: name.name.len(),
            oid: Buffer::allocate(&name.name)?,
            nspace_length: name.namespace.len(),
            nspace: Buffer::allocate(&name.namespace)?,
            locator_length: name.key.len(),
            locator: Buffer::allocate(&name.key)?,
        })
    }
}

/// Moves one of the caller's cursors, unless the pointer or the handle is null.
fn move_to(position: Out<Position>, cursor: Cursor) {
    if let Some(position) = position.get().and_then(|position| position.get().ok()) {
        *lock(&position) = cursor;
    }
}

/// The boundary between the slices `index - 1` and `index` of `count` equal slices of a range.
fn boundary(pool: PoolId, [begin, end]: [&Cursor; 2], index: usize, count: usize) -> Cursor {
    let number = |cursor: &Cursor| match cursor {
        Cursor::Start => 0,
        Cursor::Before(object) => u128::from(object.hash.reverse_bits()),
        Cursor::End => 1 << u32::BITS,
    };
    if index >= count || begin >= end {
        return end.clone();
    }
    let cut = number(begin) + number(end).saturating_sub(number(begin)) * index as u128 / count as u128;
    u32::try_from(cut).map_or(Cursor::End, |cut| Cursor::before_hash(pool, cut)).clamp(begin.clone(), end.clone())
}

export!(
    /// Starts listing the objects of the context's namespace. An object that exists throughout is returned once.
    fn rados_nobjects_list_open(io: Io, list: Out<List>) -> c_int {
        list.required()?.set(Handle::new(Mutex::new(Listing::new(io, None, u32::MAX)?)));
        Ok(0)
    }

    /// Returns the next object, or -ENOENT after the last. `key` is NULL for an object without a locator key. The
    /// strings are valid until the next call on this listing.
    fn rados_nobjects_list_next(list: List, name: Out<Text>, key: Out<Text>, nspace: Out<Text>) -> c_int {
        next(list, [name, key, nspace], [Out::NULL; 3])
    }

    /// Returns the next object and the lengths of its strings, which may contain NUL bytes.
    fn rados_nobjects_list_next2(
        list: List,
        name: Out<Text>,
        key: Out<Text>,
        nspace: Out<Text>,
        name_length: Out<usize>,
        key_length: Out<usize>,
        nspace_length: Out<usize>,
    ) -> c_int {
        next(list, [name, key, nspace], [name_length, key_length, nspace_length])
    }

    /// Returns the hash of the listing's current object.
    fn rados_nobjects_list_get_pg_hash_position(list: List) -> u32 {
        Ok(lock(&*list.get()?).hash())
    }

    /// Moves the listing before the objects with this hash, and returns the hash.
    fn rados_nobjects_list_seek(list: List, hash: u32) -> u32 {
        let list = list.get()?;
        let mut listing = lock(&list);
        let position = Cursor::before_hash(listing.view.pool.id(), hash.reverse_bits());
        Ok(listing.seek(position))
    }

    /// Returns a new cursor at the listing's current object. Free it with `rados_object_list_cursor_free`.
    fn rados_nobjects_list_get_cursor(list: List, cursor: Out<Position>) -> c_int {
        cursor.required()?.set(Position::at(lock(&*list.get()?).current.clone()));
        Ok(0)
    }

    /// Moves the listing to a cursor, and returns the hash at that position.
    fn rados_nobjects_list_seek_cursor(list: List, cursor: Position) -> u32 {
        Ok(lock(&*list.get()?).seek(cursor.cursor()?))
    }

    /// Releases a listing.
    fn rados_nobjects_list_close(list: List) {
        list.release().map(drop)
    }

    /// Returns a new cursor before the pool's first object.
    fn rados_object_list_begin(io: Io) -> Position {
        Ok(Position::at(Cursor::before_hash(io.get()?.pool().id(), 0)))
    }

    /// Returns a new cursor after the pool's last object.
    fn rados_object_list_end(_io: Io) -> Position {
        Ok(Position::at(Cursor::End))
    }

    /// Returns 1 if the cursor is after the pool's last object, and 0 otherwise.
    fn rados_object_list_is_end(_io: Io, cursor: Position) -> c_int {
        Ok((cursor.cursor()? == Cursor::End).into())
    }

    /// Returns -1, 0 or 1 if `left` is before, at or after `right`.
    fn rados_object_list_cursor_cmp(_io: Io, left: Position, right: Position) -> c_int {
        Ok(left.cursor()?.cmp(&right.cursor()?) as c_int)
    }

    /// Frees a cursor.
    fn rados_object_list_cursor_free(_io: Io, cursor: Position) {
        cursor.release().map(drop)
    }

    /// Lists up to `capacity` objects between two cursors, and returns their number. Moves the existing cursor `*next`
    /// to where the listing continues. Filters are not supported.
    fn rados_object_list(
        io: Io,
        begin: Position,
        end: Position,
        capacity: usize,
        _filter: Input,
        filter_length: usize,
        items: Out<ListItem>,
        next: Out<Position>,
    ) -> c_int {
        if filter_length > 0 {
            return Err(Errno::UNSUPPORTED);
        }
        let (begin, end, items) = (begin.cursor()?, end.cursor()?, items.required_for(capacity)?);
        // Programs free the items after a failure too.
        items.fill(capacity, &vec![ListItem::new(&ObjectName::default())?; capacity])?;
        let (mut listing, mut found) = (Listing::new(io, Some(begin), fit(capacity).unwrap_or(u32::MAX))?, Vec::new());
        while found.len() < capacity
            && let Some(name) = listing.next(&end)?
        {
            found.push(name);
        }
        let count = found.len();
        items.fill(capacity, &found.iter().map(ListItem::new).collect::<Result<Vec<_>>>()?)?;
        move_to(next, listing.upcoming().min(&end).clone());
        fit(count)
    }

    /// Frees the strings of the items that `rados_object_list` returned.
    fn rados_object_list_free(count: usize, items: Out<ListItem>) {
        items.slice(count)?.iter().flat_map(|item| [item.oid, item.nspace, item.locator]).for_each(Buffer::free);
        Ok(())
    }

    /// Moves two existing cursors to the bounds of slice `index` of `count` equal slices of a range.
    fn rados_object_list_slice(
        io: Io,
        begin: Position,
        end: Position,
        index: usize,
        count: usize,
        slice_begin: Out<Position>,
        slice_end: Out<Position>,
    ) {
        let (pool, begin, end) = (io.get()?.pool().id(), begin.cursor()?, end.cursor()?);
        move_to(slice_begin, boundary(pool, [&begin, &end], index, count));
        move_to(slice_end, boundary(pool, [&begin, &end], index.saturating_add(1), count));
        Ok(())
    }
);
