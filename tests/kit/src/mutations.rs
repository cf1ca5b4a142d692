//! Deterministic fuzzing input for parsers.

use types::{Seed, SeededRandom};

/// Copies of `sample` with up to four random edits each.
pub fn mutations(sample: &[u8], seed: Seed) -> impl Iterator<Item = Vec<u8>> {
    let mut random = SeededRandom::new(seed);
    let mut below = move |bound: usize| usize::try_from(random.draw() % bound as u64).expect("below the bound");
    (0..3000).map(move |_| {
        let mut bytes = sample.to_vec();
        for _ in 0..=below(4) {
            let at = below(bytes.len() + 1);
            let end = (at + below(8)).min(bytes.len());
            let from = below(sample.len());
            let replacement = match below(3) {
                0 => Vec::new(),
                1 => vec![u8::try_from(below(256)).expect("below 256")],
                _ => sample[from..(from + below(24)).min(sample.len())].to_vec(),
            };
            bytes.splice(at..end, replacement);
        }
        bytes
    })
}
