//! A quorum in one thread: the monitors' own service, desk, consensus and log on simulated networks, disks and clocks.
//!
//! Owns: the surroundings, what goes wrong in them, and the judges. Everything between a client's request and the bytes on
//! disk is the product's, the consensus library included; only sockets, RocksDB and the kernel's clocks are not there. Time is
//! virtual: a run of minutes takes a fraction of a second.
//!
//! What must hold, whatever dies:
//! 1. No acknowledged command is lost, and none takes effect twice.
//! 2. All monitors hold the same bytes at the same index of the log, compared at every entry.
//! 3. What clients read and write has one order that explains all answers.
//! 4. When faults end, the monitors answer within a minute, and the quorum becomes what the map wants.
//! 5. Nothing panics, and no monitor stops by itself.
//!
//! A seed that fails is told from the beginning: `IKA_SEED=7 ./dev test -p ika-mon simulation -- --nocapture`.

mod clients;
mod disk;
mod faults;
mod host;
mod lines;
mod panics;
mod place;
mod story;
mod witness;
mod world;

use std::{
    cell::Cell,
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use tests_kit::{count, for_each_seed, for_each_seed_in_parallel};
use tokio::time::Instant;
use types::{Seed, SeededRandom};

use clients::Client;
use world::World;

thread_local! {
    /// A planted bug: a monitor with a slow disk neither hands over nor abstains. Each run has one thread.
    pub(crate) static SLOW_LEADER_STAYS: Cell<bool> = const { Cell::new(false) };
}

#[test]
fn monitors_lose_nothing_and_stay_alike_whatever_dies() {
    let sums: Mutex<(BTreeMap<&str, u64>, Duration)> = Mutex::default();
    for_each_seed_in_parallel(0..count(40, 5000), |seed| {
        let figures = world::run(seed);
        let (sums, longest) = &mut *sums.lock().unwrap();
        for (what, count) in &figures.faults {
            *sums.entry(what).or_default() += count;
        }
        for (what, count) in [
            ("seeds", 1),
            ("commands acknowledged", figures.acknowledged),
            ("states compared", figures.compared),
            ("snapshots taken over", figures.snapshots),
        ] {
            *sums.entry(what).or_default() += count;
        }
        *longest = (*longest).max(figures.answered_after);
    });
    println!("{:#?}", sums.lock().unwrap());
}

fn operator(world: &Arc<World>) -> Client {
    Client::new(world, world.next_client(), SeededRandom::new(Seed(1)))
}

/// The operator of a quorum that came to rest, whose leader knows who answers: it looks twice a second.
async fn operator_of_settled(world: &Arc<World>) -> Result<Client, String> {
    let mut operator = operator(world);
    operator.carry_out("log begun").await?;
    world.settle().await?;
    platform::pause(Duration::from_secs(2)).await;
    Ok(operator)
}

/// A monitor that had its number, and was removed before it heard of the others, knew nobody whom it could ask whether it
/// still belonged. When it was added again it had another number, and waited for ever under the old one (found by seed 4).
#[test]
fn who_was_removed_before_it_was_admitted_comes_when_it_is_added_again() {
    world::play(Seed(1), 1, async |world| {
        let mut operator = operator(world);
        let newcomer = &world.places[1];
        let add = format!("mon add b {}", newcomer.own.address);
        operator.carry_out(&add).await?;
        newcomer.make_folder(world, &[]);
        newcomer.start(world);
        while newcomer.seat().is_none() {
            platform::pause(Duration::from_millis(1)).await;
        }
        newcomer.crash(world);
        for line in ["mon rm b", &add] {
            operator.carry_out(line).await?;
        }
        newcomer.start(world);
        world.settle().await
    });
}

/// A monitor that learnt of its own removal by the log stood for election no more. So the library named the last leader to it
/// for ever, it never asked whether it still belonged, and did not come when it was added again (found by seed 63).
#[test]
fn who_was_removed_ends_and_comes_again_when_it_is_added() {
    world::play(Seed(1), 3, async |world| {
        let mut operator = operator_of_settled(world).await?;
        let gone = &world.places[1];
        operator.carry_out("mon rm b").await?;
        platform::pause(Duration::from_secs(30)).await;
        if !gone.was_taken_out() {
            return Err("mon.b does not know that it was removed".to_owned());
        }
        let line = format!("mon add b {}", gone.own.address);
        operator.carry_out(&line).await?;
        world.settle().await
    });
}

/// A monitor lost its disk, and another one was removed a second later. The leader still counted the lost one among those
/// who answer, and made a quorum that needed it: nothing was ever agreed on again (found by seed 87).
#[test]
fn nobody_becomes_indispensable_who_has_just_lost_his_disk() {
    world::play(Seed(1), 3, async |world| {
        let mut operator = operator_of_settled(world).await?;
        let followers: Vec<_> = world.places[..3].iter().filter(|place| !place.leads()).collect();
        followers[0].crash(world);
        followers[0].make_folder(world, &[]);
        let line = format!("mon rm {}", followers[1].own.name);
        operator.carry_out(&line).await?;
        platform::pause(Duration::from_secs(5)).await;
        followers[0].start(world);
        world.settle().await
    });
}

/// A leader that restarted at once went on in its term without knowing what of its log was agreed on, and answered from a state
/// without the last commands (found by seed 19).
#[test]
fn a_leader_that_restarts_knows_what_was_acknowledged() {
    world::play(Seed(1), 3, async |world| {
        let mut operator = operator(world);
        for round in 0..20 {
            let set = format!("config-key set round {round}");
            operator.carry_out(&set).await?;
            let leader = world.places.iter().find(|place| place.leads()).ok_or("nobody leads")?;
            leader.crash(world);
            leader.start(world);
            let value = operator.carry_out("config-key get round").await?.output;
            if value != round.to_string() {
                return Err(format!("round {round} was acknowledged, and {value:?} is read"));
            }
        }
        Ok(())
    });
}

/// After a stop of all monitors each waited for a leader whom none of them had heard since: for up to four seconds.
#[test]
fn monitors_that_start_together_have_a_leader_at_once() {
    for_each_seed(0..count(20, 500), |Seed(seed)| {
        let first = [3, 5][usize::try_from(seed % 2).unwrap()];
        world::play(Seed(seed), first, async |world| {
            operator_of_settled(world).await?;
            let mut random = SeededRandom::new(Seed(seed));
            let monitors = &world.places[..first];
            monitors.iter().for_each(|place| place.crash(world));
            for place in monitors {
                platform::pause(Duration::from_millis(random.below(60))).await;
                place.start(world);
            }
            let started = Instant::now();
            while !monitors.iter().any(|place| place.leads()) {
                platform::pause(Duration::from_millis(1)).await;
            }
            let term = monitors.iter().find_map(|place| place.leads_in());
            if started.elapsed() > Duration::from_millis(300) {
                return Err(format!("they had no leader for {:?}", started.elapsed()));
            }
            platform::pause(Duration::from_secs(10)).await;
            let now = monitors.iter().find_map(|place| place.leads_in());
            if now == term {
                Ok(())
            } else {
                Err(format!("the leader of term {term:?} was followed by that of {now:?}"))
            }
        });
    });
}

/// A monitor that starts, and does not hear the leader for long, hears of him from the others and does not depose him.
#[test]
fn a_monitor_that_starts_leaves_the_leader_alone() {
    for_each_seed(0..count(20, 500), |seed| {
        world::play(seed, 3, async |world| {
            operator_of_settled(world).await?;
            let (leader, term) =
                world.places.iter().find_map(|place| Some((place, place.leads_in()?))).ok_or("nobody leads")?;
            let follower = world.places[..3].iter().find(|place| !place.leads()).ok_or("all lead")?;
            follower.crash(world);
            world.lines.cut(leader.index, follower.index);
            follower.start(world);
            platform::pause(Duration::from_secs(10)).await;
            world.lines.mend(leader.index, follower.index);
            world.settle().await?;
            if leader.leads_in() == Some(term) { Ok(()) } else { Err(format!("mon.{} leads no more", leader.own.name)) }
        });
    });
}

/// Round trips near the heartbeat interval delay the calls while large entries are under way.
#[test]
fn large_entries_reach_followers_and_a_newcomer_over_a_slow_network() {
    for_each_seed(1..2, |seed| {
        world::play(seed, 3, async |world| {
            let mut operator = operator_of_settled(world).await?;
            world.lines.set_weather(lines::Weather { delay_ms_max: 120, lost: 0, late: 0 });
            for round in 0..8 {
                operator.carry_out(&format!("config-key set large{round} {}", "x".repeat(40 << 10))).await?;
            }
            let follower = world.places[..3].iter().find(|place| !place.leads()).ok_or("there is no follower")?;
            follower.crash(world);
            follower.make_folder(world, &[]);
            follower.start(world);
            let deadline = Instant::now() + Duration::from_secs(120);
            while !follower.shared().is_some_and(|shared| shared.read().keys().contains_key("large7")) {
                if Instant::now() >= deadline {
                    return Err("the new monitor does not catch up".to_owned());
                }
                platform::pause(Duration::from_millis(100)).await;
            }
            world.lines.mend_all();
            world.settle().await
        });
    });
}

/// Runs commands for this long, and returns the longest time that one took.
async fn longest_command(operator: &mut Client, duration: Duration) -> Result<Duration, String> {
    let end = Instant::now() + duration;
    let mut longest = Duration::ZERO;
    while Instant::now() < end {
        let began = Instant::now();
        operator.carry_out(&format!("config-key set probe {}", (end - began).as_millis())).await?;
        longest = longest.max(began.elapsed());
        platform::pause(Duration::from_millis(500)).await;
    }
    Ok(longest)
}

fn leadership(world: &World) -> Result<(usize, u64), String> {
    let leaders = world.places.iter().filter_map(|place| Some((place.index, place.leads_in()?)));
    leaders.max_by_key(|(_, term)| *term).ok_or_else(|| "there is no leader".to_owned())
}

/// Slows the leader's disk down. Returns the fault, if commands are not fast again under one successor after 30 s.
fn check_slow_leader(seed: u64) -> Option<String> {
    world::play(Seed(seed), 3, async |world| {
        let mut operator = operator_of_settled(world).await?;
        let (slow, _) = leadership(world)?;
        world.places[slow].disk.delay([700, 1_500, 3_000][usize::try_from(seed % 3).unwrap()]);
        longest_command(&mut operator, Duration::from_secs(30)).await?;
        let successor = leadership(world)?;
        let longest = longest_command(&mut operator, Duration::from_secs(60)).await?;
        if successor.0 == slow || leadership(world)? != successor || longest > Duration::from_millis(500) {
            return Ok(Some(format!("monitor {slow} is slow, {successor:?} leads, and a command took {longest:?}")));
        }
        world.places[slow].disk.delay(100);
        world.places[successor.0].crash(world);
        operator.carry_out("log survived").await.map(|_| None)
    })
}

#[test]
fn a_leader_with_a_slow_disk_hands_over_once_and_still_votes() {
    for_each_seed(0..count(6, 300), |Seed(seed)| {
        assert_eq!(check_slow_leader(seed), None, "seed {seed}");
    });
}

#[test]
fn the_planted_bug_of_a_slow_leader_that_stays_is_found() {
    SLOW_LEADER_STAYS.set(true);
    let faults = [0, 1].map(check_slow_leader);
    SLOW_LEADER_STAYS.set(false);
    assert!(faults.iter().all(Option::is_some), "{faults:?}");
}

/// Waits for `work`. Fails as soon as the leader has lost its office, even for a moment.
async fn check_leader_stays<T>(world: &World, work: impl Future<Output = Result<T, String>>) -> Result<(), String> {
    let (leader, term) = leadership(world)?;
    let watch = async {
        while world.places[leader].leads_in() == Some(term) {
            platform::pause(Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        biased;
        () = watch => Err(format!("monitor {leader} no longer leads in term {term}")),
        outcome = work => outcome.map(drop),
    }
}

/// An append times out after 375 ms, so the library receives few of these replies.
#[test]
fn a_leader_stays_while_replies_are_late() {
    for_each_seed(0..count(3, 60), |seed| {
        world::play(seed, 3, async |world| {
            operator_of_settled(world).await?;
            world.lines.set_weather(lines::Weather { delay_ms_max: 900, lost: 0, late: 0 });
            let idle = async {
                platform::pause(Duration::from_secs(90)).await;
                Ok(())
            };
            check_leader_stays(world, idle).await
        });
    });
}

#[test]
fn uniformly_slow_disks_cause_no_election() {
    for_each_seed(0..count(6, 120), |Seed(seed)| {
        world::play(Seed(seed), [3, 5][usize::try_from(seed % 2).unwrap()], async |world| {
            let mut operator = operator_of_settled(world).await?;
            let sync_ms = [1_200, 2_000, 1_600][usize::try_from(seed % 3).unwrap()];
            world.places.iter().for_each(|place| place.disk.delay(sync_ms));
            check_leader_stays(world, longest_command(&mut operator, Duration::from_secs(90))).await
        });
    });
}

/// A monitor that waits for a CPU handles its messages late.
#[test]
fn busy_hosts_cause_no_election() {
    for_each_seed(0..count(4, 120), |seed| {
        world::play(seed, 3, async |world| {
            let mut operator = operator_of_settled(world).await?;
            world.lines.set_weather(lines::Weather { delay_ms_max: 150, lost: 0, late: 20 });
            world.places.iter().for_each(|place| place.disk.slow_down(1_000));
            check_leader_stays(world, longest_command(&mut operator, Duration::from_secs(120))).await
        });
    });
}

#[test]
fn a_follower_that_misses_heartbeats_does_not_depose_the_leader() {
    for_each_seed(0..count(4, 100), |seed| {
        world::play(seed, 3, async |world| {
            let mut operator = operator_of_settled(world).await?;
            let (leader, _) = leadership(world)?;
            let follower = (leader + 1) % 3;
            world.lines.cut(leader, follower);
            check_leader_stays(world, longest_command(&mut operator, Duration::from_secs(20))).await?;
            world.lines.mend(leader, follower);
            check_leader_stays(world, longest_command(&mut operator, Duration::from_secs(10))).await
        });
    });
}

#[test]
fn a_leader_that_is_cut_off_does_not_reply_to_a_poll() {
    for_each_seed(0..count(4, 100), |seed| {
        world::play(seed, 3, async |world| {
            operator_of_settled(world).await?;
            let (old, _) = leadership(world)?;
            // The number selects the monitor that the client asks first.
            let mut daemon = Client::new(world, 3 * world.next_client() + old, SeededRandom::new(seed));
            let mut leader_in_reply = async || {
                let output = daemon.carry_out("mon watch agent h1").await?.output;
                let reply: serde_json::Value = serde_json::from_slice(&output).map_err(|error| error.to_string())?;
                Ok::<_, String>(reply["leader"] == world.places[old].own.name)
            };
            let before = leader_in_reply().await?;
            for other in [(old + 1) % 3, (old + 2) % 3] {
                world.lines.cut(old, other);
                world.lines.cut(other, old);
            }
            match (before, leader_in_reply().await?) {
                (true, false) => Ok(()),
                seen => Err(format!("whether the replies before and after the cut name the old leader: {seen:?}")),
            }
        });
    });
}

#[test]
fn a_follower_whose_disk_hangs_sends_its_clients_away_and_leaves_the_quorum() {
    for_each_seed(0..count(2, 50), |seed| {
        world::play(seed, 3, async |world| {
            let mut operator = operator_of_settled(world).await?;
            let (leader, _) = leadership(world)?;
            let hung = (leader + 1) % 3;
            world.places[hung].disk.delay(600_000);
            check_leader_stays(world, longest_command(&mut operator, Duration::from_secs(30))).await?;
            match [leader, hung].map(|index| world.places[index].counted_members()) {
                [Some(2), None] => Ok(()),
                counts => Err(format!("the leader and the follower count {counts:?} members")),
            }
        });
    });
}

#[test]
fn a_leader_whose_disk_hangs_is_replaced() {
    for_each_seed(0..count(4, 100), |Seed(seed)| {
        world::play(Seed(seed), 3, async |world| {
            let mut operator = operator_of_settled(world).await?;
            let (hung, _) = leadership(world)?;
            world.places[hung].disk.delay(600_000);
            let began = Instant::now();
            let is_replaced = || !world.places[hung].leads() && world.places.iter().any(|place| place.leads());
            let replaced = async {
                if seed % 2 == 1 {
                    // Followers that restart must not wait for the hung leader either.
                    platform::pause(Duration::from_secs(2)).await;
                    for place in world.places[..3].iter().filter(|place| place.index != hung) {
                        place.crash(world);
                        place.start(world);
                    }
                }
                while !is_replaced() {
                    platform::pause(Duration::from_millis(100)).await;
                }
            };
            tokio::select! {
                biased;
                () = replaced => {}
                // The successor may reply between two polls.
                _ = operator.command("log hung") => if !is_replaced() {
                    return Err("the command ended before the election".to_owned());
                },
            }
            let took = began.elapsed();
            if took <= Duration::from_secs(15) { Ok(()) } else { Err(format!("there was no successor for {took:?}")) }
        });
    });
}

#[test]
fn a_slow_leader_stays_unless_faster_monitors_form_a_majority() {
    for_each_seed(1..2, |seed| {
        for follower_delays in [[600, 600], [0, 600], [200, 200]] {
            world::play(seed, 3, async |world| {
                let mut operator = operator_of_settled(world).await?;
                let before = leadership(world)?;
                world.places[before.0].disk.delay(600);
                let followers = world.places[..3].iter().filter(|place| place.index != before.0);
                followers.zip(follower_delays).for_each(|(place, delay)| place.disk.delay(delay));
                longest_command(&mut operator, Duration::from_secs(60)).await?;
                let after = leadership(world)?;
                if after == before {
                    Ok(())
                } else {
                    Err(format!("{after:?} succeeds {before:?}: {follower_delays:?}"))
                }
            });
        }
    });
}
