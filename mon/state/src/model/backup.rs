//! The monitors' state outside of them: as a backup, and made again from what OSDs know.
//!
//! A backup is this, little endian:
//!
//! ```text
//! 0   8  "IKAMONBK"
//! 8   …  a snapshot of the state (versions in front, CRC-32 behind), with recent increments and no remembered answers
//! ```
//!
//! Owns: what is kept, and how a new line of monitors goes on where an old one ended. Does not know: files, disks.
//!
//! Invariants
//! 1. The new line's epochs are above every epoch that anybody may have seen of the old one, and lead there step by step
//!    from the newest map that an OSD has (decision 0111).
//! 2. No OSD whose map was compared would delete a pool by following the new line (decision 0520).
//! 3. Numbers that the old line gave to monitors and clients are not given again.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use map::{Change, Increment, MapHistory, MonitorEntry, PublishedMap, encode_increment};
use types::{ClientId, ClusterId, Epoch, Error, MonGroup, MonId, MonUuid, Result};

use super::{
    entry::{LogLevel, LogLine},
    roster::Roster,
    state::{State, reserved},
};

const MAGIC: &[u8; 8] = b"IKAMONBK";
/// Bytes of increments in a backup. A backup can be newer than the maps of all surviving OSDs. Without the increments
/// between, their PGs could not tell which OSDs may have accepted writes, and would stay down.
const INCREMENTS_BYTES_MAX: usize = 256 << 10;
/// Epochs left free for maps that the lost monitors may have published after the last one that an OSD or a backup has.
/// With all OSDs down a cluster makes some epochs a minute at most; this is a working day of them.
pub const EPOCHS_AHEAD: u32 = 1000;
/// Ranks left free for monitors that were added after the newest map that is known. An OSD recognizes a rebuild by new ranks.
const RANKS_AHEAD: u64 = 100;
/// Client numbers left free for those that were given after the newest map that is known.
const CLIENTS_AHEAD: u64 = 1 << 32;

/// What a new line of monitors begins from.
#[derive(Debug)]
pub struct Rebuild {
    /// Whose monitors they are.
    pub cluster: ClusterId,
    /// What each OSD has.
    pub histories: Vec<MapHistory>,
    /// A backup or the state of a surviving monitor, for what only monitors know: keys, mutes, the history of settings. Its map counts if it continues those of the OSDs.
    pub backup: Option<State>,
    /// The new line.
    pub group: MonGroup,
    /// Its monitors; the first one is here, the others may join.
    pub monitors: Vec<MonitorEntry>,
    /// The folder of the first one.
    pub folder: MonUuid,
    /// Wall time in milliseconds since 1970.
    pub wall_ms: u64,
    /// What to do if the backup's map is newer than those of the OSDs, and the increments between are missing.
    pub gap: MapGap,
}

/// How to treat epochs that lie after the newest map of any OSD and have no increments. A PG that skips them cannot tell
/// which OSDs accepted writes meanwhile, and stays down until an OSD that saw them runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum MapGap {
    /// Keep the newer map. A surviving monitor drops increments only after the running OSDs have them.
    Allow,
    /// Fail the rebuild.
    Refuse,
    /// Continue from the OSDs' map, without the later changes.
    DropNewerMap,
}

impl State {
    /// A backup of all that cannot be made again from elsewhere.
    pub fn backup(&self) -> Bytes {
        [&MAGIC[..], &self.with_recent_history(INCREMENTS_BYTES_MAX).snapshot()].concat().into()
    }

    /// The keys that nothing recreates, which include all secrets. The others are reports that change by themselves.
    pub fn lasting_keys(&self) -> impl Iterator<Item = (&String, &Bytes)> {
        self.keys().iter().filter(|(key, _)| !is_report(key))
    }

    /// A number that changes with [`State::lasting_keys`].
    pub fn lasting_keys_checksum(&self) -> u32 {
        let mut hasher = crc32fast::Hasher::new();
        for (key, value) in self.lasting_keys() {
            hasher.update(key.as_bytes());
            hasher.update(&value.len().to_le_bytes());
            hasher.update(value);
        }
        hasher.finalize()
    }

    /// Whether this state has changes that `other` has yet to make, or belongs to a later generation of monitors.
    pub fn is_ahead_of(&self, other: &Self) -> bool {
        if self.monitor_group() == other.monitor_group() {
            self.sequence() > other.sequence()
        } else {
            self.epoch() > other.epoch()
        }
    }

