//! The Secret with which the CSI driver reaches the cluster. It does not contain the cluster key.

use serde_json::json;

use crate::{Action, CONFIG_FILE, Kind, Plan, Storage, context::Context, object::secret_data};

const ENTITY: &str = "client.csi";
const CAPABILITIES: [(&str, &str); 3] =
    [("mds", "allow rws"), ("mon", "profile rbd, allow r, allow service fs rw"), ("osd", "profile rbd")];

pub(crate) fn plan(context: &Context<'_>, storage: &Storage, plan: &mut Plan) {
    let Some(entity) = storage.csi.first() else {
        let capabilities = CAPABILITIES.into_iter().flat_map(|(service, grants)| [service, grants]);
        let words: Vec<&str> = ["auth", "get-or-create", ENTITY].into_iter().chain(capabilities).collect();
        return plan.add([Action::run(&words)]);
    };
    let data = secret_data([
        (CONFIG_FILE, format!("{}name = \"{ENTITY}\"\n", context.record.client_config())),
        ("client.csi.keyring", format!("[{ENTITY}]\n\tkey = {}\n", entity.key)),
    ]);
    plan.add(context.ensure(plan, Kind::Secret, &format!("{}-csi", context.name()), json!({ "data": data })));
}
