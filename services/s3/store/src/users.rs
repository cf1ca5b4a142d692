//! Users and their keys: records of the table `users`.
//!
//! ```text
//! u<name>     User
//! p<name>     Profile
//! r<name>     UserState, since release 4; it outlives the user
//! k<access>   Key
//! x<access>   Key that is inactive
//! ```
//! IAM accounts and the indexes use other keys of the same table.

use client::{
    Error, ErrorKind, Object, Result,
    classes::s3_index::{decode, encode},
};
use futures::future::BoxFuture;
pub use platform::random_bytes;
use serde::{Deserialize, Serialize};

use crate::{
    accounts::{self, Accounts},
    buckets::pair_key,
    directory::{ATTEMPTS_MAX, Claim, Directory, contended, record_key},
    pools::all_entries,
    table::{BARRIER, Change, Entries},
};

/// Bytes in a user's name.
pub(crate) const NAME_BYTES_MAX: usize = 64;
/// Access keys of a user of `ika s3 user`.
const KEYS_MAX: usize = 16;
/// Characters of an access key, as AWS's have.
const ACCESS_CHARACTERS: usize = 20;
/// Characters of a secret, as AWS's have: 200 bits and more.
const SECRET_CHARACTERS: usize = 40;
/// Characters of a given access key or secret, of a display name and of an e-mail address.
const GIVEN_CHARACTERS_MAX: usize = 128;

/// Somebody who may own buckets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// How others name it.
    pub name: String,
    /// In milliseconds since 1970.
    pub created_ms: u64,
}

/// A pair with which requests are signed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserKey {
    /// Whose.
    pub user: String,
    /// The half that requests name.
    pub access: String,
    /// The half that nobody else may see.
    pub secret: String,
    /// In milliseconds since 1970.
    pub created_ms: u64,
}

impl std::fmt::Debug for UserKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "UserKey({} of {})", self.access, self.user)
    }
}

/// Optional details of a user.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Profile {
    /// Shown as the owner in listings, in place of the user's name.
    pub display_name: Option<String>,
    /// For the operator's information.
    pub email: Option<String>,
}

impl Profile {
    fn validate(&self) -> Result<()> {
        let is_text =
            |text: &str| (1..=GIVEN_CHARACTERS_MAX).contains(&text.chars().count()) && !text.contains(char::is_control);
        if let Some(name) = self.display_name.as_deref().filter(|name| !is_text(name)) {
            return Err(Error::invalid(format!(
                "invalid display name {name:?}: expected 1 to 128 printable characters"
            )));
        }
        match self.email.as_deref().filter(|email| !is_text(email) || !email.contains('@')) {
            Some(email) => Err(Error::invalid(format!(
                "invalid e-mail address {email:?}: expected NAME@DOMAIN, at most 128 characters"
            ))),
            None => Ok(()),
        }
    }
}

/// The parts of a key that the operator chooses, for example to migrate from another server. The rest is generated.
#[derive(Clone, Default)]
pub struct GivenKey {
    /// 3 to 128 letters, digits or characters of `-_.@+=`.
    pub access: Option<String>,
    /// 8 to 128 printable ASCII characters.
    pub secret: Option<String>,
}

impl GivenKey {
    /// Generates the missing parts, and validates the given ones.
    #[doc(hidden)]
    pub fn complete(self, user: &str, created_ms: u64) -> Result<UserKey> {
        const ACCESS_ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
        const SECRET_ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
        let access = self.access.map_or_else(|| random_text(ACCESS_CHARACTERS, ACCESS_ALPHABET), Ok)?;
        let secret = self.secret.map_or_else(|| random_text(SECRET_CHARACTERS, SECRET_ALPHABET), Ok)?;
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_.@+=".contains(letter);
        if !(3..=GIVEN_CHARACTERS_MAX).contains(&access.len()) || !access.chars().all(is_allowed) {
            return Err(Error::invalid(format!(
                "invalid access key `{access}`: expected 3 to 128 letters, digits or characters of -_.@+="
            )));
        }
        if !(8..=GIVEN_CHARACTERS_MAX).contains(&secret.len())
            || !secret.chars().all(|letter| matches!(letter, ' '..='~'))
        {
            return Err(Error::invalid("invalid secret key: expected 8 to 128 printable ASCII characters"));
        }
        Ok(UserKey { user: user.to_owned(), access, secret, created_ms })
    }
}

/// What release 4 adds to a user.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct UserState {
    /// How many removed users had this name.
    pub incarnation: u32,
    pub is_suspended: bool,
}

/// All users.
#[derive(Debug, Clone)]
pub struct Users {
    pub(crate) directory: Directory,
}

