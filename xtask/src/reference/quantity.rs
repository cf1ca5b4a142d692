//! Evaluates the expression of a constant, and writes the value with the unit that its name or its type gives.

use anyhow::{Context, Result, bail};

/// The units of a quantity, the largest first, each with its size and its singular and plural names.
type Units = [(u64, &'static str, &'static str)];

const BYTES: &Units = &[
    (1 << 60, "EiB", "EiB"),
    (1 << 40, "TiB", "TiB"),
    (1 << 30, "GiB", "GiB"),
    (1 << 20, "MiB", "MiB"),
    (1 << 10, "KiB", "KiB"),
    (1, "byte", "bytes"),
];
const MILLISECONDS: &Units = &[
    (86_400_000, "day", "days"),
    (3_600_000, "hour", "hours"),
    (60_000, "minute", "minutes"),
    (1000, "s", "s"),
    (1, "ms", "ms"),
];

/// The expression of another constant of the same file, by its name.
pub(super) type Constants<'a> = &'a dyn Fn(&str) -> Option<&'a str>;

/// The value of the constant `name`, as the manual shows it.
pub(super) fn show(name: &str, expression: &str, constants: Constants<'_>) -> Result<String> {
    if let Some((least, most)) = expression.split_once("..=") {
        return Ok(format!("{} to {}", show(name, least, constants)?, show(name, most, constants)?));
    }
    if let Some((_, fields)) = expression.strip_suffix(" }").and_then(|literal| literal.split_once(" { ")) {
        let fields = fields.split(", ").map(|field| {
            let (name, expression) = field.split_once(": ").with_context(|| format!("invalid field `{field}`"))?;
            show(&name.to_uppercase(), expression, constants)
        });
        return Ok(fields.collect::<Result<Vec<_>>>()?.join(", or "));
    }
    if let Some(seconds) = expression.strip_prefix("Duration::from_secs(").and_then(|rest| rest.strip_suffix(')')) {
        return show("SECONDS", seconds, constants);
    }
    let value = evaluate(expression, constants)?;
    let has = |word| name.split('_').any(|part| part == word);
    Ok(if has("BYTES") || name.starts_with("SIZE_") {
        with_unit(value, BYTES)
    } else if has("SECONDS") {
        with_unit(value * 1000, MILLISECONDS)
    } else if has("MS") {
        with_unit(value, MILLISECONDS)
    } else {
        grouped(value)
    })
}

/// Takes products and left shifts of numbers and constants.
fn evaluate(expression: &str, constants: Constants<'_>) -> Result<u64> {
    if let Some((value, bits)) = expression.split_once(" << ") {
        return Ok(evaluate(value, constants)? << evaluate(bits, constants)?);
    }
    if let Some((left, right)) = expression.split_once(" * ") {
        return Ok(evaluate(left, constants)? * evaluate(right, constants)?);
    }
    match (expression.replace('_', "").parse(), constants(expression)) {
        (Ok(number), _) => Ok(number),
        (Err(_), Some(other)) => evaluate(other, constants),
        (Err(_), None) => bail!("cannot evaluate `{expression}`: expected a number or a constant of the same file"),
    }
}

/// Uses the largest unit that gives a whole number, so that no limit is rounded.
fn with_unit(value: u64, units: &Units) -> String {
    let (size, one, many) = units.iter().find(|unit| value.is_multiple_of(unit.0)).expect("the last unit is 1");
    format!("{} {}", grouped(value / size), if value == *size { one } else { many })
}

fn grouped(value: u64) -> String {
    if value < 1000 { value.to_string() } else { format!("{},{:03}", grouped(value / 1000), value % 1000) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn constants<'a>(name: &str) -> Option<&'a str> {
        (name == "DAY_MS").then_some("24 * 3_600_000")
    }

    #[test]
    fn values_are_exact_and_have_their_units() -> Result<()> {
        for (name, expression, expected) in [
            ("PARTS_MAX", "1_000_020", "1,000,020"),
            ("POOL_SIZE_MAX", "10", "10"),
            ("SIZE_MAX", "1 << 60", "1 EiB"),
            ("TARGET_BYTES_MAX", "4095", "4,095 bytes"),
            ("UNIT_BYTES", "4 << 10..=1 << 20", "4 KiB to 1 MiB"),
            ("AGE_MS_MAX", "35 * DAY_MS", "35 days"),
            ("SKEW_SECONDS_MAX", "60", "1 minute"),
            ("WAIT_MAX", "Duration::from_secs(90)", "90 s"),
            ("GROUP_MAX", "Usage { keys: 5, bytes: 2 << 20 }", "5, or 2 MiB"),
        ] {
            assert_eq!(show(name, expression, &constants)?, expected);
        }
        Ok(())
    }

    #[test]
    fn an_expression_that_is_not_understood_is_refused() {
        for expression in ["1 + 2", "(1 << 2) * 3", "other::MAX", "Duration::from_mins(1)"] {
            assert!(show("MAX", expression, &constants).is_err(), "{expression}");
        }
    }
}
