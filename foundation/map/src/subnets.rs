//! Lists of IP subnets in CIDR notation.

use std::{fmt, net::IpAddr, str::FromStr};

use types::{Error, Result};

use crate::CONFIG_TEXT_BYTES_MAX;

/// One or more subnets, written as `10.1.0.0/16,fd00::/64`. The text fits into a configuration value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subnets(Vec<(IpAddr, u32)>);

impl Subnets {
    /// Whether one of the subnets contains the address.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|(network, prefix)| network_of(address, *prefix) == Some(*network))
    }
}

/// The address without its host bits, or `None` if the prefix is longer than the address.
fn network_of(address: IpAddr, prefix: u32) -> Option<IpAddr> {
    Some(match address {
        IpAddr::V4(address) => {
            let mask = u32::MAX.checked_shl(u32::BITS.checked_sub(prefix)?).unwrap_or(0);
            (address.to_bits() & mask).to_be_bytes().into()
        }
        IpAddr::V6(address) => {
            let mask = u128::MAX.checked_shl(u128::BITS.checked_sub(prefix)?).unwrap_or(0);
            (address.to_bits() & mask).to_be_bytes().into()
        }
    })
}

fn parse_subnet(text: &str) -> Option<(IpAddr, u32)> {
    let (address, prefix) = text.trim().split_once('/')?;
    let prefix = prefix.parse().ok()?;
    Some((network_of(address.parse().ok()?, prefix)?, prefix))
}

impl FromStr for Subnets {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let invalid = |part| {
            Error::invalid(format!("invalid subnet `{part}`: expected CIDR notation, such as 10.1.0.0/16 or fd00::/64"))
        };
        let subnets = text.split(',').map(|part| parse_subnet(part).ok_or_else(|| invalid(part)));
        let subnets = Self(subnets.collect::<Result<_>>()?);
        let bytes = subnets.to_string().len();
        if bytes > CONFIG_TEXT_BYTES_MAX {
            return Err(Error::invalid(format!(
                "the list of subnets has {bytes} bytes; the limit is {CONFIG_TEXT_BYTES_MAX}"
            )));
        }
        Ok(subnets)
    }
}

impl fmt::Display for Subnets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: Vec<String> = self.0.iter().map(|(network, prefix)| format!("{network}/{prefix}")).collect();
        f.write_str(&parts.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subnets_are_canonical_and_match_their_own_family() {
        let subnets: Subnets = "10.1.3.7/23, FD00::1/64".parse().unwrap();
        assert_eq!(subnets.to_string(), "10.1.2.0/23,fd00::/64");
        let contains = |text: &str| subnets.contains(text.parse().unwrap());
        assert!(["10.1.2.0", "10.1.3.255", "fd00::9"].into_iter().all(contains));
        assert!(!["10.1.1.255", "10.1.4.0", "fd00:0:0:1::", "a01:200::"].into_iter().any(contains));
        assert_eq!("10.0.0.1/0,::1/128".parse::<Subnets>().unwrap().to_string(), "0.0.0.0/0,::1/128");
    }

    #[test]
    fn malformed_and_long_lists_are_refused() {
        assert!(["10.0.0.0/8"; 23].join(",").parse::<Subnets>().is_ok());
        for text in ["", "10.0.0.0", "10.0.0.0/33", "::/129", "eth0/8", "10.0.0.0/8,", &["10.0.0.0/8"; 24].join(",")] {
            assert!(text.parse::<Subnets>().is_err(), "{text}");
        }
    }
}
