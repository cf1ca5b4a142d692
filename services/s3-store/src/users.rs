//! Users and their keys: one object in the meta pool.
//!
//! ```text
//! u<name>     User
//! p<name>     Profile
//! r<name>     UserState, since release 4; it outlives the user
//! k<access>   Key
//! x<access>   Key that is inactive
//! ```
//! IAM accounts and the allowed destinations use other keys of the same object.

use std::collections::BTreeMap;

use bytes::Bytes;
use client::{
    Comparison, Error, Object, OpBuilder, Result,
    classes::s3_index::{decode, encode},
};
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::pools::all_entries;

/// Bytes in a user's name.
pub(crate) const NAME_BYTES_MAX: usize = 64;
/// Keys of one user: enough to replace one while the other is in use, many times over.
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
    fn complete(self, user: &str, created_ms: u64) -> Result<UserKey> {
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
    object: Object,
}

pub(crate) fn user_key(name: &str) -> Vec<u8> {
    [b"u", name.as_bytes()].concat()
}

fn state_key(name: &str) -> Vec<u8> {
    [b"r", name.as_bytes()].concat()
}

fn profile_key(name: &str) -> Vec<u8> {
    [b"p", name.as_bytes()].concat()
}

fn key_exists(key: &UserKey) -> Error {
    Error::exists(format!("access key `{}` already exists", key.access))
}

fn access_key(access: &str) -> Vec<u8> {
    [b"k", access.as_bytes()].concat()
}

fn inactive_key(access: &str) -> Vec<u8> {
    [b"x", access.as_bytes()].concat()
}

impl Users {
    #[doc(hidden)]
    pub fn object(&self) -> &Object {
        &self.object
    }

    async fn now_ms(&self) -> Result<u64> {
        Ok(self.object.pool().cluster().time().await?.now_ms())
    }

    /// Refuses a given access key that an inactive key or an IAM user has.
    async fn check_unused(&self, key: &UserKey) -> Result<()> {
        let found =
            self.object.omap_values([inactive_key(&key.access), crate::accounts::index_key(&key.access)]).await?;
        if found.is_empty() { Ok(()) } else { Err(key_exists(key)) }
    }

    pub(crate) async fn open(object: Object) -> Result<Self> {
        crate::pools::provide_object(&object).await?;
        Ok(Self { object })
    }

    /// Creates a user without keys.
    ///
    /// # Errors
    /// `Exists` when the name is in use, `Invalid` for an invalid name.
    pub async fn create(&self, name: &str) -> Result<User> {
        self.insert(name, &Profile::default(), None).await
    }

