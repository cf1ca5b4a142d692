//! The endpoint that deletes a pool. The monitors guard only the pools of open images (decision 0341).

use block::DependentSearch;
use client::{Error, ErrorCode, Result};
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
    let name = call.text("pool");
    // The monitors refuse a name that is not repeated.
    let search = if call.text("pool2") == name {
        block::find_dependent(&call.cluster, name).await
    } else {
        DependentSearch::default()
    };
    if let Some(image) = search.image {
        let message = format!("pool '{name}' is in use by {image}; only `ika osd pool rm --force` removes it anyway");
        return Err(Error::coded(ErrorCode::Busy, message));
    }
    let mut message = call.cluster.command("osd pool rm", call.parameters, "").await?.status;
    for warning in search.warnings {
        message = format!("{message}; warning: {warning}");
    }
    done(message)
}