pub(crate) fn user_key(name: &str) -> Vec<u8> {
    record_key(b'u', name)
}

fn state_key(name: &str) -> Vec<u8> {
    record_key(b'r', name)
}

fn profile_key(name: &str) -> Vec<u8> {
    record_key(b'p', name)
}

fn access_key(access: &str) -> Vec<u8> {
    record_key(b'k', access)
}

fn inactive_key(access: &str) -> Vec<u8> {
    record_key(b'x', access)
}

fn missing(name: &str) -> Error {
    Error::not_found(format!("user `{name}` does not exist"))
}

/// Requires that the records are unchanged. A user who has lost its key needs a new one to delete anything from a full
/// cluster, so the change may use the reserve.
fn if_unchanged(records: &Entries) -> Change {
    records
        .clone()
        .into_iter()
        .fold(Change::default().use_reserve(), |change, (key, value)| change.if_equal(key, value))
}

impl Users {
    /// Holds the allowed destinations and the key of session tokens, which belong to no user.
    #[doc(hidden)]
    pub fn object(&self) -> &Object {
        &self.directory.table.single
    }

    async fn now_ms(&self) -> Result<u64> {
        Ok(self.object().pool().cluster().time().await?.now_ms())
    }

    /// Creates a user without keys.
    ///
    /// # Errors
    /// `Exists` when the name is in use, `Invalid` for an invalid name.
    pub async fn create(&self, name: &str) -> Result<User> {
        self.insert(name, &Profile::default(), None).await
    }

    #[doc(hidden)]
    pub async fn create_with_profile(&self, name: &str, profile: &Profile) -> Result<User> {
        self.insert(name, profile, None).await
    }

    /// Creates a user and its first key, both or neither.
    ///
    /// # Errors
    /// `Exists` when the name or the access key is in use, `Invalid` for an invalid value.
    pub async fn create_with_key(&self, name: &str, profile: &Profile, given: GivenKey) -> Result<UserKey> {
        let key = given.complete(name, self.now_ms().await?)?;
        self.insert(name, profile, Some(&key)).await?;
        Ok(key)
    }

