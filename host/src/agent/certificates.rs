//! Checks the TLS certificates that the options of a host's daemons name: that they load, and their validity period.
//!
//! Files that do not load are reported once they have been unchanged for 30 s. If the agent may not read the key, it
//! checks only the validity period.

use std::{
    fs::{self, File},
    io::ErrorKind,
    os::unix::fs::MetadataExt,
    path::Path,
};

use anyhow::Result;
use base64::{Engine, engine::general_purpose::STANDARD};
use client::read_text_file;
use telemetry::clock::wall_clock_milliseconds;
use x509_cert::{
    certificate::{CertificateInner, Raw},
    der::{DateTime, Decode},
};

use crate::directory::{
    folder::Folder,
    plan::{daemons, options_of},
};

/// Loads a certificate chain, its key and the optional client authorities as a daemon does at its start.
pub type CertificateLoader = fn(&Path, &Path, Option<&Path>) -> Result<()>;

const OPTION: &str = "--tls-cert";
/// For how many seconds after a change the files may fail to load, because a renewal replaces them one by one.
const RENEWAL_SECONDS: u64 = 30;
/// Seconds before its end at which a certificate is reported. A short-lived one is reported for its last sixth.
const NOTICE_SECONDS_MAX: i64 = 14 * 86_400;

/// One line for each daemon whose certificate does not load, is invalid at this cluster time, or soon will be.
pub(crate) fn certificate_problems(folder: &Folder, loader: Option<CertificateLoader>, now_ms: u64) -> Vec<String> {
    let host_now = (wall_clock_milliseconds() / 1000).cast_signed();
    let mut problems = Vec::new();
    for daemon in daemons(folder) {
        let options = options_of(folder, &daemon);
        let Some(path) = path_option(&options, OPTION) else { continue };
        if let Some(error) = loader.and_then(|loader| load_problem(loader, path, &options, host_now)) {
            problems.push(format!("{} could not start again: {error}", daemon.name));
        } else if let Some(problem) = file_problem(path, (now_ms / 1000).cast_signed()) {
            problems.push(format!("the certificate {} of {} {problem}", path.display(), daemon.name));
        }
    }
    problems
}

fn path_option<'o>(options: &'o [String], name: &str) -> Option<&'o Path> {
    let value = |(index, word): (usize, &String)| match word.strip_prefix(name)? {
        "" => Some((index + 1, 0)),
        rest => rest.starts_with('=').then_some((index, name.len() + 1)),
    };
    let (index, start) = options.iter().enumerate().find_map(value)?;
    Some(Path::new(&options.get(index)?[start..]))
}

/// Why the daemon would not start with its files. `host_now` is in seconds since 1970, by the clock of the files.
fn load_problem(loader: CertificateLoader, chain: &Path, options: &[String], host_now: i64) -> Option<String> {
    let key = path_option(options, "--tls-key").unwrap_or(chain);
    let authorities = path_option(options, "--tls-client-ca");
    let error = loader(chain, key, authorities).err()?;
    let is_inconclusive = |file: &Path| {
        // The daemon may run as another user, which can read the file.
        let is_denied = File::open(file).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied);
        // A rename or a new link keeps the modification time, but not the change time.
        let mut changes = [fs::metadata(file), fs::symlink_metadata(file)].into_iter().flatten();
        is_denied || changes.any(|metadata| metadata.ctime().abs_diff(host_now) < RENEWAL_SECONDS)
    };
    let is_certain = ![chain, key].into_iter().chain(authorities).any(is_inconclusive);
    is_certain.then(|| format!("{error:#}"))
}

fn file_problem(chain: &Path, now: i64) -> Option<String> {
    match read_text_file(chain) {
        Ok(text) => problem_of(&text, now),
        Err(error) => Some(format!("cannot be read: {error}")),
    }
}