    /// The state that a backup holds.
    ///
    /// # Errors
    /// `Invalid` for bytes that are no backup, `Damaged` for a backup that is not what was written.
    pub fn from_backup(bytes: &[u8]) -> Result<Self> {
        let Some(snapshot) = bytes.strip_prefix(MAGIC) else {
            return Err(Error::invalid("the file is not a monitor backup; `ika mon backup FILE` writes one"));
        };
        Self::restore(snapshot).map_err(|error| error.context("cannot read the backup"))
    }
}

/// The state that the first monitor of a new line begins with, and the member that it is.
///
/// # Errors
/// `NotFound` when nobody has a map, `Invalid` when the maps are of another cluster, or no history has the pools of all
/// OSDs, or a gap is refused.
pub fn rebuild(from: Rebuild) -> Result<(State, MonId)> {
    let backup_history = from.backup.as_ref().and_then(State::history);
    let osd_count = from.histories.len();
    let mut histories: Vec<MapHistory> = from.histories.into_iter().chain(backup_history).collect();
    let damage: Vec<Error> = histories.iter_mut().flat_map(remove_undecodable_increments).collect();
    if let Some(other) = histories.iter().find(|history| history.newest.cluster != from.cluster) {
        return Err(Error::invalid(format!(
            "one of the maps belongs to cluster {}, but the monitors belong to cluster {}",
            other.newest.cluster, from.cluster
        )));
    }
    let osds = &histories[..osd_count];
    let mut newest = choose(&histories, osds)?;
    let mut steps = steps_to(newest, &histories);
    let steps_from = steps.first().map_or(newest.newest.epoch(), |(epoch, _)| epoch.previous());
    if let Some(reached) = osds.iter().map(|osd| osd.newest.epoch()).max().filter(|reached| *reached < steps_from) {
        match from.gap {
            MapGap::Allow => {}
            MapGap::Refuse => return Err(gap_error(reached, newest.newest.epoch())),
            MapGap::DropNewerMap => {
                newest = choose(osds, osds)?;
                steps = steps_to(newest, osds);
            }
        }
    }
    let mut map = Arc::clone(&newest.newest);
    let known = map.epoch();
    // A history that was not chosen may have counted further.
    let maps = || histories.iter().map(|history| &history.newest);
    let highest = maps().map(|map| map.epoch()).fold(known, Epoch::max);
    let client_next = maps().map(|map| map.client_next).fold(map.client_next, ClientId::max);
    for _ in known.0..highest.0.saturating_add(EPOCHS_AHEAD) {
        map = step(&map, from.wall_ms, Vec::new(), &mut steps)?;
    }
    let first = maps().flat_map(|map| map.monitors.keys()).max().map_or(1, |last| last.0 + RANKS_AHEAD + 1);
    let mut changes: Vec<Change> = map.monitors.keys().map(|id| Change::Monitor(*id, None)).collect();
    let monitors = (first..).map(MonId).zip(from.monitors);
    changes.extend(monitors.map(|(id, monitor)| Change::Monitor(id, Some(monitor))));
    changes.push(Change::ClientNext(ClientId(client_next.0.saturating_add(CLIENTS_AHEAD))));
    map = step(&map, from.wall_ms, changes, &mut steps)?;

    let id = MonId(first);
    let roster = Roster::new(from.group, map.map(), BTreeMap::from([(id, from.folder)]));
    let mut text =
        format!("the monitors were rebuilt from the map of epoch {known} and continue at epoch {}", map.epoch());
    if let Some(first) = damage.first() {
        text += &format!("; undecodable map increments that were left out: {}, such as {first}", damage.len());
    }
    let line = LogLine { time_ms: from.wall_ms, level: LogLevel::Warning, text };
    let before = from.backup.unwrap_or_default();
    Ok((before.continued(map, steps, roster.encode(), line), id))
}

/// The unbroken increments that end at the map of `newest`, from that history and from those that it continues.
fn steps_to(newest: &MapHistory, histories: &[MapHistory]) -> Vec<(Epoch, Bytes)> {
    let ancestors: Vec<MapHistory> = histories.iter().filter(|other| continues(newest, other)).cloned().collect();
    newest.steps(&ancestors)
}

