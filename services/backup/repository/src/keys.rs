//! Key files, which hold the master key under a passphrase, and the repository's `config`.

use backup_cipher::Cipher;
use platform::random_bytes;
use serde::{Deserialize, Serialize};
use types::{Error, Result};

use crate::{
    Id, Timestamp,
    repository::{from_json, to_json},
    tree::Base64,
};

/// The cost of new keys: 64 MiB of memory.
const SCRYPT_N: u64 = if cfg!(test) { 16 } else { 1 << 16 };
/// Limits of what a key file may demand: the memory, and the number of passes over it.
const SCRYPT_BYTES_MAX: u64 = 1 << 30;
const SCRYPT_P_MAX: u32 = 64;

#[derive(Serialize, Deserialize)]
pub(crate) struct KeyFile {
    created: Timestamp,
    #[serde(default)]
    username: String,
    #[serde(default)]
    hostname: String,
    kdf: String,
    #[serde(rename = "N")]
    n: u64,
    r: u32,
    p: u32,
    salt: Base64,
    data: Base64,
}

#[derive(Serialize, Deserialize)]
struct MasterKey {
    mac: MacKey,
    encrypt: Base64,
}

#[derive(Serialize, Deserialize)]
struct MacKey {
    k: Base64,
    r: Base64,
}

impl KeyFile {
    pub fn new(master: &Cipher, passphrase: &str, created: Timestamp) -> Result<Self> {
        let mut file = Self {
            created,
            username: "ika".to_owned(),
            hostname: String::new(),
            kdf: "scrypt".to_owned(),
            n: SCRYPT_N,
            r: 8,
            p: 1,
            salt: Base64(random_bytes::<64>()?.into()),
            data: Base64::default(),
        };
        let mac = MacKey { k: Base64(master.mac_k.into()), r: Base64(master.mac_r.into()) };
        let master = to_json(&MasterKey { mac, encrypt: Base64(master.encrypt.into()) });
        file.data = Base64(file.derive(passphrase)?.seal(&master)?);
        Ok(file)
    }

    /// `None` if the passphrase is not that of this file.
    pub fn open(&self, passphrase: &str) -> Result<Option<Cipher>> {
        let Ok(json) = self.derive(passphrase)?.open(&self.data.0) else { return Ok(None) };
        let MasterKey { mac, encrypt } = from_json(&json)?;
        match (encrypt.0.try_into(), mac.k.0.try_into(), mac.r.0.try_into()) {
            (Ok(encrypt), Ok(mac_k), Ok(mac_r)) => Ok(Some(Cipher { encrypt, mac_k, mac_r })),
            _ => Err(Error::damaged("the master key has the wrong length")),
        }
    }

    pub fn parameters(&self) -> Result<scrypt::Params> {
        let Self { kdf, n, r, p, .. } = self;
        let is_supported = kdf == "scrypt"
            && n.is_power_of_two()
            && n.saturating_mul(128 * u64::from(*r)) <= SCRYPT_BYTES_MAX
            && *r <= 1024
            && *p <= SCRYPT_P_MAX;
        let log_n = u8::try_from(n.trailing_zeros()).ok().filter(|_| is_supported);
        log_n.and_then(|log_n| scrypt::Params::new(log_n, *r, *p).ok()).ok_or_else(|| {
            Error::damaged(format!("unsupported key derivation `{kdf:.20}` with N={n}, r={r} and p={p}"))
        })
    }

    fn derive(&self, passphrase: &str) -> Result<Cipher> {
        let mut key = [0; 64];
        scrypt::scrypt(passphrase.as_bytes(), &self.salt.0, &self.parameters()?, &mut key)
            .expect("scrypt can produce 64 bytes");
        Ok(Cipher::new(&key))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Config {
    pub version: u32,
    pub id: Id,
    /// Only restic uses this, for its own backups into the repository.
    chunker_polynomial: String,
}

impl Config {
    pub const VERSION: u32 = 2;

    pub fn generate() -> Result<Self> {
        loop {
            let polynomial = (u64::from_ne_bytes(random_bytes()?) % (1 << DEGREE)) | (1 << DEGREE) | 1;
            if is_irreducible(polynomial) {
                let chunker_polynomial = format!("{polynomial:x}");
                return Ok(Self { version: Self::VERSION, id: Id(random_bytes()?), chunker_polynomial });
            }
        }
    }
}

/// The degree of restic's chunker polynomials. It is prime.
const DEGREE: u32 = 53;

/// Rabin's test over GF(2): the polynomial has no root, and divides x^(2^53) - x.
fn is_irreducible(polynomial: u64) -> bool {
    let square = |value: u64| {
        (0..DEGREE).rev().fold(0, |product: u64, bit| {
            let doubled = product << 1;
            (doubled ^ ((doubled >> DEGREE) * polynomial)) ^ (((value >> bit) & 1) * value)
        })
    };
    polynomial & 1 == 1 && polynomial.count_ones() % 2 == 1 && (0..DEGREE).fold(2, |power, _| square(power)) == 2
}
