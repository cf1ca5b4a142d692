//! Access control lists (ACLs), and the bucket settings that limit their effect.
//!
//! The order of fields and variants is part of the stored format.

use serde::{Deserialize, Serialize};

use crate::{Caller, CallerKind};

/// What a grant permits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Permission {
    /// List a bucket, or read an object.
    Read,
    /// Create, replace and delete the objects of a bucket.
    Write,
    /// Read the ACL.
    ReadAcp,
    /// Replace the ACL.
    WriteAcp,
    /// All of the above.
    FullControl,
}

impl Permission {
    /// Each permission with its name in XML and its request header.
    pub const ALL: [(Self, &'static str, &'static str); 5] = [
        (Self::Read, "READ", "x-amz-grant-read"),
        (Self::Write, "WRITE", "x-amz-grant-write"),
        (Self::ReadAcp, "READ_ACP", "x-amz-grant-read-acp"),
        (Self::WriteAcp, "WRITE_ACP", "x-amz-grant-write-acp"),
        (Self::FullControl, "FULL_CONTROL", "x-amz-grant-full-control"),
    ];

    /// The name in XML.
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }
}

/// The receiver of a grant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Grantee {
    /// An account, as in [`Caller::id_in_acls`].
    Account(String),
    /// Everyone, including anonymous callers.
    AllUsers,
    /// Every account of the cluster.
    AuthenticatedUsers,
    /// The delivery of access logs.
    LogDelivery,
}

impl Grantee {
    /// The group that a URI names.
    pub fn of_uri(uri: &str) -> Option<Self> {
        [Self::AllUsers, Self::AuthenticatedUsers, Self::LogDelivery].into_iter().find(|group| group.uri() == Some(uri))
    }

    /// The URI of a group.
    pub fn uri(&self) -> Option<&'static str> {
        match self {
            Self::Account(_) => None,
            Self::AllUsers => Some("http://acs.amazonaws.com/groups/global/AllUsers"),
            Self::AuthenticatedUsers => Some("http://acs.amazonaws.com/groups/global/AuthenticatedUsers"),
            Self::LogDelivery => Some("http://acs.amazonaws.com/groups/s3/LogDelivery"),
        }
    }

    fn is_public(&self) -> bool {
        matches!(self, Self::AllUsers | Self::AuthenticatedUsers)
    }

    fn includes(&self, caller: &Caller, id: &str) -> bool {
        match self {
            Self::Account(account) => !id.is_empty() && account == id,
            Self::AllUsers => true,
            Self::AuthenticatedUsers => !caller.account.is_empty(),
            Self::LogDelivery => caller.kind == CallerKind::Service,
        }
    }
}

/// One entry of an ACL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The receiver.
    pub grantee: Grantee,
    /// What the receiver may do.
    pub permission: Permission,
}

/// The owner and the grants of a bucket or an object version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acl {
    /// An account. The owner keeps its access whatever the grants say.
    pub owner: String,
    /// In the order in which they were given.
    pub grants: Vec<Grant>,
}

impl Acl {
    /// The default: full control for the owner.
    pub fn private(owner: &str) -> Self {
        let grant = Grant { grantee: Grantee::Account(owner.to_owned()), permission: Permission::FullControl };
        Self { owner: owner.to_owned(), grants: vec![grant] }
    }

    /// A canned ACL such as `public-read`. `None` for an unknown name.
    pub fn canned(name: &str, owner: &str, bucket_owner: &str) -> Option<Self> {
        let other = || Grantee::Account(bucket_owner.to_owned());
        let grants = match name {
            "private" => vec![],
            "public-read" => vec![(Grantee::AllUsers, Permission::Read)],
            "public-read-write" => vec![(Grantee::AllUsers, Permission::Read), (Grantee::AllUsers, Permission::Write)],
            "authenticated-read" => vec![(Grantee::AuthenticatedUsers, Permission::Read)],
            "bucket-owner-read" | "bucket-owner-full-control" if owner == bucket_owner => vec![],
            "bucket-owner-read" => vec![(other(), Permission::Read)],
            "bucket-owner-full-control" => vec![(other(), Permission::FullControl)],
            "log-delivery-write" => {
                vec![(Grantee::LogDelivery, Permission::Write), (Grantee::LogDelivery, Permission::ReadAcp)]
            }
            _ => return None,
        };
        let mut acl = Self::private(owner);
        acl.grants.extend(grants.into_iter().map(|(grantee, permission)| Grant { grantee, permission }));
        // Groups are listed before accounts.
        acl.grants.sort_by_key(|grant| grant.grantee.uri().is_none());
        Some(acl)
    }

    /// Whether a grant goes to all users or to all authenticated users.
    pub fn is_public(&self) -> bool {
        self.grants.iter().any(|grant| grant.grantee.is_public())
    }

    /// Whether every grant goes to one of `accounts`.
    pub fn is_limited_to(&self, accounts: &[&str]) -> bool {
        let is_listed = |grantee: &Grantee| matches!(grantee, Grantee::Account(name) if accounts.contains(&&**name));
        self.grants.iter().all(|grant| is_listed(&grant.grantee))
    }

    pub(crate) fn permits(&self, caller: &Caller, id: &str, permission: Permission, block: PublicAccessBlock) -> bool {
        self.grants.iter().any(|grant| {
            [permission, Permission::FullControl].contains(&grant.permission)
                && grant.grantee.includes(caller, id)
                && !(block.ignore_public_acls && grant.grantee.is_public())
        })
    }
}

/// Who owns the objects that other accounts upload to a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ownership {
    /// The uploading account.
    ObjectWriter,
    /// The bucket's owner, if the upload has the ACL `bucket-owner-full-control`.
    BucketOwnerPreferred,
    /// The bucket's owner. All ACLs are disabled.
    BucketOwnerEnforced,
}

impl Ownership {
    /// The setting with this name.
    pub fn parse(name: &str) -> Option<Self> {
        let all = [Self::ObjectWriter, Self::BucketOwnerPreferred, Self::BucketOwnerEnforced];
        all.into_iter().find(|ownership| ownership.name() == name)
    }

    /// The name in XML and in headers.
    pub fn name(self) -> &'static str {
        match self {
            Self::ObjectWriter => "ObjectWriter",
            Self::BucketOwnerPreferred => "BucketOwnerPreferred",
            Self::BucketOwnerEnforced => "BucketOwnerEnforced",
        }
    }
}

/// A bucket's protection against being made public.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PublicAccessBlock {
    /// Refuse new public ACLs.
    pub block_public_acls: bool,
    /// Ignore the public grants of existing ACLs.
    pub ignore_public_acls: bool,
    /// Refuse a new public policy.
    pub block_public_policy: bool,
    /// While the policy is public, it allows nothing to other accounts or to anonymous callers.
    pub restrict_public_buckets: bool,
}
