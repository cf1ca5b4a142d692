//! ACLs in requests, in replies and in object records.

use client::classes::s3_index::{decode, encode};
use hyper::StatusCode;
use s3_http::{
    errors::{access_denied, custom, invalid_argument, invalid_request, refuse},
    head::Head,
};
use s3_policy::{Acl, BucketAccess, Grant, Grantee, Ownership, Permission, account_name};
use s3_store::buckets::BucketInfo;
use s3s::{S3Error, S3ErrorCode, S3Result, dto};

use super::acls_are_disabled;
use crate::{
    access::settings::{AccessSettings, Settings},
    errors::of_cluster,
    service::Service,
};

/// Grants of an ACL, as on AWS.
const GRANTS_MAX: usize = 100;
const FULL_CONTROL_FOR_BUCKET_OWNER: &str = "bucket-owner-full-control";

/// Empty for the bucket owner's private ACL, which is also what the objects of earlier releases have.
pub(crate) fn encode_object_acl(acl: &Acl, bucket_owner: &str) -> Vec<u8> {
    if *acl == Acl::private(bucket_owner) { Vec::new() } else { encode(acl).into() }
}

pub(crate) fn decode_object_acl(access: &[u8]) -> S3Result<Option<Acl>> {
    if access.is_empty() { Ok(None) } else { decode(access).map(Some).map_err(of_cluster) }
}

/// The ACL of an object as it counts: while ACLs are disabled, the bucket's owner owns every object.
pub(crate) fn effective_acl(bucket: &BucketAccess, access: &[u8]) -> S3Result<Acl> {
    Ok(decode_object_acl(access)?.filter(|_| bucket.has_acls()).unwrap_or_else(|| Acl::private(&bucket.acl.owner)))
}

pub(crate) fn parse_ownership(name: &str) -> S3Result<Ownership> {
    let expected = "BucketOwnerEnforced, BucketOwnerPreferred or ObjectWriter";
    Ownership::parse(name)
        .ok_or_else(|| invalid_argument(format!("Invalid object ownership `{name}`: expected {expected}.")))
}

pub(super) fn requested_ownership(head: &Head) -> S3Result<Option<Ownership>> {
    head.header("x-amz-object-ownership").as_deref().map(parse_ownership).transpose()
}

pub(crate) fn conflicts_with_ownership() -> S3Error {
    let message = "A bucket with BucketOwnerEnforced must have a private ACL.";
    custom("InvalidBucketAclWithObjectOwnership", StatusCode::BAD_REQUEST, message)
}

/// Refuses an ACL that the bucket's public access block forbids.
pub(crate) fn check_public(bucket: &BucketAccess, acl: &Acl) -> S3Result<()> {
    if acl.is_public() && bucket.block.is_some_and(|block| block.block_public_acls) {
        return Err(access_denied("Access Denied because the ACL is public, and the bucket has BlockPublicAcls."));
    }
    Ok(())
}

fn malformed(message: &'static str) -> S3Error {
    refuse(S3ErrorCode::MalformedACLError, message)
}

/// A grant before its grantee is looked up: the permission, then `id`, `uri` or `emailaddress`, then the value.
type Requested = (Permission, String, String);

fn grants_in_headers(head: &Head) -> S3Result<Vec<Requested>> {
    let mut grants = Vec::new();
    for (permission, _, header) in Permission::ALL {
        for grantee in head.header(header).iter().flat_map(|list| list.split(',')) {
            let invalid =
                || invalid_argument(format!("Invalid {header} `{grantee}`: expected id=, uri= or emailAddress=."));
            let (kind, value) = grantee.split_once('=').ok_or_else(invalid)?;
            grants.push((permission, kind.trim().to_ascii_lowercase(), value.trim().trim_matches('"').to_owned()));
        }
    }
    Ok(grants)
}

