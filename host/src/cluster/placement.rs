//! Decides which hosts run monitors, managers, gateways and metadata servers. A pure function of the host records.
//!
//! A host gets only roles that the monitors allow it.
//!
//! A host keeps a role until the operator drains the host or changes its `--role`, or until the role can be spread over
//! more racks or rooms. The roles of a lost host move to spare hosts, except for its monitor: that one may be running
//! behind a network partition, so only the operator replaces it.

use std::collections::BTreeSet;

use super::records::Host;
use crate::directory::mode::{HostRole, HostState};

/// What the cluster map says about a host.
#[derive(Debug, Clone, Default)]
pub(crate) struct Site {
    /// The CRUSH bucket above the host, among which the roles are spread: its rack, or that of the goal's level.
    pub domain: Option<String>,
    /// Whether one of the host's OSDs is up.
    pub is_up: bool,
    /// Whether the host has shown no sign of life for minutes.
    pub is_lost: bool,
}

/// The roles of each host. `sites` and the result are in the order of `hosts`.
pub(crate) fn plan_roles(hosts: &[Host], sites: &[Site]) -> Vec<BTreeSet<HostRole>> {
    let mut planned = vec![BTreeSet::new(); hosts.len()];
    for role in HostRole::ALL {
        let eligible: Vec<usize> = (0..hosts.len()).filter(|index| is_eligible(&hosts[*index], role)).collect();
        let holds = |index: &usize| hosts[*index].assignment.roles.contains(&role);
        let (mut chosen, mut spare): (Vec<usize>, Vec<usize>) =
            eligible.iter().partition(|index| holds(index) || hosts[**index].status.roles.is_some());
        spare.retain(|index| hosts[*index].request.state == HostState::Active && !sites[*index].is_lost);
        if role != HostRole::Mon {
            let is_abandoned = |index: &usize| {
                let host = &hosts[*index];
                sites[*index].is_lost && host.status.roles.is_none() && host.request.state == HostState::Active
            };
            let replaced: Vec<usize> = chosen.iter().copied().filter(is_abandoned).take(spare.len()).collect();
            chosen.retain(|index| !replaced.contains(index));
        }
        spare.sort_by_key(|index| hosts[*index].assignment.roles.union(&planned[*index]).count());
        let count = wanted(role, chosen.len() + spare.len());
        while chosen.len() < count
            && let Some(best) = (0..spare.len()).min_by_key(|at| in_domain_of(spare[*at], &chosen, sites))
        {
            chosen.push(spare.remove(best));
        }
        spread_over_domains(hosts, sites, count, &mut chosen, spare);
        if chosen.is_empty() && matches!(role, HostRole::Mon | HostRole::Mgr) {
            // A cluster cannot work without these, so the last one stays. A manager needs its key for that.
            let may_keep = |index: &usize| role == HostRole::Mon || hosts[*index].allowed_roles.contains(&role);
            chosen.extend((0..hosts.len()).filter(holds).find(may_keep));
        }
        for index in chosen {
            planned[index].insert(role);
        }
    }
    planned
}

/// How many of the chosen hosts are in this host's domain. Zero for a host without a domain.
fn in_domain_of(host: usize, chosen: &[usize], sites: &[Site]) -> usize {
    chosen.iter().filter(|other| sites[host].domain.is_some() && sites[**other].domain == sites[host].domain).count()
}

/// Moves a role out of domains that have at least two more of its daemons than the domain of a running spare host.
fn spread_over_domains(hosts: &[Host], sites: &[Site], count: usize, chosen: &mut Vec<usize>, mut spare: Vec<usize>) {
    spare.retain(|host| sites[*host].domain.is_some() && sites[*host].is_up);
    let is_movable =
        |host: &usize| hosts[*host].status.roles.is_none() && hosts[*host].request.state == HostState::Active;
    loop {
        let with_load = |host: usize| (in_domain_of(host, chosen, sites), host);
        let Some((load @ 2.., source)) = chosen.iter().copied().filter(is_movable).map(with_load).max() else { return };
        // A monitor counts as chosen until its replacement has joined the quorum. It needs no second replacement.
        if chosen.len() <= count {
            let best = spare.iter().copied().map(with_load).min_by_key(|(other, _)| *other);
            let Some((_, target)) = best.filter(|(other, _)| other + 2 <= load) else { return };
            spare.retain(|host| *host != target);
            chosen.push(target);
        }
        chosen.retain(|host| *host != source);
    }
}

