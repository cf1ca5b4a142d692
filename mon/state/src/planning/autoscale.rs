//! How many placement groups pools should have, by what they hold (decision 0068).
//!
//! Owns: an operator's wishes about it, the proposal as a pure function of the map and figures, and when one is carried out. Does
//! not know: how a pool gets to another number; that is in `resizing.rs`.
//!
//! Each OSD is to hold about `mon_target_pg_per_osd` copies of groups. Pools share them by the space that they take, or are said
//! to take one day. The pools that ika manages for S3 have a fixed share instead, and only grow.
//!
//! By calculation, `.s3.data` with three replicas grows from 32 PGs to 128 at 11 OSDs, to 512 at 44, and to 2,048 at
//! 174. The pool of `ika protection set --erasure` has the same share.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use map::{Change, ClusterMap, Pool, PoolOptions};
use protection::{FULL_SIZE, S3_DATA_POOL, Stage};
use types::{Error, OsdId, PoolId, Release, Result, StoreUsage, Time, limits};
use wire::PgStateFlags;

use super::{planner::is_default_size_reduced, pools, usage, view::View};
use crate::model::{draft::Draft, entry::LogLevel};

/// Who acts on proposals.
pub(crate) const MODE: &str = "pg_autoscale_mode";
/// How many times more groups the pool shall have than others of its size.
pub(crate) const BIAS: &str = "pg_autoscale_bias";
/// What share of its devices the pool will take, beside those of other pools.
pub(crate) const TARGET_RATIO: &str = "target_size_ratio";
/// What the pool will hold.
pub(crate) const TARGET_BYTES: &str = "target_size_bytes";
/// The fewest groups that it shall have.
pub(crate) const PG_NUM_MIN: &str = "pg_num_min";
/// The most.
pub(crate) const PG_NUM_MAX: &str = "pg_num_max";
/// All of them.
pub(crate) const OPTIONS: [&str; 6] = [MODE, BIAS, TARGET_RATIO, TARGET_BYTES, PG_NUM_MIN, PG_NUM_MAX];

/// Ceph: a pool is left alone until it is off by this factor: each change costs clients a moment, and moves data.
const FACTOR_TO_ACT: u64 = 3;
/// Pools grow over hours.
const INTERVAL: Duration = Duration::from_secs(60);
/// Ceph: `pg_autoscale_bias` is at most 1,000.
const BIAS_PERMILLE_MAX: u64 = 1_000_000;
/// Shares are counted in millionths: pure crates have no floating point.
pub(crate) const WHOLE: u64 = 1_000_000;
/// The share of each OSD's PG replicas that a managed pool of S3 data gets. By default that is 25 replicas, and no
/// fewer than 8 just before the pool grows.
const S3_DATA_SHARE: u64 = WHOLE / 4;
/// The share of the bucket indexes, which are small but take an operation for each request.
const S3_INDEX_SHARE: u64 = WHOLE / 20;
/// With fewer OSDs, a pool that misses some of them is not worth a warning that the operator has not asked for.
pub(crate) const WARNING_OSDS_MIN: usize = 16;

/// Who acts on proposals.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Mode {
    /// Nobody. Unlike Ceph this is how pools begin: nothing that stops clients and moves data happens unasked.
    #[default]
    Off,
    /// An operator, whom health tells.
    Warn,
    /// The leading monitor.
    On,
    /// The leading monitor, by the number of OSDs and only upward, since release 5. This is never stored: it is the
    /// mode of a managed pool that has none.
    Auto,
}

const MODES: [(&str, Mode); 3] = [("off", Mode::Off), ("warn", Mode::Warn), ("on", Mode::On)];

impl Mode {
    pub fn name(self) -> &'static str {
        MODES.iter().find(|(_, mode)| *mode == self).map_or("auto", |(name, _)| name)
    }
}

/// What an operator wants of a pool's number of placement groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Wishes {
    pub mode: Mode,
    pub bias_permille: u64,
    /// In thousandths; zero is no wish, as everywhere here.
    pub target_permille: u64,
    pub target_bytes: u64,
    pub pg_num_min: u32,
    pub pg_num_max: u32,
}

impl Wishes {
    /// What a pool's options say. A value that this program cannot read (a later version wrote it) counts as not set.
    pub fn of(options: &PoolOptions) -> Self {
        let text = |name: &str| options.get(name).map(String::as_str);
        let count = |name: &str| text(name).and_then(|text| text.parse().ok()).unwrap_or(0);
        Self {
            mode: text(MODE).and_then(mode_named).unwrap_or_default(),
            bias_permille: text(BIAS).and_then(thousandths).unwrap_or(1000),
            target_permille: text(TARGET_RATIO).and_then(thousandths).unwrap_or(0),
            target_bytes: text(TARGET_BYTES).and_then(|text| text.parse().ok()).unwrap_or(0),
            pg_num_min: count(PG_NUM_MIN),
            pg_num_max: count(PG_NUM_MAX),
        }
    }

