//! Decides which hosts run monitors, managers, gateways and metadata servers. A pure function of the host records.
//!
//! A host keeps a role until the operator drains the host or changes its `--role`, so a failure moves nothing.

use std::collections::BTreeSet;

use super::{Host, HostRole, HostState};

/// The roles of each host, in the order of `hosts`.
pub(super) fn plan_roles(hosts: &[Host]) -> Vec<BTreeSet<HostRole>> {
    let mut planned = vec![BTreeSet::new(); hosts.len()];
    for role in HostRole::ALL {
        let eligible: Vec<usize> = (0..hosts.len()).filter(|index| is_eligible(&hosts[*index], role)).collect();
        let holds = |index: &usize| hosts[*index].assignment.roles.contains(&role);
        let (mut chosen, mut spare): (Vec<usize>, Vec<usize>) =
            eligible.iter().partition(|index| holds(index) || hosts[**index].status.roles.is_some());
        spare.retain(|index| hosts[*index].request.state == HostState::Active);
        spare.sort_by_key(|index| hosts[*index].assignment.roles.union(&planned[*index]).count());
        let missing = wanted(role, chosen.len() + spare.len()).saturating_sub(chosen.len());
        chosen.extend(spare.into_iter().take(missing));
        if chosen.is_empty() && matches!(role, HostRole::Mon | HostRole::Mgr) {
            // A cluster cannot work without these, so the last one stays.
            chosen.extend((0..hosts.len()).find(holds));
        }
        for index in chosen {
            planned[index].insert(role);
        }
    }
    planned
}

fn is_eligible(host: &Host, role: HostRole) -> bool {
    matches!(host.request.state, HostState::Active | HostState::Maintenance)
        && host.status.roles.as_ref().is_none_or(|roles| roles.contains(&role))
        && (role != HostRole::Mon || host.status.has_cluster_key)
}

/// How many daemons of a role a cluster should have. Two monitors tolerate no more failures than one.
fn wanted(role: HostRole, eligible_hosts: usize) -> usize {
    match (role, eligible_hosts) {
        (HostRole::Mon, ..3) => 1,
        (HostRole::Mon, 3..5) | (HostRole::S3, _) => 3,
        (HostRole::Mon, _) => 5,
        (HostRole::Mgr | HostRole::Mds, _) => 2,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hosts::records::tests::host;

    /// Applies the plan, checks that it is stable, and describes it.
    fn settle(hosts: &mut [Host]) -> Vec<String> {
        let planned = plan_roles(hosts);
        hosts.iter_mut().zip(&planned).for_each(|(host, roles)| host.assignment.roles.clone_from(roles));
        assert_eq!(plan_roles(hosts), planned);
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
    fn the_last_monitor_and_manager_stay() {
        let mut hosts = [host("a")];
        settle(&mut hosts);
        hosts[0].request.state = HostState::Draining;
        assert_eq!(settle(&mut hosts), ["mon,mgr"]);
    }
}
