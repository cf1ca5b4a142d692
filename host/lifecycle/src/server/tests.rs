//! Every state of three directories with every flag, on a model of the disks.

mod world;

use std::collections::BTreeSet;

use super::{
    boot_order::{Order, Replica},
    directories::{Content, Directory, FurtherOsd, Main, MainState, Record, plan_omissions},
    *,
};
use world::{Data, Process, State, World};

const STATES: [State; 8] = {
    use State::*;
    [New, Intact, Old, Damaged, Hung, Missing, Unmounted, ReadOnly]
};
const STEPS_MAX: usize = 50;
/// One for each disk, and for each flag.
const REMEDIES_MAX: usize = 6;

/// Runs a start, which is interrupted after `steps_max` steps.
fn start(world: &mut World, flags: Flags, steps_max: usize) -> (Process, Result<usize, Refusal>) {
    let mut process = Process::default();
    for count in 0..steps_max {
        world.observe(&mut process, flags);
        match plan(&process.observed, flags).map(|steps| steps.into_iter().next()) {
            Ok(Some(step)) => world.take(&mut process, &step),
            outcome => return (process, outcome.map(|_| count)),
        }
    }
    assert!(steps_max < STEPS_MAX, "the start does not end: {world:?} {flags:?}");
    (process, Ok(steps_max))
}

fn cases() -> impl Iterator<Item = (World, Flags)> {
    let states = (0..STATES.len().pow(3)).map(|code| [1, 8, 64].map(|place| STATES[code / place % 8]));
    let shapes = [(0, false), (1, false), (2, false), (3, false), (3, true)];
    let worlds = states.flat_map(move |states| shapes.map(|(size, three)| World::new(size, three, states)));
    let flags = |bits: u8| Flags { degraded: bits & 1 > 0, accept_loss: bits & 2 > 0, no_create: bits & 4 > 0 };
    let has_data = |world: &World, disk: usize| world.disks[disk] != Data::default();
    // Only a disk that has held data can be intact, old or damaged.
    let is_possible = move |world: &World| {
        (0..3).all(|disk| has_data(world, disk) || !STATES[1..4].contains(&world.states[disk]))
            && !world.given().is_empty()
    };
    worlds.filter(is_possible).flat_map(move |world| (0..8).map(move |bits| (world.clone(), flags(bits))))
}

/// What an operator can do about a refusal.
#[derive(Debug, Clone, Copy)]
enum Remedy {
    /// Mounts or repairs the disks, and names all of them.
    Mount,
    /// Leaves out the directories that hang.
    Omit,
    Degraded,
    AcceptLoss,
    /// Moves the damaged monitors aside, and accepts the loss.
    MoveMonitors,
    /// Gives up the server, and lets the start create a new one.
    Create,
}

/// The remedies, each with the words by which the message names it.
fn remedies(refusal: &Refusal) -> &'static [(Remedy, &'static str)] {
    use Remedy::*;
    match refusal {
        Refusal::Hung(_) => &[(Omit, "omit it")],
        Refusal::Inaccessible(_) => &[(Mount, "is not writable")],
        Refusal::Unusable(_) => &[(Degraded, "--degraded")],
        Refusal::Unmounted(_) => &[(Mount, "mount it")],
        Refusal::NoCreate(_) => &[(Create, "--no-create")],
        Refusal::NothingToContinue => &[(Create, "--restore")],
        Refusal::FirstMissing(_) => &[(Mount, "mount it"), (AcceptLoss, "--accept-loss")],
        Refusal::FirstNotLost(_) => &[(Mount, "name it too")],
        Refusal::MoreMissing(_) => &[(Mount, "mount it"), (Degraded, "--degraded")],
        Refusal::OsdMissing { .. } => &[(Mount, "mount it"), (Degraded, "--degraded"), (AcceptLoss, "--accept-loss")],
        Refusal::TooFewMonitors => &[(Mount, "mount"), (AcceptLoss, "--accept-loss")],
        Refusal::MonitorMissing | Refusal::MonitorDamaged(_) => &[(AcceptLoss, "--accept-loss")],
        Refusal::NoQuorum(_) => &[(MoveMonitors, "move that monitor's directory aside, and start with --accept-loss")],
        Refusal::DaemonsFailed(_) => &[(Degraded, "--degraded")],
        other => panic!("the model has no cause for: {other}"),
    }
}

