//! The advisory lock of an image. It belongs to the client that opened the image, outlives the handle,
//! and does not stop I/O.

use client::{
    ClientId, Error, ErrorKind, Result,
    classes::lock::{BreakRequest, Holder, LockInfo, LockKind, LockRequest},
};

use crate::{Image, outcomes::resolve};

/// The name of the lock on the header object.
const ADVISORY_LOCK: &str = "rbd_lock";
/// Begins the cookie under which the exclusive lock is listed.
const AUTOMATIC_COOKIE: &str = "auto ";

impl Image {
    /// Takes the advisory lock alone, or together with the holders that use the same `shared_tag`.
    pub async fn advisory_lock(&self, cookie: &str, shared_tag: Option<&str>) -> Result<()> {
        if cookie.starts_with(AUTOMATIC_COOKIE) {
            return Err(Error::invalid(format!(
                "invalid lock id `{cookie}`: `{AUTOMATIC_COOKIE}` is a reserved prefix"
            )));
        }
        let request = match shared_tag {
            Some(tag) => LockRequest::shared(ADVISORY_LOCK, tag),
            None => LockRequest::exclusive(ADVISORY_LOCK),
        };
        let (header, request) = (self.session.locker.header(), LockRequest { cookie: cookie.to_owned(), ..request });
        resolve(|| header.lock(&request), || self.is_locked_by(self.session.locker.cluster().client_id(), cookie)).await
    }

    /// Releases the advisory lock. Fails with `NotFound` unless this client holds it with this cookie.
    pub async fn advisory_unlock(&self, cookie: &str) -> Result<()> {
        let (header, client) = (self.session.locker.header(), self.session.locker.cluster().client_id());
        resolve(|| header.unlock(ADVISORY_LOCK, cookie), || async { Ok(!self.is_locked_by(client, cookie).await?) })
            .await
    }

    async fn is_locked_by(&self, client: ClientId, cookie: &str) -> Result<bool> {
        Ok(self.lockers().await?.holders.iter().any(|holder| holder.client == client.0 && holder.cookie == cookie))
    }

    /// The holders of the advisory lock, or else the owner of the exclusive lock with the cookie `auto CLIENT`.
    pub async fn lockers(&self) -> Result<LockInfo> {
        match self.header_object().lock_info(ADVISORY_LOCK).await {
            Ok(info) if !info.holders.is_empty() => return Ok(info),
            Err(error) if error.kind != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let Some(owner) = self.lock_owner().await? else {
            return Ok(LockInfo { kind: LockKind::Shared, tag: String::new(), holders: Vec::new() });
        };
        let cookie = format!("{AUTOMATIC_COOKIE}{}", owner.client);
        let holder = Holder { client: owner.client.0, cookie, description: String::new(), expires_ms: None };
        Ok(LockInfo { kind: LockKind::Exclusive, tag: "internal".to_owned(), holders: vec![holder] })
    }

    /// Permanently fences a client of an image without `exclusive-lock`, and ends its share of the lock.
    pub async fn fence_shared_writer(&self, client: ClientId) -> Result<()> {
        self.session.location.evict(client).await?;
        self.session.location.announce().await;
        Ok(())
    }

    /// Fences one of the [`lockers`](Self::lockers) and releases its lock.
    pub async fn remove_locker(&self, client: ClientId, cookie: &str) -> Result<()> {
        if cookie == format!("{AUTOMATIC_COOKIE}{client}") {
            return self.lock_break(client).await;
        }
        if !self.is_locked_by(client, cookie).await? {
            return Err(Error::not_found(format!(
                "client.{client} holds no lock `{cookie}` on image `{}`",
                self.spec()
            )));
        }
        if client != self.session.locker.cluster().client_id() {
            self.session.location.cluster().blocklist(client).await?;
        }
        let request = BreakRequest { name: ADVISORY_LOCK.to_owned(), client: client.0, cookie: cookie.to_owned() };
        let header = self.header_object();
        resolve(|| header.break_lock(&request), || async { Ok(!self.is_locked_by(client, cookie).await?) }).await
    }
}