fn grant_in_document(grant: dto::Grant) -> S3Result<Requested> {
    let name = grant.permission.as_ref().map(dto::Permission::as_str);
    let permission = Permission::ALL.into_iter().find(|(_, other, _)| Some(*other) == name);
    let (permission, ..) = permission.ok_or_else(|| malformed("A grant has no valid Permission."))?;
    let grantee = grant.grantee.ok_or_else(|| malformed("A grant has no Grantee."))?;
    let (kind, value) = match grantee.type_.as_str() {
        dto::Type::CANONICAL_USER => ("id", grantee.id),
        dto::Type::GROUP => ("uri", grantee.uri),
        dto::Type::AMAZON_CUSTOMER_BY_EMAIL => ("emailaddress", grantee.email_address),
        _ => ("", None),
    };
    Ok((permission, kind.to_owned(), value.ok_or_else(|| malformed("A Grantee lacks the element of its type."))?))
}

fn log_grant(grant: &dto::TargetGrant) -> S3Result<Requested> {
    let permission = grant.permission.as_ref().map(|permission| permission.as_str().to_owned().into());
    grant_in_document(dto::Grant { grantee: grant.grantee.clone(), permission })
}

/// The owner and ACL of a log object. `grants` are from [`Service::bind_log_grants`].
pub(crate) fn log_object_access(grants: &[dto::TargetGrant], target: &BucketAccess) -> S3Result<Vec<u8>> {
    let mut acl = Acl::private(&target.acl.owner);
    for grant in grants.iter().filter(|_| target.has_acls()) {
        let (permission, _, value) = log_grant(grant)?;
        acl.grants.push(Grant { grantee: Grantee::of_uri(&value).unwrap_or(Grantee::Account(value)), permission });
    }
    check_public(target, &acl).map(|()| encode_object_acl(&acl, &target.acl.owner))
}

impl Service {
    /// The ACL in a request's canned header, grant headers or `document`. `None` when it has none.
    pub(crate) async fn requested_acl(
        &self,
        head: &Head,
        document: Option<dto::AccessControlPolicy>,
        owner: &str,
        bucket_owner: &str,
    ) -> S3Result<Option<Acl>> {
        let requested = match (head.header("x-amz-acl"), grants_in_headers(head)?, document) {
            (None, grants, None) if grants.is_empty() => return Ok(None),
            (None, grants, None) => grants,
            (Some(name), grants, None) if grants.is_empty() => {
                let unknown = || invalid_argument(format!("Invalid x-amz-acl `{name}`: expected a canned ACL."));
                return Acl::canned(&name, owner, bucket_owner).map(Some).ok_or_else(unknown);
            }
            (None, grants, Some(document)) if grants.is_empty() => {
                if document.owner.and_then(|named| named.id).is_some_and(|named| named != account_name(owner)) {
                    return Err(access_denied("Access Denied because the ACL names another owner."));
                }
                document.grants.into_iter().flatten().map(grant_in_document).collect::<S3Result<_>>()?
            }
            _ => return Err(invalid_request("Give only one of a canned ACL, grant headers and an ACL document.")),
        };
        if requested.len() > GRANTS_MAX {
            return Err(malformed("An ACL may have at most 100 grants."));
        }
        let mut acl = Acl { owner: owner.to_owned(), grants: Vec::new() };
        for (permission, kind, value) in requested {
            acl.grants.push(Grant { grantee: self.grantee(&kind, value, bucket_owner).await?, permission });
        }
        Ok(Some(acl))
    }

    async fn grantee(&self, kind: &str, value: String, bucket_owner: &str) -> S3Result<Grantee> {
        let users = &self.gateway.storage.users;
        let found = match kind {
            "uri" => Grantee::of_uri(&value),
            "id" => {
                let name = self.gateway.storage.accounts.by_name(&value).await.map_err(of_cluster)?;
                users.find(&name).await.map_err(of_cluster)?.map(|user| Grantee::Account(user.name))
            }
            "emailaddress" => match &users.with_email(&value).await.map_err(of_cluster)?[..] {
                [name] => Some(Grantee::Account(name.clone())),
                [] => return Err(refuse(S3ErrorCode::UnresolvableGrantByEmailAddress, "No user has this address.")),
                _ => return Err(refuse(S3ErrorCode::AmbiguousGrantByEmailAddress, "Several users have this address.")),
            },
            _ => None,
        };
        let found = match found {
            Some(Grantee::Account(name)) if name != bucket_owner => {
                users.account_id(&name).await.map_err(of_cluster)?.map(Grantee::Account)
            }
            found => found,
        };
        found.ok_or_else(|| invalid_argument(format!("The grantee {kind}=`{value}` does not exist.")))
    }