/// `None` if the remedy does not apply, as for a disk that is gone.
fn apply(remedy: Remedy, before: &World, flags: Flags) -> Option<(World, Flags)> {
    let (mut world, mut changed) = (before.clone(), flags);
    for (state, data) in world.states.iter_mut().zip(&mut world.disks) {
        match (remedy, *state) {
            (Remedy::Mount, State::Missing) if *data == Data::default() => {}
            (Remedy::Mount, State::Missing | State::Unmounted | State::ReadOnly) => *state = State::Intact,
            (Remedy::Omit, State::Hung) => (*state, *data) = (State::Missing, Data::default()),
            (Remedy::MoveMonitors, _) => {
                data.first_monitor.take_if(|monitor| monitor.is_damaged);
                data.further_monitor.take_if(|monitor| monitor.is_damaged);
            }
            _ => {}
        }
    }
    match remedy {
        Remedy::Degraded => changed.degraded = true,
        Remedy::AcceptLoss | Remedy::MoveMonitors => changed.accept_loss = true,
        Remedy::Create => changed = Flags { degraded: flags.degraded, ..Flags::default() },
        Remedy::Mount | Remedy::Omit => {}
    }
    (world != *before || changed != flags).then_some((world, changed))
}

/// Follows every remedy of every refusal, until the server runs.
fn assert_remedies_work(mut world: World, flags: Flags, path: &[(Refusal, Remedy)]) {
    if world.given().is_empty() {
        return;
    }
    let Err(refusal) = start(&mut world, flags, STEPS_MAX).1 else { return };
    assert!(path.len() < REMEDIES_MAX, "{path:?} leads to {refusal:?}");
    let mut has_remedy = false;
    for (remedy, words) in remedies(&refusal) {
        assert!(refusal.to_string().contains(words), "{refusal}");
        let Some((world, flags)) = apply(*remedy, &world, flags) else { continue };
        assert_remedies_work(world, flags, &[path, &[(refusal.clone(), *remedy)]].concat());
        has_remedy = true;
    }
    assert!(has_remedy, "{refusal:?} after {path:?} has no remedy: {world:?} {flags:?}");
}

/// The OSDs in `ika.toml`, and the stores on the disks.
fn result(world: &World, process: &Process) -> impl PartialEq + std::fmt::Debug + use<> {
    (world.osds(process), world.disks.clone().map(|data| data.osd))
}

#[test]
fn nothing_is_given_up_without_accept_loss_and_old_disks_boot_last() {
    let mut seen = BTreeSet::new();
    for (before, flags) in cases() {
        let mut world = before.clone();
        let (process, outcome) = start(&mut world, flags, STEPS_MAX);
        let case = format!("{:?} {flags:?} {outcome:?}", before.states);
        assert!(flags.accept_loss || world.given_up.is_empty(), "{case}: {:?}", world.given_up);
        for (disk, (old, new)) in before.disks.iter().zip(&world.disks).enumerate() {
            assert!(old.osd.is_none() || old.osd == new.osd, "{case}: an OSD was replaced");
            assert!(before.is_usable(disk) || old == new, "{case}: disk {disk} was changed");
            let is_created = new.file.is_some() && before.disks.iter().all(|data| *data == Data::default());
            assert!(!is_created || !flags.no_create, "{case}: a server was created");
        }
        let booted: Vec<bool> = process.booted.iter().map(|osd| osd.is_old).collect();
        assert!(booted.is_sorted(), "{case}: an old OSD has booted before a current one");
        match &outcome {
            Ok(_) => {
                let is_whole = world.osds(&process).iter().all(|(_, disk)| disk.is_some());
                assert!(is_whole || flags.degraded, "{case}: it runs without an OSD");
                let lost = world.file(&process).lost;
                let is_kept = |disk: usize| world.disks[disk].osd.is_none_or(|osd| !lost.contains(&osd.id));
                assert!((0..3).filter(|disk| world.is_usable(*disk)).all(is_kept), "{case}: a present OSD is lost");
            }
            Err(_) => assert!(booted.is_empty(), "{case}: an OSD has booted"),
        }
        let steps = world.given_up.iter().map(|step| format!("{step:?}"));
        let names = steps.chain(outcome.err().map(|refusal| format!("{refusal:?}")));
        seen.extend(names.map(|name| name.chars().take_while(char::is_ascii_alphabetic).collect::<String>()));
    }
    let expected = "DaemonsFailed FirstMissing FirstNotLost ForgetMonitors Hung Inaccessible MonitorDamaged MoreMissing \
                    NoCreate NoQuorum NothingToContinue OsdMissing RebuildMonitor RecordLosses RestoreClusterFile \
                    SetDamagedMonitorAside SetMonitorAside TooFewMonitors Unmounted Unusable";
    assert_eq!(Vec::from_iter(seen).join(" "), expected);
}