    /// The pool's options, with the default mode of a managed pool.
    pub fn of_pool(pool: &Pool) -> Self {
        let wishes = Self::of(&pool.options);
        let is_auto = managed_share(pool).is_some() && !pool.options.contains_key(MODE);
        Self { mode: if is_auto { Mode::Auto } else { wishes.mode }, ..wishes }
    }

    /// Each wish as operators write it.
    pub fn value(&self, option: &str) -> Option<String> {
        let decimal = |thousandths: u64| {
            let text = format!("{}.{:03}", thousandths / 1000, thousandths % 1000);
            text.trim_end_matches('0').trim_end_matches('.').to_owned()
        };
        Some(match option {
            MODE => self.mode.name().to_owned(),
            BIAS => decimal(self.bias_permille),
            TARGET_RATIO => decimal(self.target_permille),
            TARGET_BYTES => self.target_bytes.to_string(),
            PG_NUM_MIN => self.pg_num_min.to_string(),
            PG_NUM_MAX => self.pg_num_max.to_string(),
            _ => return None,
        })
    }
}

/// In millionths. `None` for a pool whose number of PGs ika leaves to the operator.
fn managed_share(pool: &Pool) -> Option<u64> {
    match pool.name.as_str() {
        ".s3.index" => Some(S3_INDEX_SHARE),
        S3_DATA_POOL => Some(S3_DATA_SHARE),
        _ => Stage::of(pool).is_some_and(Stage::is_target).then_some(S3_DATA_SHARE),
    }
}

/// Refuses options that contradict themselves or cannot be read.
pub(crate) fn check_option(options: &PoolOptions, name: &str, value: &str) -> Result<()> {
    let is_pg_num = value.parse().is_ok_and(|count: u32| count <= limits::POOL_PG_NUM_MAX);
    let expected = match name {
        MODE if mode_named(value).is_none() => "off, warn or on".to_owned(),
        BIAS if !thousandths(value).is_some_and(|bias| (1..=BIAS_PERMILLE_MAX).contains(&bias)) => {
            "a factor above 0 and up to 1000 with up to three decimals, such as 4 or 0.5".to_owned()
        }
        TARGET_RATIO if thousandths(value).is_none() => "a ratio with up to three decimals, such as 0.2".to_owned(),
        PG_NUM_MIN | PG_NUM_MAX if !is_pg_num => format!("an integer up to {}", limits::POOL_PG_NUM_MAX),
        _ => {
            let wishes = Wishes::of(options);
            if wishes.pg_num_max > 0 && wishes.pg_num_min > wishes.pg_num_max {
                return Err(Error::invalid(format!(
                    "{PG_NUM_MIN} ({}) must not exceed {PG_NUM_MAX} ({})",
                    wishes.pg_num_min, wishes.pg_num_max
                )));
            }
            return Ok(());
        }
    };
    Err(Error::invalid(format!("invalid {name} `{value}`: expected {expected}")))
}

fn mode_named(text: &str) -> Option<Mode> {
    MODES.iter().find(|(name, _)| *name == text).map(|(_, mode)| *mode)
}

fn thousandths(text: &str) -> Option<u64> {
    let (whole, decimals) = text.split_once('.').unwrap_or((text, ""));
    let digits = |text: &str| text.bytes().all(|digit| digit.is_ascii_digit());
    if whole.is_empty() || whole.len() > 9 || decimals.len() > 3 || !digits(whole) || !digits(decimals) {
        return None;
    }
    format!("{whole}{decimals:0<3}").parse().ok()
}

/// How many placement groups a pool should have, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Proposal {
    pub pool: PoolId,
    pub wishes: Wishes,
    /// The CRUSH item that its rule takes devices from.
    pub root: i32,
    /// The number of these devices.
    pub osds: u64,
    /// What these devices hold together.
    pub capacity_bytes: u64,
    pub stored_bytes: u64,
    /// Millionths of the capacity that all copies take now.
    pub taken: u64,
    /// Millionths that it is to take of what is wished for as shares.
    pub target: u64,
    /// Before it is rounded and bounded.
    pub ideal: u64,
    pub pg_num: u32,
    /// Whether the present number is off by so much that it should change.
    pub is_due: bool,
}