    /// Looks up the grantees of log objects. The result names each account by its unique id (decision 0310).
    pub(crate) async fn bind_log_grants(
        &self,
        grants: Vec<dto::TargetGrant>,
        target: &BucketAccess,
    ) -> S3Result<Vec<dto::TargetGrant>> {
        if !target.has_acls() {
            return Err(acls_are_disabled());
        }
        if grants.len() > GRANTS_MAX {
            return Err(malformed("An ACL may have at most 100 grants."));
        }
        let mut bound = Vec::new();
        for grant in grants {
            let (_, kind, value) = log_grant(&grant)?;
            let grantee = self.grantee(&kind, value, &target.acl.owner).await?;
            let uri = grantee.uri().map(str::to_owned);
            let (kind, id) = match grantee {
                Grantee::Account(id) => (dto::Type::CANONICAL_USER, Some(id)),
                _ => (dto::Type::GROUP, None),
            };
            let grantee =
                dto::Grantee { display_name: None, email_address: None, id, type_: dto::Type::from_static(kind), uri };
            bound.push(dto::TargetGrant { grantee: Some(grantee), ..grant });
        }
        log_object_access(&bound, target).map(|_| bound)
    }

    /// The owner and ACL of an object that the account `writer` uploads. The bucket's owner owns anonymous uploads.
    pub(super) async fn new_object_acl(&self, head: &Head, writer: &str, settings: &Settings) -> S3Result<Acl> {
        let bucket = &settings.access;
        let bucket_owner = bucket.acl.owner.as_str();
        let is_handed_over = head.header("x-amz-acl").as_deref() == Some(FULL_CONTROL_FOR_BUCKET_OWNER);
        let owner = match bucket.ownership {
            Some(Ownership::BucketOwnerEnforced) => bucket_owner,
            Some(Ownership::BucketOwnerPreferred) if is_handed_over => bucket_owner,
            None if settings.owns_uploads => bucket_owner,
            _ if writer.is_empty() => bucket_owner,
            _ => writer,
        };
        let Some(acl) = self.requested_acl(head, None, owner, bucket_owner).await? else {
            return Ok(Acl::private(owner));
        };
        // A private ACL from the bucket's owner asks for what already holds. Several clients send it by default.
        let is_redundant = acl == Acl::private(owner) && (writer == owner || head.header("x-amz-acl").is_none());
        if !bucket.has_acls() && !is_handed_over && !is_redundant {
            return Err(acls_are_disabled());
        }
        check_public(bucket, &acl).map(|()| acl)
    }

    pub(crate) async fn show_account(&self, id: &str) -> S3Result<dto::Owner> {
        let name = account_name(id);
        let display_name = Some(self.gateway.access.keys.display_name(name).await?);
        Ok(dto::Owner { display_name, id: Some(name.to_owned()) })
    }

    /// The owner of an object version or upload.
    pub(crate) async fn owner_of(&self, bucket: &BucketInfo, access: &[u8]) -> S3Result<dto::Owner> {
        self.show_account(&effective_acl(&bucket.access_settings()?.access, access)?.owner).await
    }

    pub(crate) async fn show_acl(&self, acl: &Acl) -> S3Result<(Option<dto::Owner>, Option<Vec<dto::Grant>>)> {
        let mut grants = Vec::new();
        for Grant { grantee, permission } in &acl.grants {
            let (kind, dto::Owner { display_name, id }) = match grantee {
                Grantee::Account(name) => (dto::Type::CANONICAL_USER, self.show_account(name).await?),
                _ => (dto::Type::GROUP, dto::Owner::default()),
            };
            let (type_, uri) = (dto::Type::from_static(kind), grantee.uri().map(str::to_owned));
            let grantee = Some(dto::Grantee { display_name, email_address: None, id, type_, uri });
            grants.push(dto::Grant { grantee, permission: Some(dto::Permission::from_static(permission.name())) });
        }
        // Ceph: groups are listed before accounts.
        grants.sort_by_key(|grant| grant.grantee.as_ref().is_some_and(|grantee| grantee.uri.is_none()));
        Ok((Some(self.show_account(&acl.owner).await?), Some(grants)))
    }
}
