//! How a pool's data is compressed: what operators choose, and what follows for one object.
//!
//! Owns: names, values and defaults of the options, which are Ceph's. Does not know: how anything is compressed.

use types::{Compression, CompressionAlgorithm, Error, Result};

use crate::PoolOptions;

/// When data is compressed.
pub const COMPRESSION_MODE: &str = "compression_mode";
/// By what.
pub const COMPRESSION_ALGORITHM: &str = "compression_algorithm";
/// What share of its space compressed data may still need.
pub const COMPRESSION_REQUIRED_RATIO: &str = "compression_required_ratio";
/// The three of them.
pub const COMPRESSION_OPTIONS: [&str; 3] = [COMPRESSION_MODE, COMPRESSION_ALGORITHM, COMPRESSION_REQUIRED_RATIO];

/// Ceph's default: an eighth must be saved.
const REQUIRED_PERMILLE_DEFAULT: u32 = 875;
/// The fast one, so that nobody who only switches compression on pays much for it.
const ALGORITHM_DEFAULT: CompressionAlgorithm = CompressionAlgorithm::Lz4;

/// Ceph's bits of an allocation hint.
const HINT_COMPRESSIBLE: u32 = 256;
const HINT_INCOMPRESSIBLE: u32 = 512;

/// Which data a pool compresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum CompressionMode {
    /// None.
    #[default]
    None,
    /// What clients say is compressible.
    Passive,
    /// All but what clients say is not compressible.
    Aggressive,
    /// All.
    Force,
}

const MODES: [(&str, CompressionMode); 4] = [
    ("none", CompressionMode::None),
    ("passive", CompressionMode::Passive),
    ("aggressive", CompressionMode::Aggressive),
    ("force", CompressionMode::Force),
];
const ALGORITHMS: [(&str, CompressionAlgorithm); 2] =
    [("lz4", CompressionAlgorithm::Lz4), ("zstd", CompressionAlgorithm::Zstd)];

/// A pool's choice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PoolCompression {
    /// Which data.
    pub mode: CompressionMode,
    /// How.
    pub how: Compression,
}

impl PoolCompression {
    /// What a pool's options say. A value that this program cannot read (a later version wrote it) counts as not set.
    pub fn of(options: &PoolOptions) -> Self {
        let text = |name: &str| options.get(name).map(String::as_str);
        Self {
            mode: text(COMPRESSION_MODE).and_then(|text| named(&MODES, text)).unwrap_or_default(),
            how: Compression {
                algorithm: text(COMPRESSION_ALGORITHM)
                    .and_then(|text| named(&ALGORITHMS, text))
                    .unwrap_or(ALGORITHM_DEFAULT),
                required_permille: text(COMPRESSION_REQUIRED_RATIO)
                    .and_then(permille)
                    .unwrap_or(REQUIRED_PERMILLE_DEFAULT),
            },
        }
    }

    /// Whether and how data of an object is compressed whose allocation hint has these bits.
    pub fn of_object(&self, hint: u32) -> Option<Compression> {
        let wanted = match self.mode {
            CompressionMode::None => false,
            CompressionMode::Passive => hint & HINT_COMPRESSIBLE != 0,
            CompressionMode::Aggressive => hint & HINT_INCOMPRESSIBLE == 0,
            CompressionMode::Force => true,
        };
        wanted.then_some(self.how)
    }