/// The roles that are missing because hosts may not run them. `hosts` have their planned assignments.
pub(crate) fn unplaced_roles(hosts: &[Host], has_volumes: bool) -> Vec<String> {
    let mut lines = Vec::new();
    for role in HostRole::ALL.into_iter().filter(|role| *role != HostRole::Mon) {
        let barred = hosts.iter().filter(|host| is_willing(host, role) && !host.allowed_roles.contains(&role));
        let (chosen, automatic): (Vec<&Host>, Vec<&Host>) = barred.partition(|host| host.status.roles.is_some());
        lines.extend(chosen.iter().map(|host| format!("host {} has chosen {role}, but may not run it", host.name)));
        let placed = hosts.iter().filter(|host| host.assignment.roles.contains(&role)).count();
        let count = wanted(role, placed + automatic.len()).min(placed + automatic.len());
        if placed < count && (role != HostRole::Mds || has_volumes) {
            let names: Vec<&str> = automatic.iter().map(|host| host.name.as_str()).collect();
            lines.push(format!("{role} is on {placed} of {count} hosts; these may not run it: {}", names.join(", ")));
        }
    }
    lines
}

fn is_eligible(host: &Host, role: HostRole) -> bool {
    is_willing(host, role) && host.allowed_roles.contains(&role)
}

fn is_willing(host: &Host, role: HostRole) -> bool {
    matches!(host.request.state, HostState::Active | HostState::Maintenance)
        && host.status.roles.as_ref().map_or(!role.is_explicit(), |roles| roles.contains(&role))
        && (role != HostRole::Mon || host.status.has_cluster_key)
}

