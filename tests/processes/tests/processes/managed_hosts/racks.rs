//! Hosts that join with a location, and the operations on a whole rack.

use anyhow::{Result, ensure};
use tests_daemons::test_in_own_network;

use super::{Fleet, eventually};

/// Installs the program again and upgrades to it. Returns the lines of progress.
fn upgrade(fleet: &Fleet) -> Result<String> {
    fleet.install()?;
    let output = fleet.run("upgrade start")?;
    let progress = String::from_utf8(output.stderr)?;
    ensure!(output.status.success(), "{progress}");
    Ok(progress)
}

#[test]
#[ignore = "takes minutes: ./dev test --long"]
fn hosts_join_racks_and_a_rack_is_maintained_and_upgraded_as_one() -> Result<()> {
    test_in_own_network(
        "managed_hosts::racks::hosts_join_racks_and_a_rack_is_maintained_and_upgraded_as_one",
        2,
        async {
            let mut fleet = Fleet::empty()?;
            let monitor = fleet.hosts.address(0).to_string();
            fleet.init(&["--listen", &monitor, "--location", "rack=r0"])?;
            let join = |host, token: &str, options: &[&str]| {
                fleet.set_up(host, &[&["join", "--mon", &monitor, "--token", token], options].concat())
            };
            let misspelled = join(2, &fleet.token, &["--location", "rack=r2"]);
            ensure!(misspelled.is_err_and(|error| error.to_string().contains("rack `r2` does not exist")));
            ensure!(!fleet.config(2).exists());
            join(2, &fleet.token, &["--location", "rack=r2", "--create-location"])?;
            let located = fleet.ika("auth join-token --monitor --location rack=r1 --create-location")?;
            join(1, located["token"].as_str().unwrap_or_default(), &[])?;
            fleet.wait_until_redundant().await?;
            fleet.ika("protection set rack")?;
            eventually("the pools have their rule", || {
                ensure!(fleet.ika("osd pool get .s3.data crush_rule")?["crush_rule"] == "replicated_rack");
                Ok(())
            })
            .await?;

            fleet.join(3)?;
            ensure!(fleet.ika("health")?["checks"]["HOST_UNLOCATED"].is_object());
            fleet.ika("osd crush move-hosts rack=r1 h3")?;
            fleet.wait_until_redundant().await?;

            fleet.refuses("host drain r1", "rack r1")?;
            fleet.ika("host maintenance enter r1")?;
            for host in [1, 3] {
                ensure!(local::running_daemons(&fleet.processes[host].folder).into_keys().eq(["host.agent"]));
            }
            fleet.refuses("host maintenance enter r0", "rack r0 cannot stop")?;
            fleet.ika("host maintenance exit r1")?;
            fleet.wait_until_redundant().await?;

            let progress = upgrade(&fleet)?;
            let mut rest = progress.lines().skip_while(|line| !line.contains("restarting osd.2 on host h1"));
            ensure!(rest.nth(1).is_some_and(|line| line.contains("restarting osd.3 on host h3")), "{progress}");

            local::kill(&fleet.processes[3].folder).await?;
            fleet.ika("osd out 3")?;
            let progress = upgrade(&fleet)?;
            ensure!(
                progress.contains("skipping host h3") && progress.contains("host h3 was not upgraded"),
                "{progress}"
            );
            Ok(())
        },
    )
}
