//! The dashboard as its users and operators reach it: where it is, and the password that opens it.
//!
//! Both stand in the monitors' key/value store, so that every manager finds them and a lost manager loses nothing. Of
//! the password only a salted, slow hash is kept:
//!
//! ```text
//! mgr/dashboard/password        pbkdf2-sha256$ROUNDS$SALT$HASH   of the user `admin`; salt and hash are hexadecimal
//! mgr/dashboard/password/NAME   pbkdf2-sha256$ROUNDS$SALT$HASH   of any other user
//! mgr/dashboard/role/NAME       admin                            with another value or none, the user is read-only
//! mgr/dashboard/url             http://HOST:PORT/                of the active manager
//! ```

mod users;

use std::{fmt, num::NonZeroU32};

use platform::random_bytes;
use records::{DASHBOARD_PASSWORD, DASHBOARD_URL};
use ring::pbkdf2;
use types::{Error, Result};

use crate::Cluster;

pub use users::{DashboardRole, DashboardUser};

const SCHEME: &str = "pbkdf2-sha256";
/// OWASP's advice for PBKDF2 with HMAC-SHA-256: a tenth of a second for each guess.
const ROUNDS: u32 = 600_000;
/// The minimum of RFC 8018. Stretching protects passwords that can be guessed, which 120 random bits cannot.
const GENERATED_ROUNDS: u32 = 1000;
/// Most rounds of a stored hash: a wrong record must not keep a manager busy for hours.
const ROUNDS_MAX: u32 = 100 * ROUNDS;
const SALT_BYTES: usize = 16;
const HASH_BYTES: usize = 32;
/// Characters of the shortest password that is taken.
const PASSWORD_CHARACTERS_MIN: usize = 8;
/// Bytes of the longest.
const PASSWORD_BYTES_MAX: usize = 256;
/// Characters of a password that is drawn: 5 bits each.
const DRAWN_CHARACTERS: usize = 24;

/// The salted hash of a password.
///
/// ```
/// let password = client::generate_password()?;
/// let hash = client::PasswordHash::of(&password)?;
/// assert!(hash.matches(&password) && !hash.matches("guessed"));
/// # Ok::<(), client::Error>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct PasswordHash {
    rounds: u32,
    salt: Vec<u8>,
    hash: [u8; HASH_BYTES],
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordHash(hidden)")
    }
}

impl PasswordHash {
    /// Hashes a new password. Takes about 0.1 s of CPU time.
    ///
    /// # Errors
    /// `Invalid` when the password is too short or too long.
    pub fn of(password: &str) -> Result<Self> {
        if password.chars().count() < PASSWORD_CHARACTERS_MIN || password.len() > PASSWORD_BYTES_MAX {
            return Err(Error::invalid(format!(
                "invalid password: expected at least {PASSWORD_CHARACTERS_MIN} characters and at most \
                     {PASSWORD_BYTES_MAX} bytes"
            )));
        }
        Self::with_rounds(password, ROUNDS)
    }

    /// Returns a password of [`generate_password`] and its hash. Takes about a millisecond.
    pub fn generate() -> Result<(String, Self)> {
        let password = generate_password()?;
        let hash = Self::with_rounds(&password, GENERATED_ROUNDS)?;
        Ok((password, hash))
    }

    fn with_rounds(password: &str, rounds: u32) -> Result<Self> {
        let salt = random_bytes::<SALT_BYTES>()?.to_vec();
        let hash = stretch(password, &salt, rounds);
        Ok(Self { rounds, salt, hash })
    }

    /// Verifies a password. Takes as long as hashing it.
    pub fn matches(&self, password: &str) -> bool {
        if password.len() > PASSWORD_BYTES_MAX {
            return false;
        }
        let hash = stretch(password, &self.salt, self.rounds);
        // Every byte is looked at, so that the time says nothing of where they differ.
        hash.iter().zip(&self.hash).fold(0, |differing, (one, other)| differing | (one ^ other)) == 0
    }

    /// Secret bytes that change whenever the password is set, for deriving session keys.
    pub fn fingerprint(&self) -> &[u8] {
        &self.hash
    }

    /// Encodes the hash in its stored form, `pbkdf2-sha256$ROUNDS$SALT$HASH`.
    pub fn to_text(&self) -> String {
        format!("{SCHEME}${}${}${}", self.rounds, hex::encode(&self.salt), hex::encode(self.hash))
    }