/// How many daemons of a role a cluster should have. Two monitors tolerate no more failures than one.
fn wanted(role: HostRole, eligible_hosts: usize) -> usize {
    match (role, eligible_hosts) {
        (HostRole::Mon, ..3) => 1,
        (HostRole::Mon, 3..5) | (HostRole::S3, _) => 3,
        (HostRole::Mon, _) => 5,
        (HostRole::Mgr | HostRole::Mds, _) => 2,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::records::tests::host;

    /// Applies the plan, checks that it is stable, and describes it.
    fn settle(hosts: &mut [Host]) -> Vec<String> {
        settle_in(hosts, &vec![Site::default(); hosts.len()])
    }

    fn settle_in(hosts: &mut [Host], sites: &[Site]) -> Vec<String> {
        let planned = plan_roles(hosts, sites);
        hosts.iter_mut().zip(&planned).for_each(|(host, roles)| host.assignment.roles.clone_from(roles));
        assert_eq!(plan_roles(hosts, sites), planned);
        planned.iter().map(|roles| roles.iter().map(HostRole::to_string).collect::<Vec<_>>().join(",")).collect()
    }

    #[test]
    fn roles_spread_as_hosts_join_and_move_when_a_host_drains() {
        let mut hosts = vec![host("a")];
        assert_eq!(settle(&mut hosts), ["mon,mgr,s3,mds"]);
        hosts.push(host("b"));
        assert_eq!(settle(&mut hosts), ["mon,mgr,s3,mds", "mgr,s3,mds"]);
        hosts.extend([host("c"), host("d")]);
        assert_eq!(settle(&mut hosts), ["mon,mgr,s3,mds", "mgr,s3,mds", "mon,s3", "mon"]);
        hosts[1].request.state = HostState::Maintenance;
        assert_eq!(settle(&mut hosts)[1], "mgr,s3,mds");
        hosts[1].request.state = HostState::Active;
        hosts[0].request.state = HostState::Draining;
        assert_eq!(settle(&mut hosts), ["", "mon,mgr,s3,mds", "mon,s3,mds", "mon,mgr,s3"]);
    }

    #[test]
    fn explicit_roles_hold_and_a_monitor_needs_the_cluster_key() {
        let mut hosts = [host("a"), host("b"), host("c"), host("d")];
        hosts[1].status.roles = Some(BTreeSet::new());
        hosts[2].status.roles = Some([HostRole::S3].into());
        hosts[3].status.has_cluster_key = false;
        assert_eq!(settle(&mut hosts), ["mon,mgr,s3,mds", "", "s3", "mgr,s3,mds"]);
    }

    #[test]
    fn roles_go_only_to_hosts_that_may_run_them() {
        let mut hosts = [host("a"), host("b"), host("c")];
        hosts[1].allowed_roles = [HostRole::S3].into();
        hosts[2].allowed_roles.clear();
        hosts[2].status.roles = Some([HostRole::Mon, HostRole::Nbd].into());
        assert_eq!(settle(&mut hosts), ["mon,mgr,s3,mds", "s3", ""]);
        let lines = ["mgr is on 1 of 2 hosts; these may not run it: b", "host c has chosen nbd, but may not run it"];
        assert_eq!(unplaced_roles(&hosts, false), lines);
        assert_eq!(unplaced_roles(&hosts, true).len(), 3);
        hosts[1].status.roles = Some([HostRole::S3].into());
        assert!(unplaced_roles(&hosts[..2], true).is_empty());
    }

    #[test]
    fn roles_move_to_running_hosts_in_other_racks() {
        let mut hosts = [host("a"), host("b"), host("c"), host("d")];
        (1..=3).for_each(|joined| drop(settle(&mut hosts[..joined])));
        let mut sites =
            ["1", "1", "2", "3"].map(|rack| Site { domain: Some(rack.to_owned()), is_up: rack == "1", is_lost: false });
        assert_eq!(settle_in(&mut hosts, &sites), ["mon,mgr,s3,mds", "mon,mgr,s3,mds", "mon,s3", ""]);
        sites.iter_mut().for_each(|site| site.is_up = true);
        let spread = ["mon,mgr,s3,mds", "", "mon,s3,mds", "mon,mgr,s3"];
        assert_eq!(settle_in(&mut hosts, &sites), spread);
        hosts[1].assignment.roles.insert(HostRole::Mon);
        assert_eq!(settle_in(&mut hosts, &sites), spread, "the old monitor is still in the map");
        sites[3].is_up = false;
        assert_eq!(settle_in(&mut hosts, &sites), spread, "a short failure moves nothing");
    }

    #[test]
    fn services_leave_a_lost_host_if_another_can_take_them() {
        let (mut hosts, mut sites) = ([host("a"), host("b"), host("c")], [(); 3].map(|()| Site::default()));
        (1..=3).for_each(|joined| drop(settle(&mut hosts[..joined])));
        sites[0].is_lost = true;
        hosts[0].request.state = HostState::Maintenance;
        assert_eq!(settle_in(&mut hosts, &sites), ["mon,mgr,s3,mds", "mon,mgr,s3,mds", "mon,s3"]);
        hosts[0].request.state = HostState::Active;
        let moved = ["mon,s3", "mon,mgr,s3,mds", "mon,mgr,s3,mds"];
        assert_eq!(settle_in(&mut hosts, &sites), moved);
        sites[0].is_lost = false;
        assert_eq!(settle_in(&mut hosts, &sites), moved, "the roles stay when the host returns");
    }

    #[test]
    fn the_last_monitor_and_manager_stay() {
        let mut hosts = [host("a")];
        settle(&mut hosts);
        hosts[0].request.state = HostState::Draining;
        assert_eq!(settle(&mut hosts), ["mon,mgr"]);
    }
}
