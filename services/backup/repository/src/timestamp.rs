//! Times in the text form of RFC 3339.

use std::fmt;

use serde::{Deserialize, Serialize};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// The seconds of the years 0 to 9999, which are all that the format can express.
const SECONDS_MIN: i64 = -62_167_219_200;
const SECONDS_MAX: i64 = 253_402_300_799;

/// A time since 1970 in UTC. A time outside the years 0 to 9999 is stored as the nearest one within them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Timestamp {
    /// Negative before 1970.
    pub seconds: i64,
    /// Less than one second.
    pub nanoseconds: u32,
}

impl Timestamp {
    /// From milliseconds since 1970.
    pub fn from_milliseconds(milliseconds: u64) -> Self {
        Self { seconds: (milliseconds / 1000).cast_signed(), nanoseconds: (milliseconds % 1000) as u32 * 1_000_000 }
    }

    /// Milliseconds since 1970, or zero for an earlier time.
    pub fn milliseconds(self) -> u64 {
        u64::try_from(self.seconds.saturating_mul(1000).saturating_add((self.nanoseconds / 1_000_000).into()))
            .unwrap_or(0)
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = i128::from(self.seconds.clamp(SECONDS_MIN, SECONDS_MAX));
        let nanoseconds = seconds * 1_000_000_000 + i128::from(self.nanoseconds.min(999_999_999));
        let time = OffsetDateTime::from_unix_timestamp_nanos(nanoseconds).map_err(|_| fmt::Error)?;
        f.write_str(&time.format(&Rfc3339).map_err(|_| fmt::Error)?)
    }
}

impl From<Timestamp> for String {
    fn from(time: Timestamp) -> Self {
        time.to_string()
    }
}

impl TryFrom<String> for Timestamp {
    type Error = time::error::Parse;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let time = OffsetDateTime::parse(&text, &Rfc3339)?;
        Ok(Self { seconds: time.unix_timestamp().clamp(SECONDS_MIN, SECONDS_MAX), nanoseconds: time.nanosecond() })
    }
}
