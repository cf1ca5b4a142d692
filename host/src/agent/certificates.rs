//! Checks the validity period of the TLS certificates that the options of a host's daemons name.

use std::{fs, path::Path};

use base64::{Engine, engine::general_purpose::STANDARD};
use time::{PrimitiveDateTime, macros::format_description};

use crate::directory::{
    folder::Folder,
    plan::{daemons, options_of},
};

const OPTION: &str = "--tls-cert";
/// Seconds before its end at which a certificate is reported. A short-lived one is reported for its last sixth.
const NOTICE_SECONDS_MAX: i64 = 14 * 86_400;

const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xa0;
const UTC_TIME: u8 = 0x17;

/// One line for each daemon whose certificate is invalid at this cluster time, or soon will be.
pub(crate) fn certificate_problems(folder: &Folder, now_ms: u64) -> Vec<String> {
    let mut problems = Vec::new();
    for daemon in daemons(folder) {
        let options = options_of(folder, &daemon);
        let Some(path) = certificate_path(&options) else { continue };
        let problem = match fs::read_to_string(path) {
            Ok(text) => problem_of(&text, (now_ms / 1000).cast_signed()),
            Err(error) => Some(format!("cannot be read: {error}")),
        };
        problems
            .extend(problem.map(|problem| format!("the certificate {} of {} {problem}", path.display(), daemon.name)));
    }
    problems
}

fn certificate_path(options: &[String]) -> Option<&Path> {
    let value = |(index, word): (usize, &String)| match word.strip_prefix(OPTION)? {
        "" => Some((index + 1, 0)),
        rest => rest.starts_with('=').then_some((index, OPTION.len() + 1)),
    };
    let (index, start) = options.iter().enumerate().find_map(value)?;
    Some(Path::new(&options.get(index)?[start..]))
}

/// What is wrong with the first certificate of a PEM file, which is the server's own. `now` is in seconds since 1970.
fn problem_of(pem: &str, now: i64) -> Option<String> {
    let Some(period) = validity(pem) else { return Some("is not an X.509 certificate in PEM format".to_owned()) };
    let [start, end] = period.map(|time| time.assume_utc().unix_timestamp());
    let [first_day, last_day] = period.map(PrimitiveDateTime::date);
    if now > end {
        Some(format!("expired on {last_day}"))
    } else if now < start {
        Some(format!("is not valid before {first_day}"))
    } else {
        (end - now < ((end - start) / 6).min(NOTICE_SECONDS_MAX)).then(|| format!("expires on {last_day}"))
    }
}

/// `notBefore` and `notAfter` (RFC 5280, section 4.1).
fn validity(pem: &str) -> Option<[PrimitiveDateTime; 2]> {
    let (_, rest) = pem.split_once("-----BEGIN CERTIFICATE-----")?;
    let der = STANDARD.decode(rest.split('-').next()?.split_whitespace().collect::<String>()).ok()?;
    let (_, certificate) = elements(&der).next().filter(|(tag, _)| *tag == SEQUENCE)?;
    let (_, signed) = elements(certificate).next()?;
    // The serial number, the signature algorithm and the issuer come first.
    let (_, period) = elements(signed).filter(|(tag, _)| *tag != VERSION).nth(3)?;
    let mut times = elements(period).map(parse_time);
    Some([times.next()??, times.next()??])
}

fn parse_time((tag, content): (u8, &[u8])) -> Option<PrimitiveDateTime> {
    let text = std::str::from_utf8(content).ok()?;
    let century = match tag {
        UTC_TIME if text < "50" => "20",
        UTC_TIME => "19",
        _ => "",
    };
    let format = format_description!("[year][month][day][hour][minute][second]Z");
    PrimitiveDateTime::parse(&format!("{century}{text}"), format).ok()
}

/// The tags and contents of consecutive DER elements, up to the first that is incomplete.
fn elements(mut der: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (&[tag, first], rest) = der.split_first_chunk()?;
        let (length, rest) = if first < 0x80 {
            (usize::from(first), rest)
        } else {
            let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
            let push = |length: usize, digit: &u8| Some(length.checked_mul(256)? | usize::from(*digit));
            (digits.iter().try_fold(0, push)?, rest)
        };
        let content;
        (content, der) = rest.split_at_checked(length)?;
        Some((tag, content))
    })
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    /// Valid for 90 days.
    const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----
MIIBLDCB36ADAgECAhRFYEB48ox8y49Hg+x1OjTQOkyYpjAFBgMrZXAwDDEKMAgG
A1UEAwwBYTAeFw0yNjEyMzEwNzE3MzdaFw0yNzAzMzEwNzE3MzdaMAwxCjAIBgNV
BAMMAWEwKjAFBgMrZXADIQCUMzSPLa3H3WjJrTwP2Tee3sDgWHb3Vq+PaJoDfZKy
OKNTMFEwHQYDVR0OBBYEFLnDI8yHmxSuBo1XIxC7vVPMdZm/MB8GA1UdIwQYMBaA
FLnDI8yHmxSuBo1XIxC7vVPMdZm/MA8GA1UdEwEB/wQFMAMBAf8wBQYDK2VwA0EA
WPZqnLd3QjkGRD9ocHTmeygSrGijJLYBLjjFOMSNEnBCVtj3jeVrInmrSzbYrOdQ
kLghJbnq7B19lsMCVbk5Dg==
-----END CERTIFICATE-----
";

    #[test]
    fn a_certificate_is_reported_before_and_after_its_end() {
        for (now, expected) in [
            (datetime!(2026-12-31 7:17:36 UTC), Some("is not valid before 2026-12-31")),
            (datetime!(2027-03-17 7:17:37 UTC), None),
            (datetime!(2027-03-17 7:17:38 UTC), Some("expires on 2027-03-31")),
            (datetime!(2027-03-31 7:17:38 UTC), Some("expired on 2027-03-31")),
        ] {
            assert_eq!(problem_of(CERTIFICATE, now.unix_timestamp()).as_deref(), expected, "{now}");
        }
        assert_eq!(parse_time((0x18, b"21000101000000Z")), Some(datetime!(2100-01-01 0:00)));
    }

    #[test]
    fn a_truncated_file_is_no_certificate() {
        for length in 0..CERTIFICATE.find("==").unwrap() {
            assert_eq!(validity(&CERTIFICATE[..length]), None, "{length}");
        }
    }

    #[test]
    fn the_option_has_two_forms() {
        for line in ["--tls-key /k --tls-cert /c", "--tls-certificates /other --tls-cert=/c"] {
            let options: Vec<String> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(certificate_path(&options), Some(Path::new("/c")));
        }
        assert_eq!(certificate_path(&[OPTION.to_owned()]), None);
    }
}
