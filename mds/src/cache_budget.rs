//! Divides the daemon's cache among its volumes by use: max-min fairness, with one limit for all volumes.

/// The limit of each volume, from the memory that each one uses now. It is never below an equal share.
///
/// While memory is free, the largest volume may take all of it. Otherwise the largest volumes shrink to the limit.
pub(crate) fn limit_per_volume(total_bytes: u64, mut used_bytes: Vec<u64>) -> u64 {
    used_bytes.sort_unstable();
    let (mut left, mut volumes) = (total_bytes, used_bytes.len().max(1) as u64);
    for used in used_bytes {
        if volumes == 1 || used > left / volumes {
            break;
        }
        (left, volumes) = (left - used, volumes - 1);
    }
    left / volumes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_volumes_leave_the_cache_to_busy_ones_which_share_it_equally() {
        let limit = |idle: usize, busy: &[u64]| limit_per_volume(100_000, [&vec![1; idle], busy].concat());
        assert_eq!([limit(0, &[]), limit(20, &[5]), limit(200, &[5])], [100_000, 99_980, 99_800]);
        assert_eq!(limit(200, &[99_800, 10_000]), 89_800);
        assert_eq!(limit(200, &[60_000, 50_000]), 49_900);
    }
}
