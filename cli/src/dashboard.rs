//! `ika dashboard …`: where it is, and its password.

use std::io;

use client::{Cluster, Error, PasswordHash, Result, generate_password};
use serde_json::json;

use crate::{arguments::DashboardCommand, console::Console};

/// Carries a command out.
pub(crate) async fn carry_out(cluster: &Cluster, command: &DashboardCommand, console: Console) -> Result<()> {
    match command {
        DashboardCommand::Url => {
            let url = cluster.dashboard_url().await?;
            let missing = "no manager has served a dashboard; start one with `ika mgr run --dashboard-port PORT`";
            let url = url.ok_or_else(|| Error::not_found(missing))?;
            console.show(|| format!("{url}\n"), || json!({ "url": url }))
        }
        DashboardCommand::Password { stdin: true } => {
            let line = client::read_text_line(io::stdin().lock(), "the password on standard input")?;
            cluster.set_dashboard_password(&PasswordHash::of(&line)?).await?;
            console.remark("password set; open sessions end within seconds");
            Ok(())
        }
        DashboardCommand::Password { stdin: false } => {
            let password = generate_password()?;
            cluster.set_dashboard_password(&PasswordHash::of(&password)?).await?;
            console.show(|| format!("{password}\n"), || json!({ "password": password }))
        }
    }
}
