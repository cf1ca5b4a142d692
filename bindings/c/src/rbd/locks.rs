//! The exclusive lock, the advisory locks and the watchers of an open image.

use std::ffi::c_int;

use block::ClientId;
use client::{Watcher, classes::lock::LockKind};

use super::{
    lists::{self, Record},
    open::Rbd,
    request::errno,
};
use crate::{
    errno::{Errno, Result, fit},
    pointers::{Buffer, Out, Text, fill_sized, string_list, terminated},
};

/// `rbd_lock_mode_t`.
type LockMode = c_int;

/// `RBD_LOCK_MODE_EXCLUSIVE`.
const EXCLUSIVE: LockMode = 0;

/// `rbd_image_watcher_t`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct ImageWatcher {
    address: Buffer,
    id: i64,
    cookie: u64,
}

impl Record for ImageWatcher {
    fn strings(self) -> impl IntoIterator<Item = Buffer> {
        [self.address]
    }
}

fn require_exclusive(mode: LockMode) -> Result<()> {
    if mode == EXCLUSIVE { Ok(()) } else { Err(Errno::UNSUPPORTED) }
}

fn parse_client(name: Text) -> Result<ClientId> {
    name.text()?.strip_prefix("client.").and_then(|id| id.parse().ok()).map(ClientId).ok_or(Errno::INVALID)
}

fn owner(image: Rbd) -> Result<Option<ClientId>> {
    Ok(image.run(async |image| image.live.lock_owner().await)?.map(|owner| owner.client))
}

fn lock(image: Rbd, cookie: Text, shared_tag: Option<&str>) -> Result<c_int> {
    let cookie = cookie.text()?;
    image.change(async |image| image.live.advisory_lock(cookie, shared_tag).await)
}

export!(
    /// Sets `is_owner` to 1 if this handle owns the exclusive lock, and to 0 otherwise. Returns -ESHUTDOWN if another
    /// client has broken the lock.
    fn rbd_is_exclusive_lock_owner(image: Rbd, is_owner: Out<c_int>) -> c_int {
        is_owner.store(0)?;
        owner(image)?;
        is_owner.store(image.get()?.live.is_lock_owner().into())
    }

    /// Takes the exclusive lock and keeps it, so that the writes of other handles return -EROFS. The mode
    /// `RBD_LOCK_MODE_SHARED` returns -EOPNOTSUPP.
    fn rbd_lock_acquire(image: Rbd, mode: LockMode) -> c_int {
        require_exclusive(mode)?;
        image.run(async |image| Ok(image.live.lock_acquire().await))?.map(|()| 0).map_err(errno)
    }

    /// Releases the exclusive lock. Returns -EINVAL if this handle does not own it.
    fn rbd_lock_release(image: Rbd) -> c_int {
        if !image.get()?.live.is_lock_owner() {
            return Err(Errno::INVALID);
        }
        image.change(async |image| image.live.lock_release().await)
    }

    /// Gets the owner of the exclusive lock as `client.ID`. Returns -ENOENT if the lock is free.
    fn rbd_lock_get_owners(image: Rbd, mode: Out<LockMode>, owners: Out<Buffer>, count: Out<usize>) -> c_int {
        let list = || Ok(vec![owner(image)?.ok_or(Errno::NOT_FOUND)?]);
        lists::fill(owners, count, list, |client| Buffer::duplicate(&format!("client.{client}")))?;
        mode.set(EXCLUSIVE);
        Ok(0)
    }

    /// Frees the results of `rbd_lock_get_owners`.
    fn rbd_lock_get_owners_cleanup(owners: Out<Buffer>, count: usize) {
        lists::free(owners, count)
    }

    /// Blocklists the owner of the exclusive lock and frees the lock. Returns -EBUSY if the lock has another owner.
    fn rbd_lock_break(image: Rbd, mode: LockMode, owner_name: Text) -> c_int {
        require_exclusive(mode)?;
        let client = parse_client(owner_name)?;
        if owner(image)?.ok_or(Errno::NOT_FOUND)? != client {
            return Err(Errno(libc::EBUSY));
        }
        image.change(async |image| image.live.lock_break(client).await)
    }

    /// Takes the advisory lock for this client. Returns -EBUSY if it has another holder, and -EEXIST if this client
    /// holds it with this cookie. The lock outlives the handle, and does not stop I/O.
    fn rbd_lock_exclusive(image: Rbd, cookie: Text) -> c_int {
        lock(image, cookie, None)
    }

    /// Takes the advisory lock together with the holders that use the same tag.
    fn rbd_lock_shared(image: Rbd, cookie: Text, tag: Text) -> c_int {
        lock(image, cookie, Some(tag.text()?))
    }

    /// Releases the advisory lock. Returns -ENOENT unless this client holds it with this cookie.
    fn rbd_unlock(image: Rbd, cookie: Text) -> c_int {
        let cookie = cookie.text()?;
        image.change(async |image| image.live.advisory_unlock(cookie).await)
    }

    /// Blocklists a holder from `rbd_list_lockers` and releases its lock.
    fn rbd_break_lock(image: Rbd, client: Text, cookie: Text) -> c_int {
        let (client, cookie) = (parse_client(client)?, cookie.text()?);
        image.change(async |image| image.live.remove_locker(client, cookie).await)
    }

    /// Lists the holders of the advisory lock, or else the owner of the exclusive lock, in the form of
    /// `rados_list_lockers`.
    fn rbd_list_lockers(
        image: Rbd,
        exclusive: Out<c_int>,
        tag: Buffer,
        tag_size: Out<usize>,
        clients: Buffer,
        clients_size: Out<usize>,
        cookies: Buffer,
        cookies_size: Out<usize>,
        addresses: Buffer,
        addresses_size: Out<usize>,
    ) -> isize {
        let info = image.run(async |image| image.live.lockers().await)?;
        let names = string_list(info.holders.iter().map(|holder| format!("client.{}", holder.client)));
        fill_sized(&[
            (tag, tag_size, terminated(info.tag.as_bytes())),
            (clients, clients_size, names.clone()),
            (cookies, cookies_size, string_list(info.holders.iter().map(|holder| &holder.cookie))),
            (addresses, addresses_size, names),
        ])?;
        exclusive.set((info.kind == LockKind::Exclusive).into());
        fit(info.holders.len())
    }

    /// Lists the handles that have the image open, including this one.
    fn rbd_watchers_list(image: Rbd, watchers: Out<ImageWatcher>, count: Out<usize>) -> c_int {
        let list = || image.run(async |image| image.live.header_object().watchers().await);
        let record = |&Watcher { client, cookie, .. }: &Watcher| ImageWatcher {
            address: Buffer::duplicate(&format!("client.{client}")),
            id: client.0.cast_signed(),
            cookie,
        };
        lists::fill(watchers, count, list, record).map(|_| 0)
    }

    /// Frees the strings of the results of `rbd_watchers_list`.
    fn rbd_watchers_list_cleanup(watchers: Out<ImageWatcher>, count: usize) {
        lists::free(watchers, count)
    }
);
