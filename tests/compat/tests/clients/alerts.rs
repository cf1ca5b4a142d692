//! Alerts on real processes, with a mail server and an HTTP receiver on loopback.

use std::process::Command;

use anyhow::Result;
use tests_compat::{Tool, Tools, run};
use tests_daemons::{Processes, program, temporary_folder};

use crate::libraries::source;

#[test]
fn alerts_arrive_by_webhook_and_mail_also_without_a_quorum_but_not_from_a_rehearsal() -> Result<()> {
    let Some(python) = Tools::new()?.find(Tool::Boto3) else { return Ok(()) };
    let scratch = temporary_folder()?;
    let _clusters = ["a", "b"].map(|name| Processes { folder: scratch.path().join(name) });
    let mut command = Command::new(python);
    command.arg("-B").arg(source("python").join("alerts.py")).current_dir(scratch.path());
    run(command.env("IKA", program()?)).map(drop)
}