#[test]
fn every_refusal_names_remedies_that_lead_to_a_running_server() {
    cases().for_each(|(world, flags)| assert_remedies_work(world, flags, &[]));
}

#[test]
fn the_next_start_completes_one_that_was_interrupted_after_any_step() {
    for (before, flags) in cases() {
        let mut whole = before.clone();
        let (process, outcome) = start(&mut whole, flags, STEPS_MAX);
        let mut previous = before.clone();
        for steps in 1..*outcome.as_ref().unwrap_or(&STEPS_MAX) {
            let mut world = before.clone();
            if start(&mut world, flags, steps).1.is_err() {
                break;
            }
            // An interruption loses all but the disks.
            if world == previous {
                continue;
            }
            previous = world.clone();
            let case = format!("{:?} {flags:?} after {steps} steps", before.states);
            let mut cautious = World { given_up: Vec::new(), ..world.clone() };
            assert_remedies_work(cautious.clone(), Flags::default(), &[]);
            let plain = start(&mut cautious, Flags::default(), STEPS_MAX).1;
            assert!(cautious.given_up.is_empty(), "{case}: {:?} {plain:?}", cautious.given_up);

            let (repeated, again) = start(&mut world, flags, STEPS_MAX);
            assert_eq!(again.as_ref().err(), outcome.as_ref().err(), "{case}");
            if outcome.is_ok() {
                assert_eq!(result(&world, &repeated), result(&whole, &process), "{case}");
            }
        }
    }
}

#[test]
fn the_mount_point_of_a_missing_disk_gets_no_osd() {
    let directory = |name: &str, content| Directory { name: name.into(), content, unmounted: None, device: Some(1) };
    let main = directory("main", Content::Cluster { version: None, osd: None });
    let directories = [main, directory("awaited", Content::Empty), directory("new", Content::Empty)];
    let further = vec![FurtherOsd { uuid: "1".into(), id: Some(1), last_seen: "awaited".into() }];
    let (record, main) = (Record { further, ..Record::default() }, Main { index: 0, state: MainState::Present });
    let flags = Flags { degraded: true, ..Flags::default() };
    let omitted = plan_omissions(&directories, main, &record, None, flags);
    assert!(matches!(&omitted[..], [(1, cause)] if cause.contains("awaited is empty")), "{omitted:?}");
    assert_eq!(plan_omissions(&directories, main, &record, None, Flags { accept_loss: true, ..flags }), []);
}

/// Each of three OSDs lacks a PG, is being backfilled, or has its log up to 5, 8 or 9 with the floor at 8.
#[test]
fn only_an_osd_with_newer_objects_boots_first() {
    let replica = |osd: u32, pg: &str, kind: u32| {
        let head = [None, Some(10), Some(5), Some(8), Some(9)][kind as usize]?;
        let (is_complete, last_epoch_started) = (kind != 1, if kind == 1 { 2 } else { 1 });
        let (pg, log_head, commit_floor) = (pg.to_owned(), (1, head), (1, head.min(8)));
        Some(Replica { osd, pg, is_shard: true, is_complete, last_epoch_started, log_head, commit_floor })
    };
    for code in 0..5_u32.pow(6) {
        let kind = |slot: u32| code / 5_u32.pow(slot) % 5;
        let replicas = (0..6).filter_map(|slot| replica(slot % 3, if slot < 3 { "1.0" } else { "1.1" }, kind(slot)));
        let replicas: Vec<Replica> = replicas.collect();
        let is_ahead = |newer: &Replica, older: &Replica| {
            newer.pg == older.pg && newer.is_complete && older.is_complete && newer.log_head > older.log_head
        };
        let is_behind = |older: &&Replica| replicas.iter().any(|newer| is_ahead(newer, older));
        let behind: BTreeSet<u32> = replicas.iter().filter(is_behind).map(|replica| replica.osd).collect();
        let order = Order::plan(&replicas);
        if behind.len() == 1 {
            let order = order.as_ref().unwrap_or_else(|| panic!("{replicas:?}"));
            let is_undone = |older: &&Replica| is_behind(older) && older.log_head == (1, 8);
            assert!(order.at_risk.keys().eq(replicas.iter().filter(is_undone).map(|older| &older.pg)), "{replicas:?}");
        }
        let Some(Order { late, .. }) = order else { continue };
        assert!(late.is_subset(&behind), "{late:?} wait, although no OSD has newer objects: {replicas:?}");
        let mut first = replicas.iter().filter(|replica| !late.contains(&replica.osd));
        assert!(first.any(|newer| replicas.iter().any(|older| is_ahead(newer, older))), "{replicas:?}");
    }
}
