//! The damaged, unfound and lost objects and the inactive and recreated PGs.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use client::{Cluster, CommandArguments, Error, Result, records::LOST_OBJECTS};
use futures::{StreamExt, stream};
use map::PublishedMap;
use replies::pg::PgList;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use types::{ObjectName, PgId, PoolId};

use super::{AffectedArguments, Gaps, REQUESTS_AT_ONCE, lost_omaps};

/// The records `lost-objects/PGID/TIME.N` are JSON lists of [`Name`]. The services' object names are short enough that
/// this many fit one value of 64 KiB.
const LOST_PER_KEY: usize = 100;

/// An object's name as `pg query` shows it, with ASCII escapes. Without a namespace it stands for every namespace.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Name {
    name: String,
    nspace: Option<String>,
}

fn escaped(text: impl AsRef<[u8]>) -> String {
    text.as_ref().escape_ascii().to_string()
}

impl From<&ObjectName> for Name {
    fn from(name: &ObjectName) -> Self {
        Self { name: escaped(&name.name), nspace: Some(escaped(&name.namespace)) }
    }
}

/// PGs and objects, each with its state.
pub(super) struct Causes {
    pub map: Arc<PublishedMap>,
    pgs: BTreeMap<PgId, String>,
    /// The ids that the recreated PGs had at the time of their loss.
    recreated: Vec<PgId>,
    objects: BTreeMap<PoolId, BTreeMap<Name, &'static str>>,
}

impl Causes {
    pub fn of_recreated_pgs(map: Arc<PublishedMap>) -> Self {
        let recreated = map.lost_pgs().map(|lost| lost.pg).collect();
        Self { map, pgs: BTreeMap::new(), recreated, objects: BTreeMap::new() }
    }

    /// The causes that the arguments name, or else those that the cluster has.
    pub async fn find(cluster: &Cluster, arguments: &AffectedArguments, gaps: &Gaps) -> Result<Self> {
        let mut causes = Self { recreated: Vec::new(), ..Self::of_recreated_pgs(cluster.refresh_map().await?) };
        for pg in &arguments.pg {
            if causes.map.pools.get(&pg.pool).is_none_or(|pool| pg.seed >= pool.pg_num) {
                return Err(Error::not_found(format!("pg {pg} does not exist")));
            }
            causes.pgs.insert(*pg, "given".to_owned());
        }
        for object in &arguments.object {
            let parts = object.split_once('/').filter(|(_, name)| !name.is_empty());
            let (pool, name) =
                parts.ok_or_else(|| Error::invalid(format!("invalid object `{object}`: expected POOL/NAME")))?;
            let name = Name { name: escaped(name), nspace: arguments.namespace.as_ref().map(escaped) };
            causes.add(cluster.pool(pool).await?.id(), vec![name], "given");
        }
        if causes.is_empty() {
            causes = Self::of_recreated_pgs(causes.map);
            gaps.note("the record of lost objects", causes.add_lost(cluster).await);
            causes.add_reported(cluster, gaps).await?;
            for pg in lost_omaps::suspect_pgs(&causes.map) {
                let found = gaps.note(format_args!("pg {pg}"), lost_omaps::find(cluster, &causes.map, pg).await);
                let names = found.iter().flatten().map(|object| Name::from(object.name())).collect();
                causes.add(pg.pool, names, "lost omap entries");
            }
        }
        Ok(causes)
    }

    fn add(&mut self, pool: PoolId, names: Vec<Name>, state: &'static str) {
        if !names.is_empty() && self.map.pools.contains_key(&pool) {
            self.objects.entry(pool).or_default().extend(names.into_iter().map(|name| (name, state)));
        }
    }

    async fn add_lost(&mut self, cluster: &Cluster) -> Result<()> {
        for key in cluster.record_names(LOST_OBJECTS).await? {
            let pg: PgId = key.split('/').next().unwrap_or_default().parse()?;
            let names = cluster.record(LOST_OBJECTS.of(key)).get().await?.unwrap_or_default();
            self.add(pg.pool, names, "lost");
        }
        Ok(())
    }

