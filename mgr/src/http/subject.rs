//! The first field of a session cookie, which names the session's user.

use std::{fmt, str::FromStr};

use client::DashboardRole;
use sha2::{Digest, Sha256};

/// S3 users and an identity provider can create any number of subjects, so these share lists of sign-outs.
const SHARED_LISTS: u8 = 32;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    /// `NAME`, which has no slash.
    User(String),
    /// `s3/ACCESS_KEY`
    AccessKey(String),
    /// `oidc/ROLE/NAME`, with the name in hexadecimal.
    Federated(DashboardRole, String),
}

impl Subject {
    /// The `config-key` with the sign-outs of this subject.
    pub fn sign_outs_key(&self) -> client::records::Key {
        let shared = |kind: &str, name: &str| format!("{kind}+{}", Sha256::digest(name)[0] % SHARED_LISTS);
        let list = match self {
            Self::User(name) => name.clone(),
            Self::AccessKey(id) => shared("s3", id),
            Self::Federated(_, name) => shared("oidc", name),
        };
        client::records::SIGN_OUTS.of(list)
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) => f.write_str(name),
            Self::AccessKey(id) => write!(f, "s3/{id}"),
            Self::Federated(role, name) => write!(f, "oidc/{role}/{}", hex::encode(name)),
        }
    }
}

impl FromStr for Subject {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text.split('/').collect::<Vec<_>>()[..] {
            [name] => Ok(Self::User(name.to_owned())),
            ["s3", id] => Ok(Self::AccessKey(id.to_owned())),
            ["oidc", role, name] => {
                let name = String::from_utf8(hex::decode(name).map_err(drop)?).map_err(drop)?;
                Ok(Self::Federated(role.parse().map_err(drop)?, name))
            }
            _ => Err(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_keep_their_text_and_their_lists() {
        for (subject, text, list) in [
            (Subject::User("s3".to_owned()), "s3", "s3"),
            (Subject::AccessKey("abc".to_owned()), "s3/abc", "s3+26"),
            (Subject::Federated(DashboardRole::ReadOnly, "abc".to_owned()), "oidc/read-only/616263", "oidc+26"),
        ] {
            assert_eq!(subject.to_string(), text);
            assert_eq!(subject.sign_outs_key().to_string(), format!("mgr/dashboard/signed_out/{list}"));
            assert_eq!(text.parse(), Ok(subject));
        }
        let odd = Subject::Federated(DashboardRole::Admin, "a:b/c; é\n".to_owned());
        assert!(odd.to_string().bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'/'));
        assert_eq!(odd.to_string().parse(), Ok(odd));
    }
}
