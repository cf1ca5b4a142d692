//! Lists of IP subnets in CIDR notation.

use std::{fmt, net::IpAddr, str::FromStr};

use ipnet::IpNet;
use types::{Error, Result};

use crate::CONFIG_TEXT_BYTES_MAX;

/// One or more subnets, written as `10.1.0.0/16,fd00::/64`. The text fits into a configuration value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subnets(Vec<IpNet>);

impl Subnets {
    /// Whether one of the subnets contains the address.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(&address))
    }
}

/// The address is parsed separately, because ipnet accepts leading zeros, which some programs read as octal.
fn parse_subnet(text: &str) -> Option<IpNet> {
    let (address, prefix) = text.trim().split_once('/')?;
    Some(IpNet::new(address.parse().ok()?, prefix.parse().ok()?).ok()?.trunc())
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
        let parts: Vec<String> = self.0.iter().map(IpNet::to_string).collect();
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
