//! "Did you mean" suggestions for misspelled names.

/// Longer input is no typo of any name, and comparing it would take time in proportion to its length.
const WANTED_BYTES_MAX: usize = 4096;

/// The first of the candidates that are closest to `wanted`, if it is close enough for its length.
pub(crate) fn nearest<'a>(wanted: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    if wanted.len() > WANTED_BYTES_MAX {
        return None;
    }
    candidates
        .map(|candidate| (distance(wanted, candidate), candidate))
        .filter(|(edits, candidate)| *edits <= (candidate.len() / 3).clamp(1, 4))
        .min_by_key(|(edits, _)| *edits)
        .map(|(_, candidate)| candidate)
}

/// The edit distance to as many words of `wanted` as the candidate has: arguments may follow a misspelled command.
fn distance(wanted: &str, candidate: &str) -> usize {
    let words = candidate.split(' ').count();
    let head: Vec<&str> = wanted.split(' ').take(words).collect();
    strsim::osa_distance(&head.join(" "), candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typos_get_a_suggestion_and_unrelated_text_gets_none() {
        let words = ["status", "df", "osd tree", "osd pool create", "osd pool ls"];
        assert_eq!(nearest("stauts", words.into_iter()), Some("status"));
        assert_eq!(nearest("fd", words.into_iter()), Some("df"));
        assert_eq!(nearest("osd tre", words.into_iter()), Some("osd tree"));
        assert_eq!(nearest("osd pol create demo", words.into_iter()), Some("osd pool create"));
        assert_eq!(nearest("make me a sandwich", words.into_iter()), None);
    }
}
