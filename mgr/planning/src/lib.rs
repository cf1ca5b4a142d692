//! The manager's calculations: balancing, what-if, durability and the capacity forecast.
//!
//! Each is a pure function of a [`Situation`], and some also of the [`History`] of growth and recovery speed. The
//! field names of the results are the JSON output of the commands.

mod balancer;
mod durability;
mod forecast;
mod history;
mod primaries;
mod relief;
mod situation;
mod sizes;
mod what_if;

pub use balancer::{Distribution, Evaluation, Limits, OsdShare, Plan, distribution, plan};
pub use durability::{Assumptions, Durability, PoolDurability, durability};
pub use forecast::{PoolForecast, forecast};
pub use history::{History, Observation, RecoverySpeed};
pub use relief::relieve_backfill;
pub use situation::{PgLoad, Situation};
pub use what_if::{Event, OsdFill, PoolImpact, WhatIf, what_if};

#[cfg(test)]
mod tests;
