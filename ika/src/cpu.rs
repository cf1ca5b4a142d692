//! Names the instructions that this build needs and the CPU lacks, before the program executes one of them.
//!
//! `is_x86_feature_detected!` cannot do that: it is a constant for the features that the compiler may assume.

use std::arch::x86_64::__cpuid;

/// Each feature of x86-64-v2 that the compiler emits: its name, its bit in ECX of CPUID leaf 1, and whether this build
/// assumes it.
const FEATURES: [(&str, u32, bool); 6] = [
    ("SSE3", 0, cfg!(target_feature = "sse3")),
    ("SSSE3", 9, cfg!(target_feature = "ssse3")),
    ("CMPXCHG16B", 13, cfg!(target_feature = "cmpxchg16b")),
    ("SSE4.1", 19, cfg!(target_feature = "sse4.1")),
    ("SSE4.2", 20, cfg!(target_feature = "sse4.2")),
    ("POPCNT", 23, cfg!(target_feature = "popcnt")),
];

/// Returns whether the program can run on this CPU, and prints the reason if it cannot.
pub(crate) fn check() -> bool {
    let mut missing = missing(__cpuid(1).ecx).peekable();
    if missing.peek().is_none() {
        return true;
    }
    eprint!("ika: this CPU lacks");
    missing.for_each(|name| eprint!(" {name}"));
    eprintln!(": expected x86-64-v2; in a virtual machine, choose the CPU type `x86-64-v2` or `host`");
    false
}

fn missing(present: u32) -> impl Iterator<Item = &'static str> {
    FEATURES
        .into_iter()
        .filter(move |(_, bit, is_assumed)| *is_assumed && present >> bit & 1 == 0)
        .map(|(name, ..)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_build_assumes_nothing_beyond_x86_64_v2() {
        let assumed = [cfg!(target_feature = "pclmulqdq"), cfg!(target_feature = "aes"), cfg!(target_feature = "avx")];
        assert_eq!(assumed, [false; 3]);
    }

    #[test]
    fn the_features_that_kvm64_lacks_are_named() {
        const KVM64: u32 = 0x8000_2001;
        assert_eq!(missing(KVM64).collect::<Vec<_>>(), ["SSSE3", "SSE4.1", "SSE4.2", "POPCNT"]);
        assert_eq!(missing(u32::MAX).count(), 0);
    }
}
