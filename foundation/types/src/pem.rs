//! Repairs PEM text that was concatenated from several files.

const BEGIN: &str = "-----BEGIN ";

/// Puts each `-----BEGIN ` marker at the start of a line, because PEM parsers silently skip any other block.
///
/// `cat` produces such text from a file with a byte order mark or without a final newline. Byte order marks and
/// indentation are dropped. A marker after a `#` on its line is a comment, and stays one.
pub fn separate_pem_blocks(text: &str) -> String {
    let mut separated = String::with_capacity(text.len());
    for line in text.replace('\u{feff}', "").split_inclusive(['\n', '\r']) {
        let line = line.trim_start_matches(|blank: char| blank.is_whitespace() && !matches!(blank, '\n' | '\r'));
        let comment = line.find('#').unwrap_or(line.len());
        let mut start = 0;
        for (marker, _) in line[..comment].match_indices(BEGIN).filter(|(marker, _)| *marker > 0) {
            separated.push_str(&line[start..marker]);
            separated.push('\n');
            start = marker;
        }
        separated.push_str(&line[start..]);
    }
    separated
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_block_starts_a_line() {
        for (text, expected) in [
            ("-----END A-----\r\n\u{feff}-----BEGIN B-----\r\n", "-----END A-----\r\n-----BEGIN B-----\r\n"),
            ("-----END A----------BEGIN B-----", "-----END A-----\n-----BEGIN B-----"),
            ("-----END A-----\u{feff}-----BEGIN B-----", "-----END A-----\n-----BEGIN B-----"),
            ("# A\n  -----BEGIN A-----\n\u{a0}\t-----END A-----\n", "# A\n-----BEGIN A-----\n-----END A-----\n"),
        ] {
            assert_eq!(separate_pem_blocks(text), expected);
        }
    }

    #[test]
    fn a_comment_stays_a_comment() {
        for text in ["#-----BEGIN A-----\n", "# old: -----BEGIN A-----\n", "-----END A-----# -----BEGIN B-----"] {
            assert_eq!(separate_pem_blocks(text), text);
        }
    }
}
