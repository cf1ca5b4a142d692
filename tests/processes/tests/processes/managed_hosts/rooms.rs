//! The protection goal `room`.

use anyhow::{Result, ensure};
use tests_daemons::test_in_own_network;

use super::{Fleet, eventually};

#[test]
#[ignore = "takes minutes: ./dev test --long"]
fn the_goal_room_moves_replicas_and_roles_so_that_a_room_may_fail() -> Result<()> {
    let name = "managed_hosts::rooms::the_goal_room_moves_replicas_and_roles_so_that_a_room_may_fail";
    test_in_own_network(name, 2, async {
        let fleet = Fleet::start().await?;
        fleet.join(3)?;
        let key = fleet.ika("s3 env")?;
        fleet.s3(0, &key, &["-X", "PUT"], "bucket")?;
        fleet.s3(0, &key, &["-X", "PUT", "--data-binary", "before"], "bucket/before")?;
        // East has two of the three monitors, and both managers.
        for (host, room) in ["east", "east", "west", "north"].into_iter().enumerate() {
            fleet.ika(&format!("osd crush move h{host} room={room} root=default"))?;
        }
        fleet.wait_until_redundant().await?;
        fleet.ika("protection set room")?;
        eventually("the pools have their rule", || {
            let rule = fleet.ika("osd pool get .s3.data crush_rule")?;
            ensure!(rule["crush_rule"] == "replicated_room", "{rule}");
            Ok(())
        })
        .await?;
        eventually("the goal is met with three monitors", || {
            let protection = fleet.ika("protection")?;
            ensure!(protection["goal_met"] == true, "{protection}");
            ensure!(protection["levels"]["room"]["verdict"] == "keeps_serving", "{protection}");
            let monitors = fleet.ika("mon stat")?;
            ensure!(monitors["num_mons"] == 3, "{monitors}");
            Ok(())
        })
        .await?;

        (0..2).try_for_each(|host| fleet.hosts.cut_off(host))?;
        eventually("S3 is available without the room", || {
            fleet.s3(2, &key, &["-X", "PUT", "--data-binary", "after"], "bucket/after")?;
            for name in ["before", "after"] {
                ensure!(fleet.s3(3, &key, &[], &format!("bucket/{name}"))? == name);
            }
            Ok(())
        })
        .await
    })
}