    /// Parses the stored form.
    ///
    /// # Errors
    /// `Damaged` when the text is malformed.
    pub fn parse(text: &str) -> Result<Self> {
        let understood = || {
            let mut parts = text.split('$');
            let (scheme, rounds) = (parts.next()?, parts.next()?.parse().ok()?);
            let (salt, hash) = (hex::decode(parts.next()?).ok()?, hex::decode(parts.next()?).ok()?);
            let is_known = scheme == SCHEME && (1..=ROUNDS_MAX).contains(&rounds) && parts.next().is_none();
            is_known.then_some(Self { rounds, salt, hash: hash.try_into().ok()? })
        };
        let damaged = || {
            Error::damaged(format!(
                "invalid {}: expected a {SCHEME} hash; set a new password with `ika dashboard password`",
                &*records::Key::from(DASHBOARD_PASSWORD)
            ))
        };
        understood().ok_or_else(damaged)
    }
}

/// Generates a random password of 24 characters (120 bits).
pub fn generate_password() -> Result<String> {
    // 32 characters, none of which looks like another.
    const CHARACTERS: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
    let bytes = random_bytes::<DRAWN_CHARACTERS>()?;
    Ok(bytes.iter().map(|byte| char::from(CHARACTERS[usize::from(byte % 32)])).collect())
}

impl Cluster {
    /// The password hash of the dashboard user `admin`, or `None` if no password is set.
    pub async fn dashboard_password(&self) -> Result<Option<PasswordHash>> {
        self.record(DASHBOARD_PASSWORD).text().await?.map(|text| PasswordHash::parse(&text)).transpose()
    }

    /// Sets the password of the user `admin`. Sessions that were opened with the previous password end within seconds.
    pub async fn set_dashboard_password(&self, hash: &PasswordHash) -> Result<()> {
        self.record(DASHBOARD_PASSWORD).set_text(hash.to_text()).await
    }

    /// The URL of the active manager's dashboard, or `None` if no manager has served one.
    pub async fn dashboard_url(&self) -> Result<Option<String>> {
        self.record(DASHBOARD_URL).text().await
    }

    /// Publishes the dashboard URL. Called by the active manager.
    pub async fn set_dashboard_url(&self, url: &str) -> Result<()> {
        self.record(DASHBOARD_URL).set_text(url.to_owned()).await
    }
}

/// On a CPU without SHA instructions, ring's vector code is faster than the `sha2` crate.
fn stretch(password: &str, salt: &[u8], rounds: u32) -> [u8; HASH_BYTES] {
    let rounds = NonZeroU32::new(rounds).expect("every hash has at least one round");
    let mut hash = [0; HASH_BYTES];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, rounds, salt, password.as_bytes(), &mut hash);
    hash
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_known_by_its_hash_alone() {
        let hash = PasswordHash::of("correct horse").unwrap();
        let stored = PasswordHash::parse(&hash.to_text()).unwrap();
        assert_eq!(stored, hash);
        assert!(stored.matches("correct horse") && !stored.matches("correct horsf") && !stored.matches(""));
        assert!(!hash.to_text().contains("horse") && !format!("{hash:?}").contains('$'));
        assert_ne!(PasswordHash::of("correct horse").unwrap(), hash, "each has its own salt");
    }

    #[test]
    fn only_a_generated_password_has_few_rounds() {
        let (password, hash) = PasswordHash::generate().unwrap();
        let stored = PasswordHash::parse(&hash.to_text()).unwrap();
        assert!(stored.matches(&password) && !stored.matches(&password[1..]));
        assert_eq!((password.len(), stored.rounds), (24, 1000));
        assert_eq!(PasswordHash::of(&password).unwrap().rounds, 600_000);
    }

    #[test]
    fn bounds_and_damage_are_refused() {
        assert!(PasswordHash::of("seven77").is_err() && PasswordHash::of("eight888").is_ok());
        assert!(PasswordHash::of(&"x".repeat(PASSWORD_BYTES_MAX + 1)).is_err());
        let text = PasswordHash::of("correct horse").unwrap().to_text();
        for wrong in [text.replace("sha256", "sha1"), text.replace("600000", "0"), format!("{text}00"), String::new()] {
            assert_eq!(PasswordHash::parse(&wrong).unwrap_err().kind, types::ErrorKind::Damaged, "{wrong}");
        }
    }

    /// RFC 7914, section 11: the test vector for PBKDF2-HMAC-SHA-256 with 80,000 rounds, its first half.
    #[test]
    fn the_hash_is_the_standard_one() {
        let hash = stretch("Password", b"NaCl", 80_000);
        assert_eq!(hex::encode(hash), "4ddcd8f60b98be21830cee5ef22701f9641a4418d04c0414aeff08876b34ab56");
    }

    #[test]
    fn drawn_passwords_differ() {
        let (one, other) = (generate_password().unwrap(), generate_password().unwrap());
        assert!(one != other && one.len() == DRAWN_CHARACTERS);
    }
}
