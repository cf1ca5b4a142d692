//! Sizes, counts and durations as operators write and read them.

use std::time::Duration;

use crate::{Error, Result};

/// Parses a byte count with an optional unit: `4096`, `4K`, `512 MiB`, `1.5G`. Every unit is a power of 1,024.
///
/// # Errors
/// `Invalid` for an unknown unit, a fraction of a byte, or more than `u64::MAX` bytes.
pub fn parse_size(text: &str) -> Result<u64> {
    let size = split_unit(text).and_then(|(number, unit)| {
        let shift = match unit.as_str() {
            "" | "b" => 0,
            "k" | "kb" | "ki" | "kib" => 10,
            "m" | "mb" | "mi" | "mib" => 20,
            "g" | "gb" | "gi" | "gib" => 30,
            "t" | "tb" | "ti" | "tib" => 40,
            "p" | "pb" | "pi" | "pib" => 50,
            "e" | "eb" | "ei" | "eib" => 60,
            _ => return None,
        };
        u64::try_from(scale(number, 1 << shift)?).ok()
    });
    size.ok_or_else(|| Error::invalid(format!("invalid size `{text}`: expected whole bytes, such as 4096, 4K or 10G")))
}

/// Parses a duration with an optional unit: `30`, `0.5`, `250ms`, `10m`, `4h`, `7d`, `2w`. The default unit is seconds.
///
/// # Errors
/// `Invalid` for an unknown unit, a fraction of a nanosecond, or more than `u64::MAX` seconds.
pub fn parse_duration(text: &str) -> Result<Duration> {
    const SECOND: u128 = 1_000_000_000;
    let duration = split_unit(text).and_then(|(number, unit)| {
        let unit_nanos = match unit.as_str() {
            "ms" => SECOND / 1000,
            "" | "s" | "sec" | "second" | "seconds" => SECOND,
            "m" | "min" | "minute" | "minutes" => 60 * SECOND,
            "h" | "hr" | "hour" | "hours" => 3600 * SECOND,
            "d" | "day" | "days" => 86_400 * SECOND,
            "w" | "wk" | "week" | "weeks" => 7 * 86_400 * SECOND,
            _ => return None,
        };
        let nanos = scale(number, unit_nanos)?;
        Some(Duration::new(u64::try_from(nanos / SECOND).ok()?, u32::try_from(nanos % SECOND).ok()?))
    });
    duration.ok_or_else(|| {
        Error::invalid(format!("invalid duration `{text}`: expected seconds or a unit, such as 30, 0.5, 10m, 4h or 7d"))
    })
}

/// Formats a byte count as Ceph does, rounded down: `4 KiB`, `1.5 GiB`.
pub fn format_size(bytes: u64) -> String {
    with_unit(bytes, &["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"], 1024)
}

/// Formats a count with a decimal prefix, rounded down: `999`, `1.5k`, `12M`.
pub fn format_count(count: u64) -> String {
    with_unit(count, &["", "k", "M", "G", "T", "P", "E"], 1000).replace(' ', "")
}

fn with_unit(count: u64, units: &[&str], step: u64) -> String {
    let mut scale = 1u64;
    let mut unit = 0;
    while unit + 1 < units.len() && count / scale >= step {
        scale = scale.saturating_mul(step);
        unit += 1;
    }
    let tenths = u128::from(count) * 10 / u128::from(scale);
    if unit == 0 || tenths >= 100 || tenths % 10 == 0 {
        return format!("{} {}", tenths / 10, units[unit]);
    }
    format!("{}.{} {}", tenths / 10, tenths % 10, units[unit])
}

/// The number and the lower-case unit. `None` if the number has no digit.
fn split_unit(text: &str) -> Option<(&str, String)> {
    let text = text.trim();
    let text = text.strip_prefix('+').unwrap_or(text);
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    number.contains(|c: char| c.is_ascii_digit()).then(|| (number, unit.trim_start().to_ascii_lowercase()))
}

/// Multiplies a decimal number by `unit`. `None` unless the product is a whole number that fits.
fn scale(number: &str, unit: u128) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let divisor = 10u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    let product = format!("{whole}{fraction}").parse::<u128>().ok()?.checked_mul(unit)?;
    product.is_multiple_of(divisor).then_some(product / divisor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_counts_are_formatted_with_units() {
        let shown = [0, 1023, 1024, 1536, 10 << 10, 5 << 30, u64::MAX].map(format_size);
        assert_eq!(shown, ["0 B", "1023 B", "1 KiB", "1.5 KiB", "10 KiB", "5 GiB", "15 EiB"]);
        assert_eq!([999, 1000, 12_345].map(format_count), ["999", "1k", "12k"]);
    }

    #[test]
    fn sizes_are_parsed_or_refused() {
        for (text, size) in [("4096", 4096), ("4k", 4096), ("512 MiB", 512 << 20), (" 1.5G ", 3 << 29), ("0", 0)] {
            assert_eq!(parse_size(text), Ok(size), "{text}");
        }
        for wrong in ["", "G", ".", "4X", "-1", "0.5", "1.2.3K", "16E", "99999999999T", "1,024"] {
            assert!(parse_size(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn durations_are_parsed_or_refused() {
        for (text, millis) in [("30", 30_000), (".5", 500), ("250ms", 250), ("1.5h", 5_400_000), ("1 day", 86_400_000)]
        {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for wrong in ["", "h", "-1", "4x", "inf", "0.0000000001", "99999999999999999999w"] {
            assert!(parse_duration(wrong).is_err(), "{wrong}");
        }
    }
}