/// A proposal for every pool whose devices' size is known. `stored` is what pools hold, one copy counted; `wanted` how many copies of
/// groups an OSD should hold. A managed pool counts with at least `managed_size` copies.
pub(crate) fn propose(
    map: &ClusterMap,
    stored: &BTreeMap<PoolId, (u64, u64)>,
    usages: &BTreeMap<OsdId, StoreUsage>,
    wanted: u32,
    pg_num_default: u32,
    managed_size: u32,
) -> Vec<Proposal> {
    let mut sizes = BTreeMap::new();
    let mut proposals: Vec<Proposal> = map
        .pools
        .values()
        .filter_map(|pool| {
            let root = root_of(map, pool)?;
            let (osds, capacity_bytes) = *sizes.entry(root).or_insert_with(|| size_of_root(map, usages, root));
            let wishes = Wishes::of_pool(pool);
            let stored_bytes = stored.get(&pool.id).map_or(0, |(_, bytes)| *bytes);
            let taken = share_of(pool.raw_bytes(stored_bytes.max(wishes.target_bytes)), capacity_bytes)?;
            let (id, pg_num) = (pool.id, pool.pg_num_target());
            let (target, ideal, is_due) = (0, 0, false);
            Some(Proposal {
                pool: id,
                wishes,
                root,
                osds,
                capacity_bytes,
                stored_bytes,
                taken,
                target,
                ideal,
                pg_num,
                is_due,
            })
        })
        .collect();
    for index in 0..proposals.len() {
        let target = target_of(&proposals, index);
        let proposal = &mut proposals[index];
        let Some(pool) = map.pools.get(&proposal.pool) else { continue };
        let managed = managed_share(pool).filter(|_| proposal.wishes.mode == Mode::Auto);
        let share = managed.unwrap_or(proposal.taken.max(target));
        let copies = u128::from(proposal.osds) * u128::from(wanted) * u128::from(share);
        let size = pool.size.max(if managed.is_some() { managed_size } else { 1 });
        let groups = copies * u128::from(proposal.wishes.bias_permille) / (u128::from(WHOLE) * 1000 * u128::from(size));
        proposal.target = target;
        proposal.ideal = u64::try_from(groups).unwrap_or(u64::MAX);
        proposal.pg_num = match managed {
            Some(_) => bounded(nearest_power(proposal.ideal), &proposal.wishes, 1).max(pool.pg_num_target()),
            None => bounded(nearest_power(proposal.ideal), &proposal.wishes, pg_num_default),
        };
        let (now, then) = (u64::from(pool.pg_num_target()), u64::from(proposal.pg_num));
        proposal.is_due = now >= then * FACTOR_TO_ACT || then >= now * FACTOR_TO_ACT;
    }
    proposals
}

/// Wishes for shares are shares of what the other pools are not said to take, and together never more than that.
fn target_of(proposals: &[Proposal], index: usize) -> u64 {
    let own = &proposals[index];
    if own.wishes.target_permille == 0 {
        return 0;
    }
    let neighbours = || proposals.iter().filter(|other| other.root == own.root);
    let wished: u64 = neighbours().map(|other| other.wishes.target_permille).sum();
    let has_bytes = |other: &&Proposal| other.wishes.target_permille == 0 && other.wishes.target_bytes > 0;
    let taken: u64 = neighbours().filter(has_bytes).map(|other| other.taken).sum();
    WHOLE.saturating_sub(taken).saturating_mul(own.wishes.target_permille) / wished
}

fn share_of(raw_bytes: u64, capacity_bytes: u64) -> Option<u64> {
    let raw = u128::from(raw_bytes) * u128::from(WHOLE);
    Some(u64::try_from(raw.checked_div(u128::from(capacity_bytes))?).unwrap_or(u64::MAX).min(WHOLE))
}

/// What the pool's rule takes first. A rule that takes devices from several places has most from there.
fn root_of(map: &ClusterMap, pool: &Pool) -> Option<i32> {
    map.crush.rule(pool.crush_rule)?.steps.iter().find_map(|step| match step {
        crush::Step::Take { item } => Some(*item),
        _ => None,
    })
}

/// The number and the bytes of the devices below an item that get data.
fn size_of_root(map: &ClusterMap, usages: &BTreeMap<OsdId, StoreUsage>, root: i32) -> (u64, u64) {
    let mut items = BTreeSet::new();
    let mut pending = vec![root];
    while let Some(item) = pending.pop() {
        if items.insert(item)
            && let Some(bucket) = map.crush.bucket(item)
        {
            pending.extend(bucket.items());
        }
    }
    let is_used = |osd: &OsdId| {
        map.osds.get(osd).is_some_and(map::OsdState::is_in) && items.contains(&crate::model::hierarchy::device_of(*osd))
    };
    let used = usages.iter().filter(|(osd, _)| is_used(osd));
    used.fold((0, 0), |(osds, bytes), (_, usage)| (osds + 1, bytes + usage.total_bytes))
}

