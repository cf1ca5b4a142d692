//! What the monitors must confirm before daemons stop for an upgrade or a drain.

/// Whether this many monitors keep their quorum while one is stopped.
pub fn has_spare_monitor(monitors: usize) -> bool {
    monitors >= 3
}

/// The yes/no commands that must all say yes before the first of these daemons stops. The OSDs are checked together:
/// each alone may be dispensable although the set is not.
pub fn plan_checks(monitor: Option<&str>, osds: &[u32]) -> Vec<Vec<String>> {
    let roles: [(&str, Vec<String>); 2] =
        [("mon", monitor.map(str::to_owned).into_iter().collect()), ("osd", osds.iter().map(u32::to_string).collect())];
    let check = |(role, ids): (&str, Vec<String>)| [vec![role.to_owned(), "ok-to-stop".to_owned()], ids].concat();
    roles.into_iter().filter(|(_, ids)| !ids.is_empty()).map(check).collect()
}