fn gap_error(osds: Epoch, backup: Epoch) -> Error {
    Error::invalid(format!(
        "the backup has epoch {backup}, these OSDs have at most epoch {osds}, and the changes between are missing, so newer \
         writes may exist only on other OSDs; pass those OSDs to `ika mon rebuild --from-osds` too, or give up such \
         writes and the later map changes with --yes-i-really-mean-it"
    ))
}

/// Returns the causes. The new monitors must not serve such an increment, and another history may have it intact.
fn remove_undecodable_increments(history: &mut MapHistory) -> Vec<Error> {
    let mut causes = Vec::new();
    history.increments.retain(|epoch, bytes| {
        let note = |error: Error| causes.push(error.context(format!("epoch {epoch}")));
        map::decode_increment(bytes).map_err(note).is_ok()
    });
    causes
}

/// The history to continue: it has the pools of all OSDs, most OSDs can follow it, and it is the newest such.
fn choose<'a>(histories: &'a [MapHistory], osds: &[MapHistory]) -> Result<&'a MapHistory> {
    let loss = |history: &MapHistory| osds.iter().find_map(|osd| history.newest.check_keeps_data_of(&osd.newest).err());
    let followers = |history: &MapHistory| {
        osds.iter().filter(|osd| continues(history, osd) || history.newest.is_rebuilt_since(&osd.newest)).count()
    };
    // On a tie an OSD's map wins: it was certainly committed, while a survivor's last entry may not have been.
    let best = histories
        .iter()
        .rev()
        .max_by_key(|history| (loss(history).is_none(), followers(history), history.newest.epoch()));
    let best = best.ok_or_else(|| Error::not_found("none of these OSDs stores a cluster map"))?;
    let Some(loss) = loss(best) else { return Ok(best) };
    Err(Error::invalid(format!(
        "these OSDs have different histories, and the map of epoch {} cannot continue them all, because {loss}; pass only \
         the OSDs whose data is to be kept",
        best.newest.epoch()
    )))
}

/// Whether a daemon or the monitors write this key again by themselves.
fn is_report(key: &str) -> bool {
    // Hosts that `auth enroll` has admitted may write their key below `hosts/status/`.
    const PREFIXES: [&str; 4] = [reserved::CRASH_PREFIX, "health/", "hosts/status/", reserved::TIME_KEY];
    PREFIXES.iter().any(|prefix| key.starts_with(prefix)) || records::kind_of(key) == records::HOST_STATUS
}

/// Whether `later` has the map of `earlier` in its past. Increments prove it; without them the maps are compared.
fn continues(later: &MapHistory, earlier: &MapHistory) -> bool {
    let (epoch, map) = (earlier.newest.epoch(), &earlier.newest);
    if later.newest.epoch() <= epoch {
        return later.newest.epoch() == epoch && later.newest.checksum() == map.checksum();
    }
    let decode = |bytes: &Bytes| map::decode_increment(bytes).expect("`rebuild` has removed the undecodable ones");
    let increment = |epoch: Epoch| later.increments.get(&epoch).map(decode);
    match (increment(epoch), increment(epoch.next())) {
        (Some(same), _) => same.result_checksum == map.checksum(),
        (None, Some(next)) => map.map().apply(&next).is_ok(),
        (None, None) => later.newest.check_descends_from(map).is_ok(),
    }
}

