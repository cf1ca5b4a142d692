//! The endpoint that deletes a pool. The monitors guard only the pools of open images (decision 0341).

use client::Result;
use mgr::api::{Access::Audited, Call, Endpoint, Reply, Verb::Delete};

use crate::api::{done, function};

pub(crate) const ENDPOINTS: &[Endpoint] = &[Endpoint::new(
    (Delete, "/pools/{pool}"),
    &["pool2", "yes_i_really_really_mean_it"],
    Audited,
    "Delete a pool and all its data; `pool2` repeats the name",
    function!(delete),
)];

async fn delete(call: Call) -> Result<Reply> {
    let warnings = block::guard_command(&call.cluster, &["osd", "pool", "rm"], &call.parameters).await?;
    let mut message = call.cluster.command("osd pool rm", call.parameters, "").await?.status;
    for warning in warnings {
        message = format!("{message}; warning: {warning}");
    }
    done(message)
}
