//! The limits on operations in flight. Operations of different budgets never wait for each other.

use rustc_hash::FxHashMap;
use types::ClientId;
use wire::SubOp;

use crate::Settings;

/// Pings and notify replies in flight: what an OSD admits on one session.
const LIVENESS_OPERATIONS_MAX: usize = 16_384;

/// What an operation counts against.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Budget {
    /// The watch pings and notify replies of the client and all its children.
    Liveness,
    /// The client's other operations.
    Own,
    /// The other operations of one child.
    Child(ClientId),
}

impl Budget {
    /// The budget of an operation that `client` sends.
    #[inline]
    pub fn of(client: ClientId, ops: &[SubOp]) -> Self {
        if SubOp::is_liveness(ops) {
            Self::Liveness
        } else if client == client.root() {
            Self::Own
        } else {
            Self::Child(client)
        }
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Used {
    operations: usize,
    bytes: usize,
}

/// How much of each budget is in use.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    liveness: Used,
    own: Used,
    /// Only the children with operations in flight.
    children: FxHashMap<ClientId, Used>,
}

impl Usage {
    /// One operation alone always fits.
    pub fn has_room(&self, budget: Budget, bytes: usize, settings: &Settings) -> bool {
        let fits = |used: &Used| {
            used.operations < settings.operations_max
                && (used.operations == 0 || used.bytes.saturating_add(bytes) <= settings.bytes_max)
        };
        match budget {
            Budget::Liveness => self.liveness.operations < LIVENESS_OPERATIONS_MAX,
            Budget::Own => fits(&self.own),
            Budget::Child(child) => self.children.get(&child).is_none_or(fits),
        }
    }

    pub fn add(&mut self, budget: Budget, bytes: usize) {
        let used = self.used(budget);
        used.operations += 1;
        used.bytes += bytes;
    }

    pub fn remove(&mut self, budget: Budget, bytes: usize) {
        let used = self.used(budget);
        used.operations -= 1;
        used.bytes -= bytes;
        if let (0, Budget::Child(child)) = (used.operations, budget) {
            self.children.remove(&child);
        }
    }

    fn used(&mut self, budget: Budget) -> &mut Used {
        match budget {
            Budget::Liveness => &mut self.liveness,
            Budget::Own => &mut self.own,
            Budget::Child(child) => self.children.entry(child).or_default(),
        }
    }
}
