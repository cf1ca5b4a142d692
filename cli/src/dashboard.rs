//! `ika dashboard …`: its address, users and passwords.

use std::io;

use client::{Cluster, DashboardUser, Error, PasswordHash, Result};
use serde_json::json;

use crate::{
    arguments::{DashboardCommand, DashboardUserCommand},
    console::Console,
    figures::{Side, table},
};

/// Carries a command out.
pub(crate) async fn carry_out(cluster: &Cluster, command: &DashboardCommand, console: Console) -> Result<()> {
    match command {
        DashboardCommand::Url => {
            let url = cluster.dashboard_url().await?;
            let missing = "no manager has served a dashboard; start one with `ika mgr run --dashboard-port PORT`";
            let url = url.ok_or_else(|| Error::not_found(missing))?;
            console.show(|| format!("{url}\n"), || json!({ "url": url }))
        }
        DashboardCommand::Password { user, stdin } => {
            if user != DashboardUser::DEFAULT_NAME {
                check_exists(cluster, user).await?;
            }
            set_password(cluster, user, *stdin, console).await
        }
        DashboardCommand::User(command) => manage_users(cluster, command, console).await,
    }
}

async fn manage_users(cluster: &Cluster, command: &DashboardUserCommand, console: Console) -> Result<()> {
    match command {
        DashboardUserCommand::Ls => {
            let users = cluster.dashboard_users().await?;
            let rows = users.iter().map(|user| vec![user.name.clone(), user.role.to_string()]);
            let values = users.iter().map(|user| json!({ "name": user.name, "role": user.role.to_string() }));
            console.show(|| table(&[("USER", Side::Left), ("ROLE", Side::Left)], rows), || values.collect())
        }
        DashboardUserCommand::Create { user, role, stdin } => {
            if cluster.dashboard_user(user).await?.is_some() {
                return Err(Error::exists(format!("dashboard user `{user}` already exists")));
            }
            cluster.set_dashboard_user_role(user, *role).await?;
            set_password(cluster, user, *stdin, console).await
        }
        DashboardUserCommand::SetRole { user, role } => {
            check_exists(cluster, user).await?;
            cluster.set_dashboard_user_role(user, *role).await
        }
        DashboardUserCommand::Rm { user } => {
            check_exists(cluster, user).await?;
            cluster.remove_dashboard_user(user).await
        }
    }
}

async fn check_exists(cluster: &Cluster, user: &str) -> Result<()> {
    let missing =
        || Error::not_found(format!("dashboard user `{user}` does not exist; `ika dashboard user ls` lists them"));
    cluster.dashboard_user(user).await?.map(drop).ok_or_else(missing)
}

async fn set_password(cluster: &Cluster, user: &str, is_from_stdin: bool, console: Console) -> Result<()> {
    if is_from_stdin {
        let password = client::read_text_line(io::stdin().lock(), "the password on standard input")?;
        cluster.set_dashboard_user_password(user, &PasswordHash::of(&password)?).await?;
        console.remark("password set; open sessions end within seconds");
        return Ok(());
    }
    let (password, hash) = PasswordHash::generate()?;
    cluster.set_dashboard_user_password(user, &hash).await?;
    console.show(|| format!("{password}\n"), || json!({ "password": password }))
}
