//! The checksums that clients send and ask for: CRC-32, CRC-32C, CRC-64/NVME, SHA-1, SHA-256, in base64.

use serde::{Deserialize, Serialize};
use sha1::Sha1;
use sha2::{Digest, Sha256};

/// A checksum's kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Algorithm {
    Crc32,
    Crc32c,
    Crc64Nvme,
    Sha1,
    Sha256,
}

/// What a multipart object's checksum is of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scope {
    /// Of all bytes.
    Whole,
    /// Of the checksums of the parts.
    Composite,
}

/// A checksum that is kept with an object or a part.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checksum {
    pub algorithm: Algorithm,
    pub scope: Scope,
    /// In base64; that of a composite ends with a dash and the number of parts.
    pub value: String,
}

pub const ALL: [Algorithm; 5] =
    [Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Crc64Nvme, Algorithm::Sha1, Algorithm::Sha256];

impl Algorithm {
    /// S3's word for it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Crc32 => "CRC32",
            Self::Crc32c => "CRC32C",
            Self::Crc64Nvme => "CRC64NVME",
            Self::Sha1 => "SHA1",
            Self::Sha256 => "SHA256",
        }
    }

    fn crc(self) -> Option<crc_fast::CrcAlgorithm> {
        match self {
            Self::Crc32 => Some(crc_fast::CrcAlgorithm::Crc32IsoHdlc),
            Self::Crc32c => Some(crc_fast::CrcAlgorithm::Crc32Iscsi),
            Self::Crc64Nvme => Some(crc_fast::CrcAlgorithm::Crc64Nvme),
            Self::Sha1 | Self::Sha256 => None,
        }
    }
}

/// A checksum being computed.
pub struct Hasher {
    algorithm: Algorithm,
    state: State,
}

enum State {
    Crc(Box<crc_fast::Digest>),
    Sha1(Sha1),
    Sha256(Sha256),
}

impl Hasher {
    pub fn new(algorithm: Algorithm) -> Self {
        let state = match algorithm.crc() {
            Some(crc) => State::Crc(Box::new(crc_fast::Digest::new(crc))),
            None if algorithm == Algorithm::Sha1 => State::Sha1(Sha1::new()),
            None => State::Sha256(Sha256::new()),
        };
        Self { algorithm, state }
    }

    pub fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    pub fn update(&mut self, bytes: &[u8]) {
        match &mut self.state {
            State::Crc(state) => crc_fast::Digest::update(state, bytes),
            State::Sha1(state) => state.update(bytes),
            State::Sha256(state) => state.update(bytes),
        }
    }

    /// In base64.
    pub fn finish(self) -> String {
        match self.state {
            State::Crc(state) => {
                let unused = if self.algorithm == Algorithm::Crc64Nvme { 0 } else { 4 };
                base64(&crc_fast::Digest::finalize(&state).to_be_bytes()[unused..])
            }
            State::Sha1(state) => base64(state.finalize()),
            State::Sha256(state) => base64(state.finalize()),
        }
    }
}

/// Bytes as base64.
pub fn base64(bytes: impl AsRef<[u8]>) -> String {
    use base64::Engine;
    base64::engine::general_purpose::STANDARD.encode(bytes)
}

/// Base64 as bytes.
pub fn from_base64(text: &str) -> Option<Vec<u8>> {
    use base64::Engine;
    base64::engine::general_purpose::STANDARD.decode(text).ok()
}

/// The checksum of an object made of parts, from theirs with their sizes. `None` when a part has none.
pub fn of_parts(algorithm: Algorithm, scope: Scope, parts: &[(Option<&Checksum>, u64)]) -> Option<Checksum> {
    let fitting = |checksum: &&Checksum| checksum.algorithm == algorithm;
    let values = parts.iter().map(|(checksum, size)| Some((from_base64(&checksum.filter(fitting)?.value)?, *size)));
    let values: Vec<(Vec<u8>, u64)> = values.collect::<Option<_>>()?;
    let value = match scope {
        Scope::Composite => {
            let mut hasher = Hasher::new(algorithm);
            for (value, _) in &values {
                hasher.update(value);
            }
            format!("{}-{}", hasher.finish(), parts.len())
        }
        Scope::Whole => {
            let crc = algorithm.crc()?;
            let number = |bytes: &[u8]| bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
            let mut values = values.iter();
            let (first, _) = values.next()?;
            let width = first.len();
            let whole = values
                .fold(number(first), |sum, (value, size)| crc_fast::checksum_combine(crc, sum, number(value), *size));
            base64(&whole.to_be_bytes()[8usize.checked_sub(width)?..])
        }
    };
    Some(Checksum { algorithm, scope, value })
}

impl Checksum {
    /// The value without the number of parts.
    pub fn digest(&self) -> &str {
        self.value.split('-').next().unwrap_or_default()
    }
}

impl Scope {
    pub fn name(self) -> &'static str {
        match self {
            Self::Whole => "FULL_OBJECT",
            Self::Composite => "COMPOSITE",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(algorithm: Algorithm, bytes: &[u8]) -> String {
        let mut hasher = Hasher::new(algorithm);
        hasher.update(bytes);
        hasher.finish()
    }

    #[test]
    fn known_answers() {
        // The check values of the catalogue of parametrised CRC algorithms, and of FIPS 180.
        assert_eq!(sum(Algorithm::Crc32, b"123456789"), base64([0xcb, 0xf4, 0x39, 0x26]));
        assert_eq!(sum(Algorithm::Crc32c, b"123456789"), base64([0xe3, 0x06, 0x92, 0x83]));
        assert_eq!(sum(Algorithm::Crc64Nvme, b"123456789"), base64(0xae8b_1486_0a79_9888_u64.to_be_bytes()));
        assert_eq!(sum(Algorithm::Sha1, b"abc"), "qZk+NkcGgWq6PiVxeFDCbJzQ2J0=");
    }

    #[test]
    fn sums_of_parts_are_those_of_the_whole() {
        for algorithm in [Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Crc64Nvme] {
            let part = |bytes: &[u8]| Checksum { algorithm, scope: Scope::Whole, value: sum(algorithm, bytes) };
            let (one, two, three) = (part(b"1234"), part(b""), part(b"56789"));
            let parts = [(Some(&one), 4), (Some(&two), 0), (Some(&three), 5)];
            let whole = of_parts(algorithm, Scope::Whole, &parts).unwrap();
            assert_eq!(whole.value, sum(algorithm, b"123456789"));
            assert_eq!(of_parts(algorithm, Scope::Whole, &[(Some(&one), 4), (None, 5)]), None);
        }
        let parts = [b"a", b"b"].map(|bytes| Checksum {
            algorithm: Algorithm::Sha256,
            scope: Scope::Whole,
            value: sum(Algorithm::Sha256, bytes),
        });
        let composite = of_parts(Algorithm::Sha256, Scope::Composite, &[(Some(&parts[0]), 1), (Some(&parts[1]), 1)]);
        assert!(composite.unwrap().value.ends_with("=-2"));
    }
}