/// The power of two that is nearest by factor; one for zero.
fn nearest_power(count: u64) -> u32 {
    let count = u32::try_from(count).unwrap_or(u32::MAX).clamp(1, limits::POOL_PG_NUM_MAX);
    let above = count.next_power_of_two();
    // Between two powers the border is their geometric mean: count² against above²/2.
    let is_below = u64::from(count) * u64::from(count) * 2 < u64::from(above) * u64::from(above);
    if is_below { above / 2 } else { above }
}

/// Within what an operator allows; without a word of his a pool has no fewer groups than new ones.
fn bounded(pg_num: u32, wishes: &Wishes, pg_num_default: u32) -> u32 {
    let most = if wishes.pg_num_max == 0 { limits::POOL_PG_NUM_MAX } else { wishes.pg_num_max };
    let least = if wishes.pg_num_min == 0 { pg_num_default.min(most) } else { wishes.pg_num_min };
    pg_num.clamp(least.min(most), most)
}

/// The proposals of this moment; `None` while figures are old, or do not count what groups hold that do not serve.
pub(crate) fn proposals(view: &View<'_>) -> Option<Vec<Proposal>> {
    let digest = view.fresh_digest()?;
    let is_whole = digest.pg_states.iter().all(|(state, _)| state.contains(PgStateFlags::ACTIVE));
    let (wanted, least) = (view.settings.pgs_per_osd_wanted(), view.settings.pool_default_pg_num());
    // Managed pools never lose PGs, so a size that the planner will raise must not split them.
    let size = if is_default_size_reduced(view) { FULL_SIZE } else { 1 };
    is_whole.then(|| propose(view.map.map(), &usage::allocated_sums(view), &usage::usages(view), wanted, least, size))
}

/// Whether the monitors carry out the proposals of a pool in this mode.
fn is_automatic(view: &View<'_>, mode: Mode) -> bool {
    mode == Mode::On || (mode == Mode::Auto && view.map.daemons_support(Release::FIFTH))
}

/// Whether health shows a proposal, because it is due and only the operator can carry it out.
pub(crate) fn needs_operator(view: &View<'_>, proposal: &Proposal, pool: &Pool) -> bool {
    let now = u64::from(pool.pg_num_target());
    let is_refused =
        || pools::aim_at_pg_num(view.settings, view.map.map(), &mut pool.clone(), proposal.pg_num).is_err();
    proposal.is_due
        && match proposal.wishes.mode {
            Mode::Warn => true,
            Mode::On => false,
            Mode::Auto => !is_automatic(view, Mode::Auto) || is_refused(),
            // The pool holds much data, and cannot even use all OSDs.
            Mode::Off => {
                !pool.options.contains_key(MODE)
                    && proposal.osds >= WARNING_OSDS_MIN as u64
                    && now * u64::from(pool.size) < proposal.osds
                    && proposal.ideal >= now * FACTOR_TO_ACT
            }
        }
}

/// Gives pools the number that is proposed, where an operator leaves that to the monitors. Called when figures are of the present
/// map: soon after a change they may still be of the one before it.
pub(crate) fn plan_autoscaling(view: &View<'_>, draft: &mut Draft) -> Result<()> {
    let is_due = |proposal: &Proposal| proposal.is_due && is_automatic(view, proposal.wishes.mode);
    for proposal in proposals(view).unwrap_or_default().into_iter().filter(is_due) {
        let Some(pool) = draft.map().pools.get(&proposal.pool).filter(|pool| !pool.resizing.is_under_way()) else {
            continue;
        };
        let mut next = Pool::clone(pool);
        let (from, to) = (next.pg_num, proposal.pg_num);
        if let Err(error) = pools::aim_at_pg_num(view.settings, draft.map(), &mut next, to) {
            tracing::debug!(pool = next.name, to, %error, "a pool keeps its number of placement groups");
            continue;
        }
        draft.log(
            LogLevel::Info,
            format!("the autoscaler is changing pg_num of pool '{}' from {from} to {to}", next.name),
        );
        draft.change(Change::PoolSet(Arc::new(next)))?;
    }
    Ok(())
}

/// When proposals are looked at again.
pub(crate) fn next_look(now: Time) -> Time {
    now + INTERVAL
}

#[cfg(test)]
mod tests;
