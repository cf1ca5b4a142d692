//! Runs the workloads of a suite on its systems.

use std::{env, ptr};

use anyhow::{Context, Result, bail, ensure};
use tests_daemons::{OwnNetwork, again_in_own_network};

use crate::{
    figures::{Figure, Figures},
    options::Options,
    program::{Packaged, check_installed},
    report::Report,
    system::System,
};

/// Workloads, and the systems that they compare.
#[derive(Clone, Copy)]
pub(crate) struct Suite {
    pub setup: fn(&Options) -> Result<Vec<System>>,
    pub groups: fn(&Options) -> Vec<Group>,
    /// Ratios are those of the first column.
    pub columns: &'static [Figure],
    /// Checked before any suite starts.
    pub needs: fn(&Options) -> Vec<Packaged>,
    /// The setup creates network interfaces, so the run gets a network namespace.
    pub changes_network: bool,
}

/// Workloads that share their data. One system runs all of them before the next system begins.
pub(crate) struct Group {
    workloads: Vec<Workload>,
    applies_to: fn(&System) -> bool,
    /// Otherwise it runs in every round.
    is_once: bool,
    /// Later groups depend on it, so it runs whatever `--only` selects from the suite.
    is_always: bool,
}

/// What a job may depend on, besides its system.
pub(crate) struct Round<'a> {
    pub number: u32,
    /// The rounds of this group that follow.
    pub remaining: u32,
    pub options: &'a Options,
}

