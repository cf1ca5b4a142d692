//! The forms of `mon_host`: addresses, host names, and address vectors such as `[v2:HOST:3300/0,v1:HOST:6789/0]`.

use std::net::{Ipv6Addr, SocketAddr, ToSocketAddrs};

use crate::{Error, Result};

const PORT_DEFAULT: u16 = 3300;
const MONITORS_MAX: usize = 256;

/// A host name or IP address, and a port.
pub(super) type Endpoint<'a> = (&'a str, u16);

pub(super) fn parse(list: &str) -> Result<Vec<Endpoint<'_>>> {
    let mut endpoints = Vec::new();
    for item in split(list) {
        let vector = item.strip_prefix('[').and_then(|item| item.strip_suffix(']'));
        let members = vector.filter(|inside| !is_ipv6(inside)).map_or_else(|| vec![item], split);
        // The members of a vector are one monitor, and an ika monitor has only one port.
        let has_current = members.iter().any(|member| !member.starts_with("v1:"));
        for member in members.into_iter().filter(|member| !has_current || !member.starts_with("v1:")) {
            let invalid = || {
                Error::invalid(format!("invalid monitor address `{member}`: expected HOST, HOST:PORT or [IPV6]:PORT"))
            };
            endpoints.push(endpoint(member).ok_or_else(invalid)?);
        }
    }
    if !(1..=MONITORS_MAX).contains(&endpoints.len()) {
        return Err(Error::invalid(format!("invalid mon_host: expected 1 to {MONITORS_MAX} addresses")));
    }
    Ok(endpoints)
}

/// Splits at the commas, semicolons and spaces that are outside brackets.
fn split(list: &str) -> Vec<&str> {
    let mut depth = 0_usize;
    let is_separator = |letter: char| {
        match letter {
            '[' => depth += 1,
            ']' => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth == 0 && (letter.is_whitespace() || matches!(letter, ',' | ';'))
    };
    list.split(is_separator).filter(|item| !item.is_empty()).collect()
}

fn is_ipv6(text: &str) -> bool {
    text.parse::<Ipv6Addr>().is_ok()
}

fn endpoint(text: &str) -> Option<Endpoint<'_>> {
    let text = ["v1:", "v2:", "any:"].iter().find_map(|protocol| text.strip_prefix(protocol)).unwrap_or(text);
    let text = match text.split_once('/') {
        Some((address, nonce)) => nonce.parse::<u32>().ok().map(|_| address)?,
        None => text,
    };
    let (host, port) = match text.strip_prefix('[') {
        Some(bracketed) => bracketed.split_once(']').filter(|(host, _)| is_ipv6(host))?,
        None if is_ipv6(text) => (text, ""),
        None => {
            let is_name = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '.' | '-' | '_');
            text.split_at(text.find(|letter| !is_name(letter)).unwrap_or(text.len()))
        }
    };
    let port = if port.is_empty() { 0 } else { port.strip_prefix(':')?.parse().ok()? };
    (!host.is_empty()).then_some((host, if port == 0 { PORT_DEFAULT } else { port }))
}

/// Looks up the host names. One monitor is enough to connect, so this fails only if no name can be resolved.
pub(super) fn resolve(endpoints: &[Endpoint<'_>]) -> Result<Vec<SocketAddr>> {
    let (mut addresses, mut failure) = (Vec::new(), None);
    for endpoint in endpoints {
        match endpoint.to_socket_addrs() {
            Ok(found) => addresses.extend(found),
            Err(error) => failure = Some(Error::not_found(format!("cannot resolve monitor `{}`: {error}", endpoint.0))),
        }
    }
    match failure {
        Some(error) if addresses.is_empty() => Err(error),
        _ => Ok(addresses),
    }
}
