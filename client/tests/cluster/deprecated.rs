//! Programs written against the deprecated names still compile and get the same results.

#![expect(deprecated, reason = "the deprecated names are the subject of these tests")]

use std::time::Duration;

use client::{
    CommandAnswer, CommandArguments, Config, ErrorKind, InconsistencyFlags, InconsistentCopy, JoinToken, Notified,
    NotifyAnswer, OpBuilder, OpFailure, OpSuccess, PgId, PieceExtent, PieceStore, Pool,
    RecoveryOrder::{self, ForceRecovery},
    ScrubOrder::{self, DeepScrub},
    StripeLayout, Striper, SubOp,
    UnfoundFate::{self, Revert},
    classes::{CallContext, Circumstances},
};
use futures::TryStreamExt;
use types::{ClientId, OsdId, RequestId};

/// A store that implements the trait under its deprecated name.
#[derive(Clone)]
struct Forwarding(Pool);

impl PieceStore for Forwarding {
    async fn operate(&self, name: Vec<u8>, operation: OpBuilder) -> Result<OpSuccess, OpFailure> {
        PieceStore::operate(&self.0, name, operation).await
    }

    fn unique(&self) -> String {
        self.0.unique()
    }
}

#[test]
fn deprecated_type_names_construct_and_destructure() {
    let layout = StripeLayout::default();
    let PieceExtent { piece, offset, .. } = layout.extents(5 << 20..6 << 20)[0];
    assert_eq!((piece, offset, layout.pieces(9 << 20)), (1, 1 << 20, 3));

    let copy = InconsistentCopy { osd: OsdId(1), errors: InconsistencyFlags::MISSING, digest: None };
    let replica: client::InconsistentReplica = copy;
    assert_eq!(replica.osd, OsdId(1));

    let request = RequestId { client: ClientId(1), sequence: 2 };
    let context: CallContext = Circumstances { now_ms: 3, request, user_version: 4 };
    assert_eq!(context.now_ms, 3);

    assert_eq!(OpBuilder::new().step(SubOp::Stat), OpBuilder::new().stat());
    assert_eq!(client::draw_password().unwrap().len(), 24);
}

#[test]
fn deprecated_methods_reach_the_cluster() {
    testing::run(async |pool| {
        let cluster = pool.cluster();
        let CommandAnswer { output, .. } = cluster.command("osd pool ls", CommandArguments::new(), "").await?;
        assert!(output.starts_with(b"["));

        let config = cluster.host_config().await?;
        assert_eq!(config.sockets_folder(), config.sockets_directory());
        let key = "paWlpaWlpaWlpaWlpaWlpaWlpaWlpaWlpaWlpaWlpaU=".parse()?;
        let token = JoinToken { cluster: config.cluster, number: 1, key };
        assert_eq!(Config::of_token(&token, config.monitors).name, token.entity());

        let news = pool.object("news");
        news.write_full("").await?;
        let map = cluster.map();
        let (pg, _) = map.object_pg(pool.id(), news.name())?;
        assert_eq!(pool.objects_of_group(pg).try_collect::<Vec<_>>().await?, [news.name().clone()]);
        assert!(cluster.pgs_led_by(map.place(pg).acting_primary.unwrap()).await?.contains(&pg));

        let (scrub, recovery, fate): (ScrubOrder, RecoveryOrder, UnfoundFate) = (DeepScrub, ForceRecovery, Revert);
        cluster.order_scrub(pg, scrub).await?;
        cluster.order_recovery(pg, recovery).await?;
        assert_eq!(cluster.mark_unfound_lost(pg, fate).await?, 0);
        let missing = PgId { seed: u32::MAX, ..pg };
        assert_eq!(cluster.order_scrub(missing, scrub).await.unwrap_err().kind, ErrorKind::NotFound);

        let mut watch = news.watch().await?;
        let receive = async {
            let notified: Notified = watch.next().await?;
            notified.acknowledge("received").await
        };
        let (outcome, ()) = futures::try_join!(news.notify("hello", Duration::from_secs(60)), receive)?;
        let NotifyAnswer { payload, .. } = &outcome.answers[0];
        assert_eq!(payload, "received");

        let striper = Striper::new(Forwarding(pool.clone()), StripeLayout::default());
        striper.write_full("film", "frames".into()).await?;
        assert_eq!(striper.read("film", 0..u64::MAX).await?, "frames");
        Ok(())
    });
}
