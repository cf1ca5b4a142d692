//! Deprecated names, kept so that existing programs compile.
//!
//! Enums and traits are re-exported instead of aliased, because `use Alias::Variant` and `impl Alias for T` do not
//! compile with a type alias. The compiler does not warn about the use of a deprecated re-export.

use std::{net::SocketAddr, path::PathBuf};

use futures::stream::BoxStream;
use types::OsdId;

use crate::{
    Cluster, CommandReply, Config, InconsistentReplica, JoinToken, Notification, NotifyReply, ObjectName, OpBuilder,
    PgId, Pool, RecoveryRequest, Result, ScrubRequest, StripeExtent, StripeLayout, SubOp,
};

/// A deprecated name of [`RecoveryRequest`].
#[deprecated(note = "renamed to `RecoveryRequest`")]
pub use crate::RecoveryRequest as RecoveryOrder;

/// A deprecated name of [`ScrubRequest`].
#[deprecated(note = "renamed to `ScrubRequest`")]
pub use crate::ScrubRequest as ScrubOrder;

/// A deprecated name of [`StripeStore`](crate::StripeStore).
#[deprecated(note = "renamed to `StripeStore`")]
pub use crate::StripeStore as PieceStore;

/// A deprecated name of [`UnfoundAction`](crate::UnfoundAction).
#[deprecated(note = "renamed to `UnfoundAction`")]
pub use crate::UnfoundAction as UnfoundFate;

/// A deprecated name of [`CommandReply`].
#[deprecated(note = "renamed to `CommandReply`")]
pub type CommandAnswer = CommandReply;

/// A deprecated name of [`InconsistentReplica`].
#[deprecated(note = "renamed to `InconsistentReplica`")]
pub type InconsistentCopy = InconsistentReplica;

/// A deprecated name of [`Notification`].
#[deprecated(note = "renamed to `Notification`")]
pub type Notified = Notification;

/// A deprecated name of [`NotifyReply`].
#[deprecated(note = "renamed to `NotifyReply`")]
pub type NotifyAnswer = NotifyReply;

/// A deprecated name of [`StripeExtent`].
#[deprecated(note = "renamed to `StripeExtent`")]
pub type PieceExtent = StripeExtent;

/// A deprecated name of [`generate_password`](crate::generate_password).
#[deprecated(note = "renamed to `generate_password`")]
pub fn draw_password() -> Result<String> {
    crate::generate_password()
}

impl Cluster {
    /// A deprecated name of [`Cluster::request_scrub`].
    #[deprecated(note = "renamed to `request_scrub`")]
    pub async fn order_scrub(&self, pg: PgId, request: ScrubRequest) -> Result<()> {
        self.request_scrub(pg, request).await
    }

    /// A deprecated name of [`Cluster::request_recovery`].
    #[deprecated(note = "renamed to `request_recovery`")]
    pub async fn order_recovery(&self, pg: PgId, request: RecoveryRequest) -> Result<()> {
        self.request_recovery(pg, request).await
    }

    /// A deprecated name of [`Cluster::pgs_with_primary`].
    #[deprecated(note = "renamed to `pgs_with_primary`")]
    pub async fn pgs_led_by(&self, osd: OsdId) -> Result<Vec<PgId>> {
        self.pgs_with_primary(osd).await
    }
}

impl Config {
    /// A deprecated name of [`Config::from_token`].
    #[deprecated(note = "renamed to `from_token`")]
    pub fn of_token(token: &JoinToken, monitors: Vec<SocketAddr>) -> Self {
        Self::from_token(token, monitors)
    }

    /// A deprecated name of [`Config::sockets_directory`].
    #[deprecated(note = "renamed to `sockets_directory`")]
    pub fn sockets_folder(&self) -> PathBuf {
        self.sockets_directory()
    }
}

impl<On> OpBuilder<On> {
    /// A deprecated name of [`OpBuilder::sub_op`].
    #[deprecated(note = "renamed to `sub_op`")]
    pub fn step(self, op: SubOp) -> Self {
        self.sub_op(op)
    }
}

impl Pool {
    /// A deprecated name of [`Pool::objects_in_pg`].
    #[deprecated(note = "renamed to `objects_in_pg`")]
    pub fn objects_of_group(&self, pg: PgId) -> BoxStream<'static, Result<ObjectName>> {
        self.objects_in_pg(pg)
    }
}

impl StripeLayout {
    /// A deprecated name of [`StripeLayout::object_count`].
    #[deprecated(note = "renamed to `object_count`")]
    pub fn pieces(&self, size: u64) -> u64 {
        self.object_count(size)
    }
}