    /// Creates a user and its first key, both or neither.
    ///
    /// # Errors
    /// `Exists` when the name or the access key is in use, `Invalid` for an invalid value.
    pub async fn create_with_key(&self, name: &str, profile: &Profile, given: GivenKey) -> Result<UserKey> {
        let key = given.complete(name, self.now_ms().await?)?;
        self.check_unused(&key).await?;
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
            let mut records = BTreeMap::from([(user_key(name), encode(&user)), (profile_key(name), encode(profile))]);
            let mut operation = OpBuilder::new().compare_omap(user_key(name), Comparison::Equal, Bytes::new());
            if let Some(key) = key {
                operation = operation.compare_omap(access_key(&key.access), Comparison::Equal, Bytes::new());
                records.insert(access_key(&key.access), encode(key));
            }
            // A user who has lost the key needs a new one to delete anything from a full cluster.
            match (self.object.operate(operation.omap_set(records).use_reserve().full_try()).await, key) {
                (Ok(_), _) => Ok(user),
                (Err(failure), _) if failure.step == Some(0) => {
                    Err(Error::exists(format!("user `{name}` already exists")))
                }
                (Err(failure), Some(key)) if failure.step == Some(1) => Err(key_exists(key)),
                (Err(failure), _) => Err(failure.error),
            }
        })
    }

    /// A user's details. Empty for a user without any, and for an unknown user.
    pub async fn profile(&self, name: &str) -> Result<Profile> {
        let found = self.object.omap_values([profile_key(name)]).await?;
        found.values().next().map_or_else(|| Ok(Profile::default()), |bytes| decode(bytes))
    }

    #[doc(hidden)]
    pub async fn state(&self, name: &str) -> Result<UserState> {
        let found = self.object.omap_values([state_key(name)]).await?;
        found.values().next().map_or_else(|| Ok(UserState::default()), |bytes| decode(bytes))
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
        let operation = OpBuilder::new()
            .compare_omap(user_key(name), Comparison::Equal, encode(&user))
            .omap_set(BTreeMap::from([(state_key(name), encode(&UserState { is_suspended, ..state }))]));
        Ok(self.object.operate(operation.use_reserve().full_try()).await.map(drop)?)
    }

    /// All users, by name.
    pub async fn list(&self) -> Result<Vec<User>> {
        self.all(b"u").await
    }

    /// A user; `NotFound` when there is none of that name.
    pub async fn user(&self, name: &str) -> Result<User> {
        self.find(name).await?.ok_or_else(|| Error::not_found(format!("user `{name}` does not exist")))
    }

    #[doc(hidden)]
    pub async fn find(&self, name: &str) -> Result<Option<User>> {
        if name.len() > NAME_BYTES_MAX {
            return Ok(None);
        }
        self.object.omap_values([user_key(name)]).await?.values().next().map(|bytes| decode(bytes)).transpose()
    }

    /// The names of the users with this e-mail address.
    #[doc(hidden)]
    pub async fn with_email(&self, address: &str) -> Result<Vec<String>> {
        let mut names = Vec::new();
        for (key, value) in all_entries(&self.object, b"p").await? {
            if decode::<Profile>(&value)?.email.is_some_and(|email| email.eq_ignore_ascii_case(address)) {
                names.push(String::from_utf8_lossy(&key[1..]).into_owned());
            }
        }
        Ok(names)
    }

    /// Removes a user with its keys and its IAM account. The caller checks that it has no buckets.
    pub async fn remove(&self, name: &str) -> Result<()> {
        self.user(name).await?;
        let keys = self.keys(name).await?;
        let keys = keys.iter().flat_map(|key| [access_key(&key.access), inactive_key(&key.access)]);
        let gone = keys.chain([user_key(name), profile_key(name)]).collect();
        let mut stored = BTreeMap::new();
        if self.object.pool().cluster().map().daemons_support(types::Release::FOURTH) {
            let incarnation = self.state(name).await?.incarnation.saturating_add(1);
            stored.insert(state_key(name), encode(&UserState { incarnation, is_suspended: false }));
        }
        crate::accounts::Accounts::new(self.object.clone()).remove(name, gone, stored).await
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
            self.check_unused(&key).await?;
            let operation = OpBuilder::new()
                .compare_omap(user_key(name), Comparison::Equal, encode(&user))
                .compare_omap(access_key(&key.access), Comparison::Equal, Bytes::new())
                .omap_set(BTreeMap::from([(access_key(&key.access), encode(&key))]));
            match self.object.operate(operation.use_reserve().full_try()).await {
                Ok(_) => Ok(key),
                Err(failure) if failure.step == Some(1) => Err(key_exists(&key)),
                Err(failure) => Err(failure.error.context("create a key")),
            }
        })
    }

    /// A user's keys, including inactive ones.
    pub async fn keys(&self, name: &str) -> Result<Vec<UserKey>> {
        Ok(self.keys_with_status(name).await?.into_iter().map(|(key, _)| key).collect())
    }

    /// A user's keys, each with whether it is active. The active ones come first.
    pub async fn keys_with_status(&self, name: &str) -> Result<Vec<(UserKey, bool)>> {
        let (active, inactive): (Vec<UserKey>, Vec<UserKey>) = (self.all(b"k").await?, self.all(b"x").await?);
        let keys = active.into_iter().map(|key| (key, true)).chain(inactive.into_iter().map(|key| (key, false)));
        Ok(keys.filter(|(key, _)| key.user == name).collect())
    }

    /// An inactive key is stored under another name, so gateways of every release refuse it.
    #[doc(hidden)]
    pub async fn set_key_active(&self, key: &UserKey, is_active: bool) -> Result<()> {
        let (active, inactive) = (access_key(&key.access), inactive_key(&key.access));
        let (from, to) = if is_active { (inactive, active) } else { (active, inactive) };
        let operation = OpBuilder::new()
            .compare_omap(from.clone(), Comparison::Equal, encode(key))
            .omap_remove([from])
            .omap_set(BTreeMap::from([(to, encode(key))]));
        match self.object.operate(operation.use_reserve().full_try()).await {
            // If the comparison failed, the key already has this status or has been removed.
            Err(failure) if failure.step != Some(0) => Err(failure.error),
            _ => Ok(()),
        }
    }

    /// Removes a key; `NotFound` when there is none.
    pub async fn remove_key(&self, access: &str) -> Result<()> {
        let names = [access_key(access), inactive_key(access)];
        if access.len() > GIVEN_CHARACTERS_MAX || self.object.omap_values(names.clone()).await?.is_empty() {
            return Err(Error::not_found(format!("access key `{access}` does not exist")));
        }
        self.object.omap_remove(names).await
    }

    /// The active key with this access key.
    pub async fn key(&self, access: &str) -> Result<Option<UserKey>> {
        if access.is_empty() || access.len() > GIVEN_CHARACTERS_MAX {
            return Ok(None);
        }
        let found = self.object.omap_values([access_key(access)]).await?;
        found.values().next().map(|bytes| decode(bytes)).transpose()
    }

    async fn all<T: serde::de::DeserializeOwned>(&self, prefix: &[u8]) -> Result<Vec<T>> {
        all_entries(&self.object, prefix).await?.iter().map(|(_, value)| decode(value)).collect()
    }
}

/// Secret bytes from the operating system.
pub fn random_bytes<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes)
        .map_err(|error| Error::internal(format!("read the operating system's randomness: {error}")))?;
    Ok(bytes)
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
