//! Fractions in replies.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Number;

/// A number that is rounded to five decimals, as in Ceph.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Decimal(Number);

impl Decimal {
    /// `numerator / denominator`, or the integer 0 if the denominator is zero.
    pub fn ratio(numerator: u64, denominator: u64) -> Self {
        let (numerator, denominator) = (u128::from(numerator), u128::from(denominator));
        let Some(scaled) = (numerator * 100_000 + denominator / 2).checked_div(denominator) else {
            return Self::default();
        };
        let text = format!("{}.{:05}", scaled / 100_000, scaled % 100_000);
        Self(text.parse().expect("digits around a point are a number"))
    }

    /// Converts a 16.16 fixed-point number.
    pub fn fixed(fixed: u32) -> Self {
        Self::ratio(fixed.into(), 1 << 16)
    }

    pub fn get(&self) -> f64 {
        self.0.as_f64().expect("every JSON number has a nearest float")
    }
}

impl Default for Decimal {
    fn default() -> Self {
        Self(0.into())
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