/// What is wrong with the first certificate of a PEM file, which is the server's own. `now` is in seconds since 1970.
fn problem_of(pem: &str, now: i64) -> Option<String> {
    let Some(period) = validity(pem) else { return Some("is not an X.509 certificate in PEM format".to_owned()) };
    let [start, end] = period.map(|time| time.unix_duration().as_secs().cast_signed());
    let [first_day, last_day] = period.map(|time| format!("{}-{:02}-{:02}", time.year(), time.month(), time.day()));
    if now > end {
        Some(format!("expired on {last_day}"))
    } else if now < start {
        Some(format!("is not valid before {first_day}"))
    } else {
        (end - now < ((end - start) / 6).min(NOTICE_SECONDS_MAX)).then(|| format!("expires on {last_day}"))
    }
}

/// `notBefore` and `notAfter` (RFC 5280, section 4.1).
fn validity(pem: &str) -> Option<[DateTime; 2]> {
    let pem = types::separate_pem_blocks(pem);
    let lines = pem.lines().skip_while(|line| !line.starts_with("-----BEGIN CERTIFICATE-----")).skip(1);
    let body: String = lines.take_while(|line| !line.starts_with('-')).flat_map(str::split_whitespace).collect();
    let der = STANDARD.decode(body).ok()?;
    // `Raw` accepts the long serial numbers that TLS clients accept.
    let certificate = CertificateInner::<Raw>::from_der(&der).ok()?;
    let period = certificate.tbs_certificate().validity();
    Some([period.not_before.to_date_time(), period.not_after.to_date_time()])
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
    }

    #[test]
    fn a_long_serial_number_and_an_end_after_2049_are_accepted() {
        let certificate = "-----BEGIN CERTIFICATE-----
MIIBMjCB5aADAgECAhh6enp6enp6enp6enp6enp6enp6enp6enowBQYDK2VwMAwx
CjAIBgNVBAMMAWEwIBcNMjcwMTAyMDk1NTA5WhgPMjEwMDEyMDUwOTU1MDlaMAwx
CjAIBgNVBAMMAWEwKjAFBgMrZXADIQBMfZ/MG5SYhfaIYByoE0Nt4tjCVI/9pA4Z
dLU07pvi+6NTMFEwHQYDVR0OBBYEFC+JpJ0/oNS2sPOQMv3uiEQ1MSn8MB8GA1Ud
IwQYMBaAFC+JpJ0/oNS2sPOQMv3uiEQ1MSn8MA8GA1UdEwEB/wQFMAMBAf8wBQYD
K2VwA0EAIuRLgpn6xbONVEA89xld02suhTZg+RPRAIQxKVzvRVQWR1YKOuY0zx/k
0lS+pd0s3f9bJtrWLsmCAiuqOhFmAA==
-----END CERTIFICATE-----";
        assert_eq!(validity(certificate).unwrap().map(|time| time.year()), [2027, 2100]);
    }

    #[test]
    fn a_truncated_file_is_no_certificate() {
        for length in 0..CERTIFICATE.find("==").unwrap() {
            assert_eq!(validity(&CERTIFICATE[..length]), None, "{length}");
        }
    }

    #[test]
    fn a_file_may_be_utf16_and_have_comments() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = format!("\u{feff}# -----BEGIN CERTIFICATE-----\n# old\n{CERTIFICATE}");
        fs::write(file.path(), text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>()).unwrap();
        assert_eq!(file_problem(file.path(), datetime!(2027-01-04 0:00 UTC).unix_timestamp()), None);
    }

    #[test]
    fn files_that_do_not_load_are_reported_after_the_time_for_a_renewal() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let changed = fs::metadata(file.path()).unwrap().ctime();
        let loader: CertificateLoader = |_, key, _| Err(anyhow::anyhow!("wrong key {}", key.display()));
        let problem = |now| load_problem(loader, file.path(), &["--tls-key=/absent.key".to_owned()], now);
        assert_eq!(problem(changed + 29), None);
        assert_eq!(problem(changed + 30).unwrap(), "wrong key /absent.key");
    }

    #[test]
    fn the_option_has_two_forms() {
        for line in ["--tls-key /k --tls-cert /c", "--tls-certificates /other --tls-cert=/c"] {
            let options: Vec<String> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(path_option(&options, OPTION), Some(Path::new("/c")));
        }
        assert_eq!(path_option(&[OPTION.to_owned()], OPTION), None);
    }
}
