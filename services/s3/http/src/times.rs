//! Times as the index stores them and as S3 writes them.

use std::time::{Duration, UNIX_EPOCH};

use s3s::dto::{Timestamp, TimestampFormat};
use time::{
    OffsetDateTime, PrimitiveDateTime,
    format_description::{BorrowedFormatItem, well_known::Rfc2822},
    macros::format_description,
};

/// S3's date formats end with the year 9999.
pub const TIME_MS_END: u64 = 253_402_300_800_000;
const AMZ_DATE: &[BorrowedFormatItem<'_>] = format_description!("[year][month][day]T[hour][minute][second]Z");

/// From milliseconds since 1970.
pub fn timestamp(milliseconds: u64) -> Timestamp {
    (UNIX_EPOCH + Duration::from_millis(milliseconds)).into()
}

/// Milliseconds since 1970.
pub fn milliseconds(time: Timestamp) -> i64 {
    i64::try_from(OffsetDateTime::from(time).unix_timestamp_nanos() / 1_000_000).unwrap_or(i64::MAX)
}

/// Rounds down to whole seconds, the resolution of HTTP dates.
pub fn seconds(milliseconds: u64) -> i64 {
    i64::try_from(milliseconds / 1000).unwrap_or(i64::MAX)
}

/// `YYYYMMDDTHHMMSSZ` as seconds since 1970.
pub fn parse_amz_date(text: &str) -> Option<i64> {
    Some(PrimitiveDateTime::parse(text, AMZ_DATE).ok()?.assume_utc().unix_timestamp())
}

pub fn format_amz_date(seconds: i64) -> Option<String> {
    OffsetDateTime::from_unix_timestamp(seconds).ok()?.format(AMZ_DATE).ok()
}

/// A date in one of HTTP's three formats or that of RFC 2822, as seconds since 1970.
pub fn parse_http_date(text: &str) -> Option<i64> {
    let text = text.replace(" UTC", " GMT");
    let time = OffsetDateTime::parse(&text, &Rfc2822).ok();
    Some(time.or_else(|| httpdate::parse_http_date(&text).ok().map(OffsetDateTime::from))?.unix_timestamp())
}

/// A time in ISO 8601 between 1970 and [`TIME_MS_END`], as milliseconds since 1970.
pub fn parse_iso_time(text: &str) -> Option<u64> {
    let time = milliseconds(Timestamp::parse(TimestampFormat::DateTime, text).ok()?);
    u64::try_from(time).ok().filter(|time| *time < TIME_MS_END)
}

pub fn format_iso_time(milliseconds: u64) -> Option<String> {
    let mut text = Vec::new();
    timestamp(milliseconds).format(TimestampFormat::DateTime, &mut text).ok()?;
    String::from_utf8(text).ok()
}

pub fn format_http_date(seconds: i64) -> Option<String> {
    let mut text = Vec::new();
    Timestamp::from(OffsetDateTime::from_unix_timestamp(seconds).ok()?)
        .format(TimestampFormat::HttpDate, &mut text)
        .ok()?;
    String::from_utf8(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_read_as_clients_write_them() {
        const MOMENT: i64 = 784_111_777;
        for text in [
            "Sun, 06 Nov 1994 08:49:37 GMT",
            "Sun, 6 Nov 1994 09:49:37 +0100",
            "Sun, 06 Nov 1994 08:49:37 UTC",
            "Sunday, 06-Nov-94 08:49:37 GMT",
            "Sun Nov  6 08:49:37 1994",
        ] {
            assert_eq!(parse_http_date(text), Some(MOMENT), "{text}");
        }
        assert_eq!(parse_http_date("0"), None);
        assert_eq!(format_http_date(MOMENT).unwrap(), "Sun, 06 Nov 1994 08:49:37 GMT");
        assert_eq!(parse_amz_date("19941106T084937Z"), Some(MOMENT));
        assert_eq!(format_amz_date(MOMENT).unwrap(), "19941106T084937Z");
        assert_eq!(milliseconds(timestamp(1_700_000_000_123)), 1_700_000_000_123);
    }
}
