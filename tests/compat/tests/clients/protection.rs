//! Protection that must hold, and clients that are stricter than boto3. The checks are in `python/`.

use std::process::Command;

use anyhow::Result;
use tests_compat::{Tool, Tools, run};

use crate::{gateway::Gateway, protocol::script};

/// `None` if boto3 is not available.
async fn start(name: &str) -> Result<Option<(Gateway, Command)>> {
    let Some(python) = Tools::new()?.find(Tool::Boto3) else { return Ok(None) };
    let gateway = Gateway::start_small().await?;
    let mut command = script(&gateway, &python, name);
    command.env("IKA", gateway.cluster.program()).env("IKA_CONFIG", gateway.cluster.path().join("ika.toml"));
    Ok(Some((gateway, command)))
}

async fn check_with(packages: &[&str], checks: &[&str]) -> Result<()> {
    let Some(tools) = Tools::new()?.conda(packages) else { return Ok(()) };
    let Some((gateway, mut command)) = start("ecosystem.py").await? else { return Ok(()) };
    run(command.env("TOOLS", tools).args(checks))?;
    gateway.assert_no_errors()
}

#[tokio::test]
async fn principals_quotas_and_locks_hold() -> Result<()> {
    let Some((gateway, mut command)) = start("protection.py").await? else { return Ok(()) };
    run(&mut command)?;
    gateway.assert_no_errors()
}

#[tokio::test]
async fn minio_client_restic_with_a_role_and_vault_work() -> Result<()> {
    check_with(&["minio-client", "restic", "vault"], &["minio_client", "restic_role", "vault"]).await
}

#[tokio::test]
#[ignore = "needs a very large provider, which takes seconds for each start"]
async fn opentofu_applies_plans_no_change_and_destroys() -> Result<()> {
    check_with(&["opentofu", "terraform-provider-aws"], &["opentofu"]).await
}

#[tokio::test]
#[ignore = "waits for the short grace period of garbage"]
async fn overwrites_do_not_keep_the_cluster_full() -> Result<()> {
    check_in_little_space("overwrites").await
}

#[tokio::test]
#[ignore = "waits for the short grace period of garbage"]
async fn a_deleted_backup_makes_room_for_the_next_one() -> Result<()> {
    check_in_little_space("deleted_backup").await
}

async fn check_in_little_space(name: &str) -> Result<()> {
    let Some((gateway, mut command)) = start("operation.py").await? else { return Ok(()) };
    for ratio in ["set-nearfull-ratio", "set-backfillfull-ratio", "set-full-ratio"] {
        run(Command::new(gateway.cluster.program())
            .args(["osd", ratio, "0.1"])
            .env("IKA_CONFIG", gateway.cluster.path().join("ika.toml")))?;
    }
    run(command.arg(name)).map(drop)
}

#[tokio::test]
async fn a_request_gets_503_while_too_few_osds_are_up() -> Result<()> {
    let Some((gateway, mut command)) = start("operation.py").await? else { return Ok(()) };
    for osd in ["osd.0", "osd.1"] {
        gateway.cluster.kill(osd).await?;
    }
    run(command.arg("outage")).map(drop)
}

#[tokio::test]
async fn a_minio_installation_migrates_and_its_data_moves_to_an_erasure_pool() -> Result<()> {
    let Some(tools) = Tools::new()?.conda(&["minio-server", "minio-client"]) else { return Ok(()) };
    let Some((gateway, mut command)) = start("migration.py").await? else { return Ok(()) };
    run(command.env("TOOLS", tools).args(["minio", "move"]))?;
    gateway.assert_no_errors()
}

#[tokio::test]
#[ignore = "starts a Ceph cluster"]
async fn a_radosgw_installation_migrates() -> Result<()> {
    let tools = Tools::new()?;
    if [Tool::CephMon, Tool::CephOsd, Tool::Radosgw].into_iter().any(|tool| tools.find(tool).is_none()) {
        return Ok(());
    }
    let Some((gateway, mut command)) = start("migration.py").await? else { return Ok(()) };
    run(command.arg("radosgw"))?;
    gateway.assert_no_errors()
}
