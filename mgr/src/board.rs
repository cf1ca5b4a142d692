//! What the manager's pages read: the newest figures, maps and words of the monitors, in one place.
//!
//! Owns: who may see what is decided elsewhere (`http/`); here is only what there is to see. The beat of the manager
//! writes, requests read; nothing waits under the lock.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use map::PublishedMap;
use telemetry::{Counter, ProcessStatistics, clock::boot_clock_now};
use tokio::sync::watch;
use types::{OsdId, Time};
use wire::IoCounters;

use crate::{
    buckets::BucketList,
    collector::Figures,
    history::{History, Point},
    metrics::{self, planning::Outlook},
    snapshot::{Snapshot, Sources},
    standing::Standing,
};

/// How long after a request for `/metrics` the buckets are still read, and how long a reading is exported.
const BUCKET_METRICS_LIFETIME: Duration = Duration::from_secs(300);

/// Whether this manager works.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Role {
    /// It would take over.
    #[default]
    Standby,
    /// It collects.
    Active,
}

#[derive(Debug, Default)]
struct View {
    role: Role,
    map: Option<Arc<PublishedMap>>,
    figures: Arc<Figures>,
    standing: Option<Arc<Standing>>,
    history: History,
    served: Arc<BTreeMap<OsdId, IoCounters>>,
    outlook: Option<Arc<Outlook>>,
    /// With the time at which they were read.
    buckets: Option<(Time, Arc<BucketList>)>,
    /// The last request for `/metrics`.
    scraped: Option<Time>,
}

/// Everything that pages and figures are made of.
#[derive(Debug)]
pub(crate) struct Board {
    view: Mutex<View>,
    /// The newest snapshot, as JSON; empty before the first.
    snapshots: watch::Sender<Bytes>,
    /// Connections to the pages whose other side spoke no HTTP, took too long or left in the middle.
    pub broken_connections: Counter,
    /// Digests that the monitors have acknowledged. The next one is composed only after that.
    pub acknowledged_digests: Counter,
}

impl Default for Board {
    fn default() -> Self {
        let (view, snapshots) = (Mutex::default(), watch::Sender::new(Bytes::new()));
        Self { view, snapshots, broken_connections: Counter::default(), acknowledged_digests: Counter::default() }
    }
}

impl Board {
    fn view(&self) -> MutexGuard<'_, View> {
        self.view.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn role(&self) -> Role {
        self.view().role
    }

    /// This manager stands by; what it knew is forgotten.
    pub fn stand_by(&self) {
        let mut view = self.view();
        if view.role == Role::Active {
            *view = View { standing: view.standing.take(), ..View::default() };
        }
    }

    /// This manager works, and knows that now. `at_ms` is the time of day in milliseconds since 1970.
    pub fn publish(&self, at_ms: u64, map: Arc<PublishedMap>, figures: Figures) {
        let mut view = self.view();
        let point = Point::of(at_ms, &figures.digest);
        view.role = Role::Active;
        view.history.add(point);
        view.map = Some(Arc::clone(&map));
        view.figures = Arc::new(figures);
        if self.is_watched() {
            let now = boot_clock_now();
            let standing = view.standing.as_ref().map(|standing| standing.shown_at(now));
            let sources = Sources {
                now,
                map: &map,
                figures: &view.figures,
                standing: standing.as_deref(),
                buckets: view.buckets.as_ref().map(|(at, rows)| (*at, &**rows)),
                point,
            };
            self.snapshots.send_replace(to_json(&Snapshot::of(&sources)));
        }
    }

    /// Whether any page is open.
    pub fn is_watched(&self) -> bool {
        self.snapshots.receiver_count() > 0
    }

    /// Whether a page or a reader of `/metrics` needs the buckets.
    pub fn needs_buckets(&self) -> bool {
        self.is_watched() || self.view().scraped.is_some_and(|at| boot_clock_now().since(at) < BUCKET_METRICS_LIFETIME)
    }

    /// Also notes the request, which starts the reading of the buckets.
    fn bucket_metrics(&self, now: Time) -> String {
        let buckets = {
            let mut view = self.view();
            view.scraped = Some(now);
            view.buckets.clone().filter(|(at, _)| now.since(*at) < BUCKET_METRICS_LIFETIME)
        };
        buckets.map(|(_, rows)| metrics::buckets::text(&rows)).unwrap_or_default()
    }

    /// The past as JSON, and the snapshots from now on.
    pub fn watch(&self) -> (Bytes, watch::Receiver<Bytes>) {
        let updates = self.snapshots.subscribe();
        (to_json(&self.view().history), updates)
    }

