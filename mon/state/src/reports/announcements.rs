//! The open images and the running S3 gateways, each with its pools (decision 0341).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use auth::{OsdCapabilities, Service};
use map::Pool;
use types::{EntityName, Error, PoolId, Result, Time};

use crate::model::{gateways::check_gateway, state::State};

/// Senders repeat an announcement every 10 s.
pub(crate) const LIFETIME: Duration = Duration::from_secs(25);

/// Announcements of each kind. One takes about 300 bytes.
const ANNOUNCEMENTS_MAX: usize = 65_536;

/// Pools in one announcement: more than S3 has storage classes, or an image has ancestors.
const POOLS_MAX: usize = 256;

#[derive(Debug, Clone)]
pub(crate) struct Announced {
    at: Time,
    pub name: String,
    pub pools: BTreeSet<PoolId>,
}

/// By sender and the sender's own id. Shared, because each round copies the leader's memory.
type Table = Arc<BTreeMap<(EntityName, String), Announced>>;

/// The open images and the running gateways.
#[derive(Debug, Clone, Default)]
pub(crate) struct Announcements {
    pub images: Table,
    pub gateways: Table,
    next_expiry: Time,
    /// The pools from this ID on were created under this leader.
    pub first_new_pool: Option<PoolId>,
}

impl Announcements {
    /// Notes the arguments of `mon announce`. `words` are the IDs of the pools. Without any, they end an announcement.
    pub fn note<'a>(
        &mut self,
        now: Time,
        state: &State,
        sender: &EntityName,
        argument: impl Fn(&str) -> &'a str,
        words: &[String],
    ) -> Result<()> {
        let key = (sender.clone(), argument("id").to_owned());
        let table = Arc::make_mut(match argument("kind") {
            "image" => &mut self.images,
            _ => check_gateway(state, sender).map(|()| &mut self.gateways)?,
        });
        if words.len() > POOLS_MAX {
            return Err(Error::invalid(format!(
                "the announcement has {} pools; the limit is {POOLS_MAX}",
                words.len()
            )));
        }
        let parse = |word: &String| {
            word.parse()
                .map(PoolId)
                .map_err(|_| Error::invalid(format!("invalid pool ID `{word}`: expected an integer")))
        };
        let mut pools: BTreeSet<PoolId> = words.iter().map(parse).collect::<Result<_>>()?;
        if argument("kind") == "image" {
            // A key cannot have an image open in a pool for which it has no grant.
            let (held, none) = (state.capabilities(sender, Service::Osd)?.parse()?, OsdCapabilities::default());
            let has_grant = |pool: &Arc<Pool>| {
                let rights = |of: &OsdCapabilities| of.in_pool(&pool.name, &pool.applications);
                rights(&held) != rights(&none)
            };
            pools.retain(|pool| state.map().and_then(|map| map.pools.get(pool)).is_some_and(has_grant));
        }
        if pools.is_empty() {
            table.remove(&key);
        } else if table.len() < ANNOUNCEMENTS_MAX || table.contains_key(&key) {
            table.insert(key, Announced { at: now, name: argument("name").escape_debug().to_string(), pools });
        } else {
            return Err(Error::full(format!("the limit of {ANNOUNCEMENTS_MAX} announcements is reached")));
        }
        Ok(())
    }

    /// Forgets the announcements that were not repeated. Scans at most once a second.
    pub fn expire(&mut self, now: Time, state: &State) {
        self.first_new_pool.get_or_insert_with(|| state.map().map_or(PoolId(0), |map| map.pool_next));
        if now >= self.next_expiry {
            self.next_expiry = now + Duration::from_secs(1);
            for table in [&mut self.images, &mut self.gateways] {
                Arc::make_mut(table).retain(|_, announced| now.since(announced.at) < LIFETIME);
            }
        }
    }

    /// Renews every announcement, after the leader itself was suspended.
    pub fn forgive_silence(&mut self, now: Time) {
        for table in [&mut self.images, &mut self.gateways] {
            Arc::make_mut(table).values_mut().for_each(|announced| announced.at = now);
        }
    }
}
