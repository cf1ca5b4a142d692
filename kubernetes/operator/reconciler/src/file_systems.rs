//! An `IkaFileSystem`: two pools, the file system and its metadata servers.

use crate::{
    Action, Plan, Storage,
    context::{Context, Stage},
    pods::{self, Stateless},
    pools::{self, METADATA_PGS, Wanted},
    reconcile::parse_spec,
    spec::FileSystemSpec,
};

fn exists(storage: &Storage, name: &str) -> bool {
    storage.file_systems.iter().any(|known| known.name == name)
}

pub(crate) fn plan(context: &Context<'_>, storage: &Storage, plan: &mut Plan, stage: Stage) {
    let Some(FileSystemSpec { metadata_pool, data_pool, metadata_servers }) = parse_spec(plan) else { return };
    let name = plan.resource.name().to_owned();
    // The names that `ika fs volume create` chooses.
    let (metadata, data) = (format!("cephfs.{name}.meta"), format!("cephfs.{name}.data"));
    let are_ready =
        [(&metadata, &metadata_pool, METADATA_PGS), (&data, &data_pool, None)].map(|(name, layout, pg_num)| {
            pools::plan_pool(context, storage, plan, &Wanted { name, layout, application: "cephfs", pg_num })
        });
    if exists(storage, &name) {
        let name = &format!("{name}-mds");
        let servers = Stateless {
            name,
            role: "mds",
            spec: &metadata_servers,
            arguments: &["--listen", "$(POD_IP)"],
            variables: &[],
            http: None,
        };
        pods::plan_stateless(context, storage, plan, &servers, stage);
    } else if are_ready == [true; 2] {
        let create = Action::run(&["fs", "new", &name, &metadata, &data]);
        plan.announce("Created", format!("created file system {name}"), vec![create]);
        plan.wait("Creating", "creating the file system");
    }
}

/// The monitors refuse this while `mon_allow_pool_delete` is false.
pub(crate) fn deletion(storage: &Storage, name: &str) -> Vec<Action> {
    let remove = Action::run(&["fs", "volume", "rm", name, "--yes-i-really-mean-it"]);
    let check = Action::require_no_volumes(&["fs", "subvolume", "ls", name]);
    if exists(storage, name) { vec![check, remove] } else { Vec::new() }
}
