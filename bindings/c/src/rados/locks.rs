//! Advisory locks, through the `lock` object class.

use std::{ffi::c_int, time::Duration};

use client::{
    ErrorKind, OpBuilder, SubOp,
    classes::{
        decode_json, encode_json,
        lock::{BreakRequest, InfoRequest, LockInfo, LockKind, LockRequest, Renewal, UnlockRequest},
    },
};
use libc::timeval;

use super::{aio::Aio, ioctx::Io};
use crate::{
    errno::{Errno, Result, fit},
    pointers::{Buffer, Out, Text, fill_sized, string_list, terminated},
};

fn call(method: &str, request: &impl serde::Serialize) -> SubOp {
    SubOp::Call { class: "lock".into(), method: method.into(), input: encode_json(request) }
}

fn lock(request: LockRequest, cookie: Text, description: Text, duration: Out<timeval>, flags: u8) -> Result<SubOp> {
    let renewal = match flags {
        0 => Renewal::Refused,
        1 => Renewal::Allowed,
        2 => Renewal::Required,
        _ => return Err(Errno::INVALID),
    };
    let description = description.optional_text()?.unwrap_or_default().into();
    let mut request = LockRequest { cookie: cookie.text()?.into(), description, renewal, ..request };
    if let Some(time) = duration.get().filter(|time| (time.tv_sec, time.tv_usec) != (0, 0)) {
        let duration = Duration::from_secs(fit(time.tv_sec)?).saturating_add(Duration::from_micros(fit(time.tv_usec)?));
        request = request.lasting(duration);
    }
    Ok(call("lock", &request))
}

fn unlock(name: Text, cookie: Text) -> Result<SubOp> {
    Ok(call("unlock", &UnlockRequest { name: name.text()?.into(), cookie: cookie.text()?.into() }))
}

/// The state of a lock, or `None` if the object exists without it.
fn info(io: Io, object: Text, name: Text) -> Result<Option<LockInfo>> {
    let (io, request) = (io.get()?, InfoRequest { name: name.text()?.into() });
    let operation = io.connection.timed(OpBuilder::new().assert_exists().sub_op(call("get_info", &request)));
    match io.connection.block_on(io.view().object(object)?.operate(operation))? {
        Ok(success) => Ok(Some(decode_json(success.results.last().and_then(|last| last.bulk()).ok_or(Errno::IO)?)?)),
        Err(failure) if failure.step == Some(1) && failure.error.kind == ErrorKind::NotFound => Ok(None),
        Err(failure) => Err(failure.error.into()),
    }
}

export!(
    /// Takes an exclusive lock for `duration`, or until it is released if that is NULL. Returns -EBUSY if the lock has
    /// another holder, and -EEXIST if this client holds it with this cookie and `flags` does not ask for a renewal.
    fn rados_lock_exclusive(
        io: Io,
        object: Text,
        name: Text,
        cookie: Text,
        description: Text,
        duration: Out<timeval>,
        flags: u8,
    ) -> c_int {
        io.run(object, lock(LockRequest::exclusive(name.text()?), cookie, description, duration, flags)?)
    }

    /// Takes a lock that is shared with the holders that use the same tag.
    fn rados_lock_shared(
        io: Io,
        object: Text,
        name: Text,
        cookie: Text,
        tag: Text,
        description: Text,
        duration: Out<timeval>,
        flags: u8,
    ) -> c_int {
        io.run(object, lock(LockRequest::shared(name.text()?, tag.text()?), cookie, description, duration, flags)?)
    }

    /// Releases a lock. Returns -ENOENT unless this client holds it with this cookie.
    fn rados_unlock(io: Io, object: Text, name: Text, cookie: Text) -> c_int {
        io.run(object, unlock(name, cookie)?)
    }

    /// Starts `rados_unlock`.
    fn rados_aio_unlock(io: Io, object: Text, name: Text, cookie: Text, completion: Aio) -> c_int {
        io.start(object, completion, unlock(name, cookie)?)
    }

    /// Releases the lock of another client, which is named `client.ID`.
    fn rados_break_lock(io: Io, object: Text, name: Text, client: Text, cookie: Text) -> c_int {
        let client = client.text()?.strip_prefix("client.").and_then(|id| id.parse().ok()).ok_or(Errno::INVALID)?;
        io.run(
            object,
            call("break_lock", &BreakRequest { name: name.text()?.into(), client, cookie: cookie.text()?.into() }),
        )
    }

    /// Lists the holders of a lock as NUL-terminated strings, and returns their number. Each length is the buffer's
    /// size on entry and the result's size on return. Returns -ERANGE if a buffer is too small.
    fn rados_list_lockers(
        io: Io,
        object: Text,
        name: Text,
        exclusive: Out<c_int>,
        tag: Buffer,
        tag_length: Out<usize>,
        clients: Buffer,
        clients_length: Out<usize>,
        cookies: Buffer,
        cookies_length: Out<usize>,
        addresses: Buffer,
        addresses_length: Out<usize>,
    ) -> isize {
        let unlocked = LockInfo { kind: LockKind::Shared, tag: String::new(), holders: Vec::new() };
        let info = info(io, object, name)?.unwrap_or(unlocked);
        let names = string_list(info.holders.iter().map(|holder| format!("client.{}", holder.client)));
        fill_sized(&[
            (tag, tag_length, terminated(info.tag.as_bytes())),
            (clients, clients_length, names.clone()),
            (cookies, cookies_length, string_list(info.holders.iter().map(|holder| &holder.cookie))),
            (addresses, addresses_length, names),
        ])?;
        exclusive.set((info.kind == LockKind::Exclusive).into());
        fit(info.holders.len())
    }
);
