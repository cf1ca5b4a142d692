//! Moves a monitor to another address. The monitor keeps its rank, log and votes (decision 0271).
//!
//! 1. The new address is stored in `monitor.json`.
//! 2. The monitor exchanges addresses with the monitors in its Raft membership and its configuration file. This needs
//!    no quorum.
//! 3. Once there is a leader, the monitor repeats `mon join`, which updates the map.
//! 4. The leader copies the map's addresses into the Raft membership.
//!
//! Steps 2 to 4 repeat until all addresses agree, so a crash only delays them.

use std::{
    convert::Infallible,
    net::{SocketAddr, TcpListener},
    time::Duration,
};

use platform::aligned_interval;
use telemetry::clock::boot_clock_now;
use types::{Error, MonId, Result};

use crate::{
    MonSettings,
    calls::Calls,
    consensus::{Consensus, RaftConsensus, SharedState},
    data_folder::{DataFolder, Owner},
    join::{ask_for_seat, joining},
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Sets the address on which a stopped monitor listens from its next start on.
///
/// # Errors
/// `Invalid` if the monitor is running or this host cannot listen on the address.
pub fn set_address(settings: &MonSettings, address: SocketAddr) -> Result<()> {
    let mut folder = DataFolder::open(settings)?;
    let before = folder.owner().address;
    if before == address {
        return Ok(());
    }
    if address.ip().is_unspecified() || address.ip().is_multicast() || address.port() == 0 {
        return Err(Error::invalid(format!(
            "invalid address {address}: expected an IP address of this host and a port"
        )));
    }
    TcpListener::bind(address).map_err(|error| Error::invalid(format!("cannot listen on {address}: {error}")))?;
    tracing::info!("moving mon.{} from {before} to {address}", settings.name);
    folder.set_address(address)
}

/// Runs steps 2 to 4. `itself` calls this monitor, which forwards to the leader.
pub(crate) async fn follow_addresses(
    consensus: &RaftConsensus,
    shared: &SharedState,
    itself: &dyn Calls,
    (id, own): (MonId, &Owner),
    configured: &[SocketAddr],
) -> Infallible {
    let leader = || consensus.standing().borrow().leader;
    let exchange = async {
        let mut ticks = aligned_interval(boot_clock_now(), CHECK_INTERVAL);
        loop {
            ticks.tick().await;
            if leader().is_none() || consensus.address_of(id) != Some(own.address) {
                consensus.exchange_addresses(own.address, configured).await;
            }
        }
    };
    // A separate loop, because these steps may wait for a quorum that only the exchange can restore.
    let publish = async {
        let mut ticks = aligned_interval(boot_clock_now(), CHECK_INTERVAL);
        loop {
            ticks.tick().await;
            let has_moved = shared.monitor_addresses().get(&id).is_some_and(|address| *address != own.address);
            let outcome = match leader() {
                Some(_) if has_moved => async { ask_for_seat(itself, joining(own)?).await.map(drop) }.await,
                Some(leader) if leader == id => consensus.record_addresses(shared).await,
                _ => Ok(()),
            };
            if let Err(error) = outcome {
                tracing::warn!(%error, "cannot publish the new address of a monitor; retrying");
            }
        }
    };
    tokio::select! {
        never = exchange => never,
        never = publish => never,
    }
}