    pub fn set_standing(&self, mut standing: Standing) {
        let mut view = self.view();
        if let Some(previous) = &view.standing {
            standing.follow(previous);
        }
        view.standing = Some(Arc::new(standing));
    }

    pub fn set_buckets(&self, buckets: BucketList) {
        self.view().buckets = Some((boot_clock_now(), buckets.into()));
    }

    pub fn set_served(&self, served: BTreeMap<OsdId, IoCounters>) {
        self.view().served = Arc::new(served);
    }

    pub fn set_outlook(&self, outlook: Outlook) {
        self.view().outlook = Some(Arc::new(outlook));
    }

    pub fn figures(&self) -> Arc<Figures> {
        Arc::clone(&self.view().figures)
    }

    /// The text of `/metrics`.
    pub fn metrics(&self) -> String {
        let process = match ProcessStatistics::own() {
            Ok(process) => Some(process),
            Err(error) => {
                tracing::warn!(%error, "cannot read process statistics; omitting them from the metrics");
                None
            }
        };
        let (role, map, figures, standing, served, outlook) = {
            let view = self.view();
            (
                view.role,
                view.map.clone(),
                Arc::clone(&view.figures),
                view.standing.clone(),
                Arc::clone(&view.served),
                view.outlook.clone(),
            )
        };
        let now = boot_clock_now();
        let has_quorum = standing.as_ref().map(|standing| standing.is_recent(now));
        let standing = standing.map(|standing| standing.shown_at(now));
        let text = match map {
            Some(map) => {
                metrics::cluster_text(process.as_ref(), &map, &figures, standing.as_deref())
                    + &metrics::planning::text(&served, outlook.as_deref())
                    + &self.bucket_metrics(now)
            }
            None => metrics::process_text(process.as_ref(), role == Role::Active),
        };
        text + &has_quorum.map(metrics::quorum_text).unwrap_or_default()
    }
}

fn to_json(value: &impl serde::Serialize) -> Bytes {
    serde_json::to_vec(value).expect("names and numbers can be written as JSON").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scrape_starts_the_reading_of_buckets_and_an_old_reading_is_not_exported() {
        let board = Board::default();
        assert!(!board.needs_buckets());
        assert_eq!(board.bucket_metrics(boot_clock_now()), "");
        assert!(board.needs_buckets());
        let row = crate::BucketRow { name: "b".into(), owner: "ada".into(), objects: 2, bytes: 7, created_ms: 0 };
        board.set_buckets(BucketList::new([(row, [("upload_bytes", 4)].into())], 3, [("bytes", 9)].into()));
        let text = board.bucket_metrics(boot_clock_now());
        assert!(text.contains("ika_s3_buckets 3\n") && text.contains("ika_s3_buckets_omitted 2\n"), "{text}");
        assert!(text.contains("ika_s3_bucket_size_bytes{bucket=\"b\"} 7\n"), "{text}");
        assert!(text.contains("ika_s3_bucket_upload_bytes{bucket=\"b\"} 4\n"), "{text}");
        assert!(text.contains("ika_s3_usage_bytes 9\n"), "{text}");
        assert!(text.contains("ika_s3_bucket_objects{bucket=\"b\"} 2\n"), "{text}");
        assert_eq!(board.bucket_metrics(boot_clock_now() + BUCKET_METRICS_LIFETIME), "");
    }
    use crate::{Collector, sample};

    #[test]
    fn a_manager_that_stands_by_again_forgets_the_cluster() {
        let board = Board::default();
        assert!(!board.metrics().contains("ceph_"));
        let map = sample::map();
        let mut collector = Collector::default();
        collector.note(Time::from_milliseconds(1), sample::report(OsdId(0), &map, 0));
        let figures = || Collector::default().figures(Time::from_milliseconds(1), &map);
        board.publish(1000, Arc::clone(&map), figures());
        assert!(board.snapshots.borrow().is_empty(), "nobody looks, so nothing is drawn");
        let (past, mut updates) = board.watch();
        assert!(String::from_utf8_lossy(&past).contains("\"at_ms\":1000"));
        board.publish(2000, Arc::clone(&map), figures());
        assert!(String::from_utf8_lossy(&updates.borrow_and_update()).contains("\"at_ms\":2000"));
        assert!(board.metrics().contains("ceph_osd_up") && board.role() == Role::Active);
        board.stand_by();
        assert!(!board.metrics().contains("ceph_") && board.role() == Role::Standby);
        assert_eq!(&board.watch().0[..], b"[]");
    }
}