    /// Each option's value as operators write it.
    pub fn values(&self) -> [(&'static str, String); 3] {
        let permille = self.how.required_permille;
        let ratio = format!("{}.{:03}", permille / 1000, permille % 1000);
        let ratio = ratio.trim_end_matches('0').trim_end_matches('.').to_owned();
        [
            (COMPRESSION_MODE, name_of(&MODES, self.mode)),
            (COMPRESSION_ALGORITHM, name_of(&ALGORITHMS, self.how.algorithm)),
            (COMPRESSION_REQUIRED_RATIO, ratio),
        ]
    }
}

/// Refuses a value that an option of [`COMPRESSION_OPTIONS`] cannot have.
pub fn check_compression_option(name: &str, value: &str) -> Result<()> {
    let would_be = match name {
        COMPRESSION_MODE if named(&MODES, value).is_none() => MODES.map(|(name, _)| name).join(", "),
        COMPRESSION_ALGORITHM if named(&ALGORITHMS, value).is_none() => ALGORITHMS.map(|(name, _)| name).join(" or "),
        COMPRESSION_REQUIRED_RATIO if permille(value).is_none() => {
            "a ratio from 0 to 1 with up to three decimals, such as 0.875".to_owned()
        }
        _ => return Ok(()),
    };
    Err(Error::invalid(format!("invalid {name} `{value}`: expected {would_be}")))
}

fn named<T: Copy>(table: &[(&str, T)], text: &str) -> Option<T> {
    table.iter().find(|(name, _)| *name == text).map(|(_, value)| *value)
}

fn name_of<T: Copy + PartialEq>(table: &[(&str, T)], value: T) -> String {
    table.iter().find(|(_, other)| *other == value).map(|(name, _)| (*name).to_owned()).unwrap_or_default()
}

/// A share of one in thousandths; pure crates have no floating point.
fn permille(text: &str) -> Option<u32> {
    let (whole, decimals) = text.split_once('.').unwrap_or((text, ""));
    let digits = |text: &str| text.bytes().all(|digit| digit.is_ascii_digit());
    if whole.is_empty() || whole.len() > 1 || decimals.len() > 3 || !digits(whole) || !digits(decimals) {
        return None;
    }
    let thousandths = format!("{whole}{decimals:0<3}").parse().ok()?;
    (thousandths <= 1000).then_some(thousandths)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(pairs: &[(&str, &str)]) -> PoolOptions {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn hints_decide_as_the_mode_says() {
        let how = PoolCompression::of(&options(&[])).how;
        let decided = |mode: &str| {
            let pool = PoolCompression::of(&options(&[(COMPRESSION_MODE, mode)]));
            [0, HINT_COMPRESSIBLE, HINT_INCOMPRESSIBLE].map(|hint| pool.of_object(hint).is_some())
        };
        assert_eq!(how, Compression { algorithm: CompressionAlgorithm::Lz4, required_permille: 875 });
        assert_eq!(decided("none"), [false, false, false]);
        assert_eq!(decided("passive"), [false, true, false]);
        assert_eq!(decided("aggressive"), [true, true, false]);
        assert_eq!(decided("force"), [true, true, true]);
        assert_eq!(decided("of the future"), [false, false, false]);
    }

    #[test]
    fn values_are_checked_and_shown_as_they_were_set() {
        for (name, value) in [
            (COMPRESSION_MODE, "passive"),
            (COMPRESSION_ALGORITHM, "zstd"),
            (COMPRESSION_REQUIRED_RATIO, "0.5"),
            (COMPRESSION_REQUIRED_RATIO, "1"),
            (COMPRESSION_REQUIRED_RATIO, "0.875"),
        ] {
            assert_eq!(check_compression_option(name, value), Ok(()));
            let shown = PoolCompression::of(&options(&[(name, value)])).values();
            assert!(shown.contains(&(name, value.to_owned())), "{shown:?}");
        }
        for (name, value) in [
            (COMPRESSION_MODE, "some"),
            (COMPRESSION_ALGORITHM, "snappy"),
            (COMPRESSION_REQUIRED_RATIO, "1.001"),
            (COMPRESSION_REQUIRED_RATIO, "0.8755"),
            (COMPRESSION_REQUIRED_RATIO, "-1"),
            (COMPRESSION_REQUIRED_RATIO, "."),
        ] {
            let error = check_compression_option(name, value).expect_err(value);
            assert!(error.message.contains("expected"), "{error}");
        }
    }
}