/// The next map, with its step written down.
fn step(
    map: &Arc<PublishedMap>,
    wall_ms: u64,
    changes: Vec<Change>,
    steps: &mut Vec<(Epoch, Bytes)>,
) -> Result<Arc<PublishedMap>> {
    let increment = Increment::new(map.map(), wall_ms, changes)?;
    steps.push((increment.epoch, encode_increment(&increment)));
    map.apply(&increment)
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use types::{ErrorKind, Uuid};

    use super::*;
    use crate::tests::{monitor_uuid, used};

    fn wanted(cluster: ClusterId, histories: Vec<MapHistory>, backup: Option<State>) -> Rebuild {
        let monitor = |(name, port): (&str, u16)| MonitorEntry {
            name: name.to_owned(),
            address: SocketAddr::from(([127, 0, 0, 1], port)),
        };
        let monitors = [("a", 1), ("b", 2)].map(monitor).to_vec();
        let (group, folder) = (MonGroup(Uuid::from_random([5; 16])), monitor_uuid(50));
        Rebuild { cluster, histories, backup, group, monitors, folder, wall_ms: 9_000_000, gap: MapGap::Refuse }
    }

    fn history(state: &State, from: u32) -> MapHistory {
        let increments = state.share(Epoch(from)).increments.into_iter().collect();
        MapHistory { newest: Arc::clone(state.map().unwrap()), increments }
    }

    /// Two OSDs, one of which was away for a while and lacks the middle: together they lead from the first epoch that
    /// anybody kept up to the new line's, without a gap.
    #[test]
    fn a_new_line_goes_on_from_the_newest_map_that_an_osd_has() {
        let state = used();
        let mut newest = history(&state, 1);
        newest.increments.remove(&Epoch(3));
        let mut older = history(&state, 1);
        older.increments.retain(|epoch, _| *epoch <= Epoch(3));
        let (rebuilt, id) = rebuild(wanted(state.map().unwrap().cluster, vec![older, newest], None)).unwrap();
        rebuilt.assert_invariants();
        let (before, after) = (state.map().unwrap(), rebuilt.map().unwrap());
        assert_eq!(after.epoch(), Epoch(before.epoch().0 + EPOCHS_AHEAD + 1));
        assert_eq!(rebuilt.history_base(), Epoch(1), "whoever has epoch 1 is led on step by step");
        assert_eq!((&after.pools, &after.osds), (&before.pools, &before.osds));
        assert_eq!(after.monitors.keys().copied().collect::<Vec<_>>(), [MonId(104), MonId(105)]);
        assert_eq!(id, MonId(104));
        assert!(after.client_next.0 > before.client_next.0 + (1 << 31));
        assert_eq!(State::restore(&rebuilt.snapshot()).unwrap().snapshot(), rebuilt.snapshot());
    }

    #[test]
    fn a_backup_that_is_newer_than_all_osds_leads_them_on_without_a_gap() {
        let state = used();
        let backup = State::from_backup(&state.backup()).unwrap();
        let (rebuilt, _) = rebuild(wanted(state.map().unwrap().cluster, Vec::new(), Some(backup))).unwrap();
        assert!(state.epoch() > Epoch(1));
        assert_eq!(rebuilt.history_base(), Epoch(1));

        let newest_bytes = state.history().unwrap().increments[&state.epoch()].len();
        let trimmed = state.with_recent_history(newest_bytes);
        trimmed.assert_invariants();
        assert_eq!(trimmed.history_base(), state.epoch().previous());
    }

    #[test]
    fn an_undecodable_increment_is_reported_and_taken_from_another_osd() {
        let state = used();
        let intact = history(&state, 1);
        let mut damaged = intact.clone();
        damaged.increments.insert(Epoch(3), Bytes::from_static(b"damaged"));
        let histories = vec![damaged, intact.clone()];
        let (rebuilt, _) = rebuild(wanted(state.map().unwrap().cluster, histories, None)).unwrap();
        assert_eq!(rebuilt.history().unwrap().increments[&Epoch(3)], intact.increments[&Epoch(3)]);
        assert!(rebuilt.log().any(|line| line.text.contains("left out: 1, such as epoch 3")));
    }

    #[test]
    fn the_status_of_a_host_is_a_report_and_its_other_records_last() {
        assert!(is_report("host/a/status"));
        for key in ["host/a/request", "host/a/dm-crypt/1", "host/a/dm-crypt/status", "host/status", "remote/a/status"] {
            assert!(!is_report(key), "{key}");
        }
    }

    #[test]
    fn a_backup_brings_what_only_monitors_know() {
        let state = used();
        let bytes = state.backup();
        let backup = State::from_backup(&bytes).unwrap();
        backup.assert_invariants();
        let cluster = state.map().unwrap().cluster;
        let (rebuilt, _) = rebuild(wanted(cluster, Vec::new(), Some(backup))).unwrap();
        assert_eq!(rebuilt.keys()["a/b"], "hello");
        assert!(rebuilt.log().count() > 1);
        for damaged in [&bytes[..bytes.len() - 1], &bytes[1..], b""] {
            assert!(State::from_backup(damaged).is_err());
        }
        assert_eq!(rebuild(wanted(cluster, Vec::new(), None)).unwrap_err().kind, ErrorKind::NotFound);
        let other = ClusterId(Uuid::from_random([99; 16]));
        assert_eq!(rebuild(wanted(other, vec![history(&state, 1)], None)).unwrap_err().kind, ErrorKind::Invalid);
    }
}
