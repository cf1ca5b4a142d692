//! Wall-clock time in the format of Ceph's JSON.

use time::{UtcDateTime, macros::format_description};

/// Formats milliseconds since 1970 as `2026-11-23T15:45:09.123000+0000`. Later times show as the end of the year 9999.
pub fn timestamp(milliseconds: u64) -> String {
    let format = format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:6]+0000");
    let time = UtcDateTime::from_unix_timestamp_nanos(i128::from(milliseconds) * 1_000_000).unwrap_or(UtcDateTime::MAX);
    time.format(format).expect("a UTC time has every component of the format")
}
