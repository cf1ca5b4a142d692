//! Real applications on `ika server`, and the image under Docker Compose. `python/hosts` has the scenarios.

use std::process::Command;

use anyhow::Result;
use tests_compat::{Tools, Unpacked, run};

use crate::{hosts::run_with, libraries::source};

fn compose(scenario: &str) -> Result<()> {
    let tools = Tools::new()?;
    let (Some(minio), Some(_)) = (tools.conda(&["minio-server", "minio-client"]), Unpacked::docker(&tools)) else {
        return Ok(());
    };
    let directory = tests_daemons::temporary_folder()?;
    let archive = directory.path().join("image.tar");
    let mut assemble = Command::new(source("../../deploy/image/assemble"));
    run(assemble
        .arg(&archive)
        .arg(concat!("localhost/ika:", env!("CARGO_PKG_VERSION")))
        .arg(tests_daemons::program()?))?;
    run_with(scenario, &[Unpacked::docker], &[("IKA_IMAGE", &archive), ("TOOLS", &minio)])
}

#[test]
#[ignore = "assembles the image: ./dev test --long"]
fn a_compose_file_for_minio_needs_only_another_image() -> Result<()> {
    compose("compose")
}

#[test]
#[ignore = "assembles the image: ./dev test --long"]
fn the_guide_moves_a_compose_installation_from_minio() -> Result<()> {
    compose("compose-migration")
}

#[test]
#[ignore = "needs the programs of ./dev test --long"]
fn a_container_registry_stores_serves_and_collects_images() -> Result<()> {
    run_with("registry", &[Unpacked::applications], &[])
}

#[test]
#[ignore = "takes minutes: ./dev test --long"]
fn postgresql_is_backed_up_and_restored_through_the_guides_nginx() -> Result<()> {
    run_with("postgresql-nginx", &[Unpacked::applications], &[])
}

#[test]
#[ignore = "takes minutes: ./dev test --long"]
fn postgresql_is_backed_up_and_restored_through_the_guides_caddy() -> Result<()> {
    run_with("postgresql-caddy", &[Unpacked::applications], &[])
}

#[test]
fn a_real_identity_provider_grants_roles_outside_its_id_tokens() -> Result<()> {
    let Some((_, modules)) = Tools::new()?.javascript_sdk() else { return Ok(()) };
    run_with("identity-provider", &[], &[("NODE_PATH", &modules)])
}
