//! `ika sim`: the simulator as a user has it, beside the binary.

use std::process::{Command, Output};

use anyhow::{Result, ensure};

fn simulate(arguments: &[&str]) -> Result<Output> {
    Ok(Command::new(tests_daemons::built_program()?).arg("sim").args(arguments).output()?)
}

#[test]
fn a_user_runs_simulated_clusters() -> Result<()> {
    let output = simulate(&["--seeds", "0..3"])?;
    let text = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success() && text.ends_with("all seeds passed\n"), "{output:?}");
    ensure!(text.contains("3 seeds passed, 0 failed"), "{text}");

    let output = simulate(&["--profile", "earthquakes"])?;
    let text = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.code() == Some(2) && text.contains("'earthquakes' for '--profile <NAME>': expected one of quiet"),
        "{text}"
    );
    Ok(())
}