type Job = Box<dyn Fn(&System, &Round<'_>) -> Result<Figures>>;

/// A row of the table.
pub(crate) struct Workload {
    name: String,
    /// For ika's rate, as multiples of the named peers' rates.
    targets: Vec<(&'static str, f64)>,
    is_needed: bool,
    job: Job,
}

pub(crate) fn row(name: impl Into<String>, job: impl Fn(&System, &Round<'_>) -> Result<Figures> + 'static) -> Workload {
    Workload { name: name.into(), targets: Vec::new(), is_needed: false, job: Box::new(job) }
}

/// Unmeasured work before or after the rows of a group.
pub(crate) fn step(work: impl Fn(&System) -> Result<()> + 'static) -> Workload {
    row("", move |system, _| work(system).map(|()| Figures::default())).needed()
}

pub(crate) fn group(workloads: impl IntoIterator<Item = Workload>) -> Group {
    Group { workloads: workloads.into_iter().collect(), applies_to: |_| true, is_once: false, is_always: false }
}

impl Workload {
    pub fn target(mut self, peer: &'static str, ratio: f64) -> Self {
        self.targets.push((peer, ratio));
        self
    }

    /// It creates or removes the group's data, so it runs whenever another row of the group does.
    pub fn needed(self) -> Self {
        Self { is_needed: true, ..self }
    }

    fn matches(&self, only: &str) -> bool {
        // The block workloads are also known by their access pattern, as in `4 KiB random writes`.
        let plain = only.replace("writes", "write").replace("reads", "read");
        let sized = |(pattern, size)| plain.replace(&format!("{size} {pattern}"), size).replace(pattern, size);
        let patterns = [("random", "4 KiB"), ("sequential", "4 MiB")].map(sized);
        !self.name.is_empty() && self.name.contains(only)
            || self.name.starts_with("Block") && patterns.iter().any(|text| self.name.contains(text))
    }
}

impl Group {
    pub fn on(self, applies_to: fn(&System) -> bool) -> Self {
        Self { applies_to, ..self }
    }

    pub fn once(self) -> Self {
        Self { is_once: true, ..self }
    }

    pub fn always(self) -> Self {
        Self { is_always: true, ..self }
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.workloads.iter().map(|workload| workload.name.as_str()).filter(|name| !name.is_empty())
    }

    /// Returns the failures. A system that fails skips the rest of the group. Later groups depend on an `always` group,
    /// so a system that fails in one is also removed from `usable`.
    fn run(&self, usable: &mut Vec<&System>, options: &Options, report: &mut Report) -> Vec<String> {
        let mut systems: Vec<&System> = usable.iter().copied().filter(|system| (self.applies_to)(system)).collect();
        let mut failures = Vec::new();
        let count = if self.is_once { 1 } else { options.rounds() };
        for number in 0..count {
            let round = Round { number, remaining: count - 1 - number, options };
            systems.retain(|system| {
                let Err(error) = self.run_round(system, &round, report) else { return true };
                eprintln!("bench: failed: {error:#}");
                failures.push(error.to_string());
                usable.retain(|other| !self.is_always || !ptr::eq(*other, *system));
                false
            });
            // Deferred work of one system can slow the next, so the order alternates.
            systems.reverse();
        }
        failures
    }

    fn run_round(&self, system: &System, round: &Round<'_>, report: &mut Report) -> Result<()> {
        for Workload { name, targets, job, .. } in &self.workloads {
            let what = if name.is_empty() { "prepare the workloads" } else { name };
            if self.is_always {
                eprintln!("bench: starting: {what}: {}", system.name);
            }
            let figures = job(system, round).with_context(|| format!("{what} on {}", system.name))?;
            if let Some((figure, value)) = figures.first() {
                eprintln!("bench: round {}: {name}: {}: {value:.2} {}", round.number + 1, system.name, figure.title);
                report.add(name, targets, &system.name, figures);
            }
        }
        Ok(())
    }
}

/// The groups that `--only` selects, with the workloads that those need; none if it names no workload.
pub(crate) fn select(suite: &Suite, options: &Options) -> Vec<Group> {
    let is_named = |group: &Group| group.workloads.iter().any(|workload| workload.matches(&options.only));
    let mut groups = (suite.groups)(options);
    let is_selected = groups.iter().any(is_named);
    groups.retain(|group| is_named(group) || is_selected && group.is_always);
    for group in &mut groups {
        // A group without a selected row only prepares the later groups.
        group.is_once |= !is_named(group);
        group.workloads.retain(|workload| workload.is_needed || workload.matches(&options.only));
    }
    groups
}

/// Prints a table after each suite. Returns `None` if a copy of this process has done the whole run instead.
pub(crate) fn run(suites: &[Suite], options: &Options) -> Result<Option<Report>> {
    let mut selected: Vec<_> = suites.iter().map(|suite| (suite, select(suite, options))).collect();
    selected.retain(|(_, groups)| !groups.is_empty());
    let names = || -> Vec<String> {
        let groups: Vec<Group> = suites.iter().flat_map(|suite| (suite.groups)(options)).collect();
        groups.iter().flat_map(Group::names).map(str::to_owned).collect()
    };
    ensure!(!selected.is_empty(), "invalid --only `{}`: expected a part of one of {:#?}", options.only, names());
    if selected.iter().any(|(suite, _)| suite.changes_network) {
        match again_in_own_network(env::args_os().skip(1))? {
            OwnNetwork::Inside => {}
            OwnNetwork::Ran => return Ok(None),
            OwnNetwork::Impossible => bail!("this benchmark needs network namespaces (root, iproute2, util-linux)"),
        }
    }
    selected.iter().flat_map(|(suite, _)| (suite.needs)(options)).try_for_each(check_installed)?;
    let (mut whole, mut failures) = (Report::default(), Vec::new());
    for (suite, groups) in selected {
        let systems = match (suite.setup)(options) {
            Ok(systems) => systems,
            Err(error) => {
                failures.push(format!("start the systems: {error:#}"));
                break;
            }
        };
        let mut usable: Vec<&System> = systems.iter().collect();
        let mut report = Report::default();
        for group in groups {
            failures.extend(group.run(&mut usable, options, &mut report));
            // A failure or an interrupt must not cost the earlier results.
            if !options.prints_json() {
                Report { rows: [&whole.rows[..], &report.rows[..]].concat() }.write(options)?;
            }
        }
        print(options, &report.table(suite.columns));
        whole.rows.extend(report.rows);
    }
    if !failures.is_empty() && options.prints_json() {
        whole.write(options)?;
    }
    ensure!(failures.is_empty(), "these workloads failed: {}", failures.join("; "));
    Ok(Some(whole))
}

/// Prints text unless the standard output is for JSON.
pub(crate) fn print(options: &Options, text: &str) {
    if !options.prints_json() {
        println!("{text}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{options::parse, system::Kind, tree, workloads};

    #[test]
    fn a_failing_system_does_not_cost_the_rounds_of_another() {
        let systems = ["broken", "sound"].map(|name| System::new(name, Kind::Other(Vec::new()), name.into()));
        let put = || {
            group([row("PUT", |system, _| {
                ensure!(system.name == "sound", "no space");
                Ok(Figures::counted(1.0, 1.0))
            })])
        };
        let (options, mut report) = (parse("s3 --rounds 3").unwrap(), Report::default());
        let mut usable: Vec<&System> = systems.iter().collect();
        assert_eq!(put().run(&mut usable, &options, &mut report), ["PUT on broken"]);
        assert_eq!(put().once().always().run(&mut usable, &options, &mut report), ["PUT on broken"]);
        assert!(put().run(&mut usable, &options, &mut report).is_empty());
        let rounds: Vec<_> = report.rows[0].systems.iter().map(|(name, all)| (name.as_str(), all.len())).collect();
        assert_eq!(rounds, [("sound", 3 + 1 + 3)]);
    }

    #[test]
    fn every_published_row_runs_in_every_round() {
        let options = parse("all").unwrap();
        let services = [workloads::CLUSTER, workloads::SERVER, workloads::ERASURE_HOST, tree::SUITE];
        for group in services.iter().chain(&workloads::DISKS).flat_map(|suite| select(suite, &options)) {
            let names: Vec<&str> = group.names().collect();
            assert_eq!(group.is_once, names.is_empty(), "{names:?}");
        }
    }

    #[test]
    fn a_selection_includes_the_workloads_that_write_its_data() {
        let names = |suite, line, only: &str| {
            let mut options = parse(line).unwrap();
            options.only = only.to_owned();
            select(suite, &options).iter().flat_map(Group::names).collect::<Vec<_>>().join("; ")
        };
        let large = "S3: 4 MiB PUT; S3: 4 MiB GET, cold; S3: 4 MiB GET, hot";
        assert_eq!(names(&workloads::GATEWAY, "s3", "4 MiB GET"), large);
        assert_eq!(names(&workloads::GATEWAY, "s3", "LIST"), "S3: 4 KiB PUT; S3: LIST of 1,500 keys");
        assert_eq!(names(&workloads::GATEWAY, "s3", "HEAD"), "");
        assert_eq!(names(&workloads::IMAGES, "images", "4 KiB random reads, depth 1"), "Block: 4 KiB read, depth 1");
        assert_eq!(names(&workloads::IMAGES, "images", "sequential writes"), "Block: 4 MiB write, depth 4");
        assert_eq!(
            names(&workloads::CLUSTER, "all", "File: untar"),
            "EC: rebuild one OSD, MiB/s; File: untar, entries"
        );
        let untar = select(&workloads::CLUSTER, &parse("all --only untar").unwrap());
        assert!(untar.iter().all(|group| group.is_once == group.is_always), "the rebuild only prepares the cluster");
        let store = names(&workloads::LADDER, "--layers store", "read 4 MiB");
        assert_eq!(store, "read 4 MiB, 16 in flight, store");
    }
}