    async fn add_reported(&mut self, cluster: &Cluster, gaps: &Gaps) -> Result<()> {
        let listing: PgList = cluster.command_as("pg ls", CommandArguments::new()).await?;
        if !listing.pg_ready {
            return Err(Error::retry(
                "the PG states are unknown because no manager is reporting; use --pg or --object",
            ));
        }
        // The primaries are asked, because the monitors' states lag and cover only 1,000 PGs that are not clean.
        let suspects = listing.pg_stats.into_iter().filter(|row| row.state != "active+clean");
        let suspects =
            suspects.map(|row| Ok((row.pgid.parse()?, row.state))).collect::<Result<Vec<(PgId, String)>>>()?;
        let ask = |(pgid, state): (PgId, String)| async move {
            (tokio::try_join!(query(cluster, pgid), cluster.inconsistent_objects(pgid)), pgid, state)
        };
        let (inactive, suspects): (Vec<_>, Vec<_>) =
            suspects.into_iter().partition(|(pgid, _)| self.map.place(*pgid).acting_primary.is_none());
        self.pgs.extend(inactive.into_iter().map(|(pgid, state)| (pgid, format!("{state}, no OSD is up"))));
        let mut replies = stream::iter(suspects).map(ask).buffer_unordered(REQUESTS_AT_ONCE);
        while let Some((reply, pgid, state)) = replies.next().await {
            let Some((query, damaged)) = gaps.note(format_args!("pg {pgid}"), reply) else {
                self.pgs.insert(pgid, state);
                continue;
            };
            let is_listed =
                query.unfound.len() as u64 >= query.num_unfound && damaged.objects.len() as u64 >= damaged.total;
            if !is_listed || !query.has_state("active") {
                self.pgs.insert(pgid, query.state);
            }
            self.add(
                pgid.pool,
                damaged.objects.iter().map(|found| Name::from(&*found.object.name)).collect(),
                "damaged",
            );
            self.add(pgid.pool, query.unfound, "unfound");
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.pgs.is_empty() && self.recreated.is_empty() && self.objects.is_empty()
    }

    /// Whether any object of a namespace may be among the causes.
    pub fn touch(&self, pool: PoolId, namespace: &str) -> bool {
        let (mut names, namespace) = (self.objects.get(&pool).into_iter().flat_map(BTreeMap::keys), escaped(namespace));
        self.pgs.keys().chain(&self.recreated).any(|pg| pg.pool == pool)
            || names.any(|name| name.nspace.as_ref().is_none_or(|own| *own == namespace))
    }

    pub fn contain(&self, pool: PoolId, object: &ObjectName) -> bool {
        let is_named = |names: &BTreeMap<Name, _>| {
            let name = Name::from(object);
            names.contains_key(&name) || names.contains_key(&Name { nspace: None, ..name })
        };
        self.map.object_pg(pool, object).is_ok_and(|(pg, _)| self.pgs.contains_key(&pg))
            || self.objects.get(&pool).is_some_and(is_named)
    }

    /// Whether the object's PG was recreated. The object may have been written again since.
    pub fn is_recreated(&self, pool: PoolId, object: &ObjectName) -> bool {
        !self.recreated.is_empty() && self.map.loss_of(pool, object).is_some()
    }

    fn named_pgs(&self) -> impl Iterator<Item = (&PgId, &str)> {
        let state = |pg| if self.map.renewed_pgs.contains_key(pg) { "recreated" } else { "lost objects" };
        let recreated = self.recreated.iter().map(move |pg| (pg, state(pg)));
        self.pgs.iter().map(|(pg, state)| (pg, state.as_str())).chain(recreated)
    }

    pub fn pool_id(&self, name: &str) -> Option<PoolId> {
        self.map.pools.values().find(|pool| pool.name == name).map(|pool| pool.id)
    }

    fn named_objects(&self) -> impl Iterator<Item = (&str, &Name, &str)> {
        self.objects.iter().flat_map(|(pool, names)| {
            names.iter().map(|(name, state)| (self.map.pools[pool].name.as_str(), name, *state))
        })
    }

    pub fn lines(&self) -> Vec<String> {
        let objects = self.named_objects().map(|(pool, Name { name, nspace }, state)| match nspace.as_deref() {
            None | Some("") => format!("object {pool}/{name}: {state}"),
            Some(namespace) => format!("object {pool}/{name} in namespace {namespace}: {state}"),
        });
        self.named_pgs().map(|(pg, state)| format!("pg {pg}: {state}")).chain(objects).collect()
    }

    pub fn to_json(&self) -> Value {
        let objects = self.named_objects().map(|(pool, name, state)| json!({ "pool": pool, "object": name.name, "namespace": name.nspace, "state": state }));
        self.named_pgs().map(|(pg, state)| json!({ "pgid": pg, "state": state })).chain(objects).collect()
    }
}

/// A part of the reply to `pg query`.
#[derive(Debug, Deserialize)]
pub struct PgQuery {
    /// Such as `active+clean`.
    pub state: String,
    num_unfound: u64,
    /// The first 1,000. OSDs before release 4 list none.
    #[serde(default)]
    pub(crate) unfound: Vec<Name>,
}

impl PgQuery {
    /// Whether `flag`, such as `active`, is part of the state.
    pub fn has_state(&self, flag: &str) -> bool {
        self.state.split('+').any(|part| part == flag)
    }
}

/// Asks the primary of a PG for its state.
pub async fn query(cluster: &Cluster, pg: PgId) -> Result<PgQuery> {
    serde_json::from_slice(&cluster.query_pg(pg).await?)
        .map_err(|error| Error::internal(format!("invalid reply to the PG query: {error}")))
}

/// Records objects that the operator has marked as lost. Their PG keeps no trace of them.
pub(crate) async fn record_lost(cluster: &Cluster, pg: PgId, names: &[Name]) -> Result<()> {
    let now_ms = telemetry::clock::wall_clock_milliseconds();
    for (number, names) in names.chunks(LOST_PER_KEY).enumerate() {
        cluster.record(LOST_OBJECTS.of(format!("{pg}/{now_ms}.{number}"))).set(&json!(names)).await?;
    }
    Ok(())
}

/// Returns what was accepted, for the JSON output.
pub(super) async fn forget_lost(cluster: &Cluster, is_confirmed: bool) -> Result<Value> {
    let causes = Causes::of_recreated_pgs(cluster.refresh_map().await?);
    let keys = cluster.record_names(LOST_OBJECTS).await?;
    let partial = lost_omaps::acceptable(cluster, &causes.map).await?;
    if !partial.is_empty() && !is_confirmed {
        return Err(Error::invalid(format!(
            "the lost omap entries of {} object(s) would read as absent; save the output of `ika affected`, and add \
             --yes-i-really-mean-it",
            partial.len()
        )));
    }
    let recorded = keys.iter().filter_map(|key| Some(key.split_once('/')?.0.to_owned()));
    let pgs: BTreeSet<String> = causes.recreated.iter().map(ToString::to_string).chain(recorded).collect();
    let accepted = json!({ "accepted_pgs": pgs, "objects_with_lost_omap": partial.len() });
    for object in partial {
        object.accept_lost_omap().await?;
    }
    for pg in causes.recreated {
        // The loss of unfound objects needs no confirmation, because the operator has seen their names.
        let is_listed = keys.iter().any(|key| key.starts_with(&format!("{pg}/")));
        let is_confirmed = is_confirmed || is_listed && !causes.map.renewed_pgs.contains_key(&pg);
        let pg = pg.to_string();
        let mut words = vec!["pg", "accept-loss", pg.as_str()];
        words.extend(is_confirmed.then_some("--yes-i-really-mean-it"));
        cluster.command_line(&words, "").await?;
    }
    for key in keys {
        cluster.record(LOST_OBJECTS.of(key)).remove().await?;
    }
    Ok(accepted)
}