    fn insert<'a>(
        &'a self,
        name: &'a str,
        profile: &'a Profile,
        key: Option<&'a UserKey>,
    ) -> BoxFuture<'a, Result<User>> {
        Box::pin(async move {
            let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_.@$".contains(letter);
            if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.chars().all(is_allowed) {
                return Err(Error::invalid(format!(
                    "invalid user name `{name}`: expected 1 to {NAME_BYTES_MAX} letters, digits or characters of -_.@$"
                )));
            }
            profile.validate()?;
            let user = User { name: name.to_owned(), created_ms: self.now_ms().await? };
            let accounts = Accounts::new(self.directory.clone());
            // An interrupted removal may have left the cluster-wide policies of an earlier user with this name.
            accounts.unenroll(name).await?;
            for _ in 0..ATTEMPTS_MAX {
                if self.find(name).await?.is_some() {
                    return Err(Error::exists(format!("user `{name}` already exists")));
                }
                let mut records =
                    Entries::from([(user_key(name), encode(&user)), (profile_key(name), encode(profile))]);
                records.extend(key.map(|key| (access_key(&key.access), encode(key))));
                if self.directory.table.is_partitioned() {
                    records.extend(accounts::first_entries(name)?);
                }
                let change = Change::default().if_equal(user_key(name), None).use_reserve();
                if self.directory.commit(name, change, &Entries::new(), &records).await? {
                    return Ok(user);
                }
            }
            Err(contended(name))
        })
    }

    /// Moves the users that an older `ika s3 user create` has stored in the single object after its conversion.
    #[doc(hidden)]
    pub async fn adopt_strays(&self) -> Result<()> {
        if !self.directory.table.refresh().await? {
            return Ok(());
        }
        let strays = |letter| async move {
            let entries = all_entries(self.object(), &[letter]).await?.into_iter();
            Result::<Vec<_>>::Ok(entries.map(|(_, value)| value).filter(|value| *value != BARRIER).collect())
        };
        for user in strays(b'u').await? {
            let User { name, .. } = decode(&user)?;
            let profile = self.object().omap_values([profile_key(&name)]).await?.into_values().next();
            let profile = profile.as_deref().map_or(Ok(Profile::default()), decode)?;
            let keys = strays(b'k').await?.iter().map(|key| decode(key)).collect::<Result<Vec<UserKey>>>()?;
            let key = keys.into_iter().find(|key| key.user == name);
            match self.insert(&name, &profile, key.as_ref()).await {
                Err(error) if error.kind == ErrorKind::Exists => {
                    tracing::warn!(%error, "dropping a user that an earlier version of `ika` has created");
                }
                outcome => drop(outcome?),
            }
            let mut records = vec![user_key(&name), profile_key(&name)];
            records.extend(key.map(|key| access_key(&key.access)));
            self.object().omap_remove(records).await?;
        }
        Ok(())
    }

    /// A user's details. Empty for a user without any, and for an unknown user.
    pub async fn profile(&self, name: &str) -> Result<Profile> {
        self.directory.record(b'p', name).await?.as_deref().map_or(Ok(Profile::default()), decode)
    }

    #[doc(hidden)]
    pub async fn state(&self, name: &str) -> Result<UserState> {
        self.directory.record(b'r', name).await?.as_deref().map_or(Ok(UserState::default()), decode)
    }

    /// The unique id of an existing user's account.
    #[doc(hidden)]
    pub async fn account_id(&self, name: &str) -> Result<Option<String>> {
        let Some(user) = self.find(name).await? else { return Ok(None) };
        Ok(Some(s3_policy::account_id(&user.name, self.state(name).await?.incarnation)))
    }

    #[doc(hidden)]
    pub async fn set_suspended(&self, name: &str, is_suspended: bool) -> Result<()> {
        let (user, state) = (self.user(name).await?, self.state(name).await?);
        let change = if_unchanged(&[(user_key(name), encode(&user))].into());
        let new = Entries::from([(state_key(name), encode(&UserState { is_suspended, ..state }))]);
        if self.directory.commit(name, change, &Entries::new(), &new).await? { Ok(()) } else { Err(missing(name)) }
    }

    /// All users, by name.
    pub async fn list(&self) -> Result<Vec<User>> {
        self.directory.all(b"u").await?.values().map(|value| decode(value)).collect()
    }

    /// A user; `NotFound` when there is none of that name.
    pub async fn user(&self, name: &str) -> Result<User> {
        self.find(name).await?.ok_or_else(|| missing(name))
    }

    #[doc(hidden)]
    pub async fn find(&self, name: &str) -> Result<Option<User>> {
        if name.len() > NAME_BYTES_MAX {
            return Ok(None);
        }
        self.directory.record(b'u', name).await?.as_deref().map(decode).transpose()
    }

    /// The names of the users with this e-mail address.
    #[doc(hidden)]
    pub fn with_email<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<Vec<String>>> {
        Box::pin(async move {
            let (mut names, text) = (Vec::new(), |name: &[u8]| String::from_utf8_lossy(name).into_owned());
            if !self.directory.table.refresh().await? {
                for (key, value) in self.directory.all(b"p").await? {
                    if decode::<Profile>(&value)?.email.is_some_and(|email| email.eq_ignore_ascii_case(address)) {
                        names.push(text(&key[1..]));
                    }
                }
            } else if address.chars().count() <= GIVEN_CHARACTERS_MAX {
                let prefix = pair_key(b'e', &address.to_ascii_lowercase(), "");
                let listed = self.directory.all(&prefix).await?;
                names.extend(listed.keys().map(|key| text(&key[prefix.len()..])));
            }
            Ok(names)
        })
    }

    /// Removes a user with its keys and its IAM account. The caller checks that it has no buckets.
    pub fn remove<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let accounts = Accounts::new(self.directory.clone());
            for _ in 0..ATTEMPTS_MAX {
                let user = encode(&self.user(name).await?);
                let mut old = self.directory.values(name, vec![profile_key(name)]).await?;
                old.insert(user_key(name), user);
                old.extend(self.key_records(name).await?);
                let mut new = Entries::new();
                if self.object().pool().cluster().map().daemons_support(types::Release::FOURTH) {
                    let incarnation = self.state(name).await?.incarnation.saturating_add(1);
                    new.insert(state_key(name), encode(&UserState { incarnation, is_suspended: false }));
                }
                let change = accounts.load(name).await?.add_to_removal(name, if_unchanged(&old), &mut old);
                if self.directory.commit(name, change, &old, &new).await? {
                    return accounts.unenroll(name).await;
                }
            }
            Err(contended(name))
        })
    }

    /// Generates a key for a user.
    pub async fn create_key(&self, name: &str) -> Result<UserKey> {
        self.add_key(name, GivenKey::default()).await
    }

    /// Adds a key to a user.
    ///
    /// # Errors
    /// `Exists` when the access key is in use, `Invalid` for an invalid value or a user with too many keys.
    pub fn add_key<'a>(&'a self, name: &'a str, given: GivenKey) -> BoxFuture<'a, Result<UserKey>> {
        Box::pin(async move {
            let user = self.user(name).await?;
            if self.keys(name).await?.len() >= KEYS_MAX {
                return Err(Error::invalid(format!(
                    "user `{name}` has {KEYS_MAX} keys, which is the limit; remove one"
                )));
            }
            let key = given.complete(name, self.now_ms().await?)?;
            let change = if_unchanged(&[(user_key(name), encode(&user))].into());
            let new = Entries::from([(access_key(&key.access), encode(&key))]);
            if self.directory.commit(name, change, &Entries::new(), &new).await? {
                Ok(key)
            } else {
                Err(contended(name))
            }
        })
    }

    fn key_records<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Entries>> {
        Box::pin(async move {
            if self.directory.table.refresh().await? {
                let mut keys = Vec::new();
                for listed in self.directory.section(b'o', name).await?.into_keys() {
                    let access = String::from_utf8_lossy(&listed[name.len() + 2..]);
                    keys.extend([access_key(&access), inactive_key(&access)]);
                }
                return self.directory.values(name, keys).await;
            }
            let mut records = Entries::new();
            for prefix in [b"k", b"x"] {
                for (key, value) in self.directory.all(prefix).await? {
                    if decode::<UserKey>(&value)?.user == name {
                        records.insert(key, value);
                    }
                }
            }
            Ok(records)
        })
    }

    /// A user's keys, including inactive ones.
    pub async fn keys(&self, name: &str) -> Result<Vec<UserKey>> {
        Ok(self.keys_with_status(name).await?.into_iter().map(|(key, _)| key).collect())
    }

    /// A user's keys, each with whether it is active. The active ones come first.
    pub async fn keys_with_status(&self, name: &str) -> Result<Vec<(UserKey, bool)>> {
        self.key_records(name).await?.iter().map(|(key, value)| Ok((decode(value)?, key[0] == b'k'))).collect()
    }

    /// An inactive key is stored under another name, so gateways of every release refuse it.
    #[doc(hidden)]
    pub async fn set_key_active(&self, key: &UserKey, is_active: bool) -> Result<()> {
        let (active, inactive) = (access_key(&key.access), inactive_key(&key.access));
        let (from, to) = if is_active { (inactive, active) } else { (active, inactive) };
        let [old, new] = [from, to].map(|name| Entries::from([(name, encode(key))]));
        // If the condition fails, the key already has this status or has been removed.
        self.directory.commit(&key.user, if_unchanged(&old), &old, &new).await.map(drop)
    }

    /// Removes a key; `NotFound` when there is none.
    pub fn remove_key<'a>(&'a self, access: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let missing = || Error::not_found(format!("access key `{access}` does not exist"));
            if access.len() > GIVEN_CHARACTERS_MAX {
                return Err(missing());
            }
            for _ in 0..ATTEMPTS_MAX {
                let mut old = self.directory.find(Claim::AccessKey(access)).await?;
                old.remove(&accounts::index_key(access));
                let key: UserKey = decode(old.values().next().ok_or_else(missing)?)?;
                if self.directory.commit(&key.user, if_unchanged(&old), &old, &Entries::new()).await? {
                    return Ok(());
                }
            }
            Err(Error::retry(format!("access key `{access}` is being changed concurrently")))
        })
    }

    /// The active key with this access key.
    pub async fn key(&self, access: &str) -> Result<Option<UserKey>> {
        if access.is_empty() || access.len() > GIVEN_CHARACTERS_MAX {
            return Ok(None);
        }
        self.directory
            .find(Claim::AccessKey(access))
            .await?
            .remove(&access_key(access))
            .as_deref()
            .map(decode)
            .transpose()
    }
}

/// Characters of an alphabet of 32 or 64, each from bits of the kernel's randomness.
fn random_text(characters: usize, alphabet: &[u8]) -> Result<String> {
    let bytes = random_bytes::<SECRET_CHARACTERS>()?;
    Ok(bytes.iter().take(characters).map(|byte| char::from(alphabet[usize::from(*byte) % alphabet.len()])).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_not_shown_and_differ() {
        let key = |text: &str| UserKey {
            user: "me".to_owned(),
            access: "AK".to_owned(),
            secret: text.to_owned(),
            created_ms: 0,
        };
        assert!(!format!("{:?}", key("hidden")).contains("hidden"));
        let (one, two) = (random_text(40, b"abcd").unwrap(), random_text(40, b"abcd").unwrap());
        assert_ne!(one, two);
        assert!(one.len() == 40 && one.bytes().all(|byte| b"abcd".contains(&byte)));
    }
}
