//! Parsers for option values: sizes, durations, timestamps and entity names.

use std::time::Duration;

use types::EntityName;

/// Parses an entity name such as `client.admin`.
pub(crate) fn parse_entity(text: &str) -> Result<EntityName, String> {
    text.parse().map_err(|error: client::Error| error.message)
}

/// Parses a positive duration: seconds, or a number with a unit.
pub(crate) fn parse_seconds(text: &str) -> Result<Duration, String> {
    // Scripts may compute a timeout and print it with an exponent, or with more digits than nanoseconds have.
    let duration = types::parse_duration(text).or_else(|error| float_seconds(text.trim_end_matches('s')).ok_or(error));
    match duration {
        Ok(Duration::ZERO) => Err(format!("invalid duration `{text}`: expected more than zero seconds")),
        other => other.map_err(|error| error.message),
    }
}

/// Parses seconds since the Unix epoch, and returns milliseconds.
pub(crate) fn parse_timestamp(text: &str) -> Result<u64, String> {
    let milliseconds = float_seconds(text).and_then(|time| u64::try_from(time.as_millis()).ok());
    milliseconds.ok_or_else(|| format!("invalid timestamp `{text}`: expected seconds since the Unix epoch"))
}

fn float_seconds(text: &str) -> Option<Duration> {
    Duration::try_from_secs_f64(text.parse().ok()?).ok()
}

/// Parses a byte count with an optional unit, such as `4096`, `4K` or `1.5G`. Every unit is a power of 1,024.
///
/// # Errors
/// A message with examples of valid sizes.
pub fn parse_size(text: &str) -> Result<u64, String> {
    types::parse_size(text).map_err(|error| error.message)
}

/// Parses bytes per second as [`parse_size`] does.
///
/// # Errors
/// A message if the text is invalid or the rate is below 1 KiB.
pub fn parse_rate(text: &str) -> Result<u64, String> {
    Some(parse_size(text)?).filter(|rate| *rate >= 1024).ok_or_else(|| "expected at least 1K".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_understood_or_refused() {
        assert_eq!(parse_size("4G"), Ok(4 << 30));
        assert_eq!(parse_size("512MiB"), Ok(512 << 20));
        assert_eq!(parse_size("4096"), Ok(4096));
        assert_eq!(["+4kb", "4096B", "0004K", "1.5K"].map(parse_size), [Ok(4096), Ok(4096), Ok(4096), Ok(1536)]);
        assert_eq!(parse_size("18446744073709551615"), Ok(u64::MAX));
        for wrong in ["", "G", "4X", "-1", "0.5", "99999999999T"] {
            assert!(parse_size(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn durations_have_a_unit_or_are_any_positive_float() {
        for (text, millis) in
            [("30", 30_000), ("0.5s", 500), ("2m", 120_000), ("1e3", 1_000_000), ("0.3000000001", 300)]
        {
            assert_eq!(parse_seconds(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for wrong in ["", "0", "0ms", "-1", "soon", "inf", "NaN"] {
            assert!(parse_seconds(wrong).unwrap_err().starts_with("invalid duration"), "{wrong}");
        }
    }
}
