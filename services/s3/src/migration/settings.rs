//! The settings of a bucket. Each is stored by the request that a client would make, so the same checks apply.

use std::collections::BTreeMap;

use bytes::Bytes;
use client::{Error, ErrorKind};
use hyper::Method;
use s3_http::xml::{self, Element};
use s3_policy::{Acl, Grant, Grantee, Permission, element, text_element};
use s3_store::encryption::{DEFAULT_KEY, key_name};
use s3s::dto;

use super::{
    MigrationKind, Outcome, Problem, Run, SourceBucket, omission,
    policies::{Accounts, Dialect, Translation, deny_everything, translate},
    versions::Silent,
};
use crate::{
    Holder,
    access::settings::{ACL, encode},
    cors,
    import::with_retries,
    user_client::Call,
};

/// Subresources that are copied as they are.
const COPIED: [&str; 6] = ["tagging", "cors", "website", "encryption", "publicAccessBlock", "ownershipControls"];
/// Subresources that name things outside the bucket, with the element that shows that they are in use.
const REPORTED: [(&str, Option<&str>, &str); 3] = [
    ("notification", None, "create the topics and set the notifications again"),
    ("logging", Some("LoggingEnabled"), "set the logging again"),
    ("replication", Some("Rule"), "add a remote and set the replication again"),
];

/// Lifecycle rules begin at the cut-over. Until then, only the source expires objects.
#[derive(Default)]
pub(super) struct Deferred {
    lifecycle: Option<Element>,
}

impl Deferred {
    pub async fn store(self, run: &Run<'_>, source: &SourceBucket) -> Outcome {
        let Some(rules) = self.lifecycle else { return Ok(()) };
        Ok(request(run, source, Method::PUT, "lifecycle", rules.to_string()).await.map(drop)?)
    }
}

async fn request(
    run: &Run<'_>,
    source: &SourceBucket,
    method: Method,
    name: &str,
    body: String,
) -> client::Result<Bytes> {
    let call = Call::new(method, &source.name, "", &[(name, "")]);
    Ok(run.client.document_as(&source.owner, call, body.into()).await?)
}

/// `None` if the source has no such setting.
async fn fetch(source: &SourceBucket, name: &str) -> Outcome<Option<Element>> {
    let query = [(name, "")];
    let Some(document) = with_retries(|| source.remote.optional("", &query)).await? else { return Ok(None) };
    if document.trim_ascii().is_empty() {
        return Ok(None);
    }
    let root = Element::parse(&document).ok_or_else(|| Error::invalid("the source's reply is not valid XML"))?;
    let is_empty = root.children.iter().all(|child| child.children.is_empty() && child.text.trim().is_empty());
    // A server that does not know the subresource may list the bucket instead.
    Ok((!is_empty && root.name != "ListBucketResult").then_some(root))
}

/// Makes the cluster's setting equal to `wanted`. A change waits for all gateways, so an equal setting is left alone.
async fn store(run: &Run<'_>, source: &SourceBucket, name: &str, wanted: Option<String>) -> Outcome {
    if run.options.dry_run {
        return Ok(());
    }
    let stored = match request(run, source, Method::GET, name, String::new()).await {
        Err(error) if error.kind == ErrorKind::NotFound => None,
        stored => Some(stored?),
    };
    let content = |document: &[u8]| Element::parse(document).map(|root| root.children).ok_or(document.to_vec());
    if stored.as_deref().map(content) == wanted.as_ref().map(|wanted| content(wanted.as_bytes())) {
        return Ok(());
    }
    let method = if wanted.is_some() { Method::PUT } else { Method::DELETE };
    request(run, source, method, name, wanted.unwrap_or_default()).await.map(drop).map_err(Problem::of_refusal)
}

/// Creates a named key that an object or a bucket's default refers to.
pub(super) async fn provide_key(run: &Run<'_>, key_id: Option<&str>) -> Outcome {
    let Some(name) = key_id.map(key_name).filter(|name| *name != DEFAULT_KEY && !run.options.dry_run) else {
        return Ok(());
    };
    let keys = &run.storage().keys;
    if keys.list().await?.iter().any(|key| key.name == name) {
        return Ok(());
    }
    match keys.create(name).await {
        Err(error) if error.kind == ErrorKind::Exists => Ok(()),
        created => created.map_err(Problem::of_refusal),
    }
}

/// Copies the versioning state and the object lock, without which the bucket is not copied. Returns whether the bucket
/// has ever had versioning.
pub(super) async fn carry_versioning(run: &Run<'_>, source: &SourceBucket) -> Outcome<bool> {
    let Some(versioning) = fetch(source, "versioning").await? else { return Ok(false) };
    for extra in versioning.children.iter().filter(|child| child.name != "Status" && child.text != "Disabled") {
        run.omit(format_args!("versioning of {}", source.name), format!("{} is not supported", extra.name));
    }
    let Some(status) = versioning.text("Status") else { return Ok(false) };
    store(run, source, "versioning", Some(element("VersioningConfiguration", text_element("Status", status)))).await?;
    if let Some(lock) = fetch(source, "object-lock").await? {
        store(run, source, "object-lock", Some(lock.to_string())).await?;
    }
    Ok(true)
}

async fn copy(run: &Run<'_>, source: &SourceBucket, name: &str) -> Outcome {
    // radosgw shows a missing public access block as one that blocks nothing, and misnames its root element.
    let found = fetch(source, name).await?.filter(|root| root.children.iter().any(|child| child.text != "false"));
    if found.is_none() && name == "cors" && run.options.kind == MigrationKind::Minio {
        return copy_server_cors(run, source).await;
    }
    let Some(mut root) = found else { return store(run, source, name, None).await };
    if name == "publicAccessBlock" {
        "PublicAccessBlockConfiguration".clone_into(&mut root.name);
    }
    xml::validate(root.to_string().as_bytes()).map_err(Problem::of_s3)?;
    for default in root.all("Rule").flat_map(|rule| rule.all("ApplyServerSideEncryptionByDefault")) {
        provide_key(run, default.text("KMSMasterKeyID")).await?;
    }
    store(run, source, name, Some(root.to_string())).await
}

/// MinIO has one list of origins for all buckets, by default `*`. Only its replies show the list.
async fn copy_server_cors(run: &Run<'_>, source: &SourceBucket) -> Outcome {
    const ORIGINS: [&str; 2] = ["https://migration.invalid", "http://any.test"];
    let open = cors::open_rule(&["*".to_owned()]);
    let mut is_open = true;
    for origin in ORIGINS {
        is_open &= with_retries(|| source.remote.permits_origin(origin)).await?;
    }
    // Without a rule, the bucket would fall under the cluster's default, which may permit every origin.
    let closed = cors::open_rule(&["https://no-origin.invalid".to_owned()]);
    if !is_open && run.storage().cors_rules(&source.name).await?.iter().any(|rule| *rule != open && *rule != closed) {
        return Ok(());
    }
    let cors_rules = vec![cors::show(if is_open { open } else { closed })];
    let document = xml::format(&dto::CORSConfiguration { cors_rules }).map_err(Problem::of_s3)?;
    store(run, source, "cors", Some(document)).await?;
    if is_open {
        return Ok(());
    }
    omission(
        "MinIO permits only certain origins, which it does not show; ika permits none until PutBucketCors sets them",
    )
}

async fn copy_policy(run: &Run<'_>, source: &SourceBucket, users: &BTreeMap<String, String>) -> Outcome {
    let Some(document) = with_retries(|| source.remote.optional("", &[("policy", "")])).await? else {
        return store(run, source, "policy", None).await;
    };
    let (bucket, mut accounts) = (source.name.as_str(), Accounts::default());
    let dialect = match run.options.kind {
        MigrationKind::Minio => Dialect::MinioBucket(bucket),
        MigrationKind::S3 => Dialect::Aws(bucket),
        MigrationKind::Radosgw => {
            accounts.migrated.extend(users.values().cloned());
            accounts.existing.extend(run.s3.users().list().await?.into_iter().map(|user| user.name));
            Dialect::Radosgw(bucket, &accounts)
        }
    };
    let stored = match translate(&String::from_utf8_lossy(&document), dialect) {
        Ok(Translation { text, losses }) => {
            losses.into_iter().for_each(|loss| run.omit(format_args!("policy of {bucket}"), loss));
            store(run, source, "policy", text).await
        }
        Err(reason) => omission(reason),
    };
    let Err(Problem::Omission(reason)) = stored else { return stored };
    // MinIO's bucket policies only open a bucket to unsigned requests.
    if run.options.kind == MigrationKind::Minio {
        return store(run, source, "policy", None).await.and(omission(reason));
    }
    store(run, source, "policy", Some(deny_everything(bucket))).await?;
    omission(format!("{reason}; the bucket denies every request until its owner sets a policy"))
}

/// The ACL with the cluster's accounts. Grants to unknown users are reported and left out.
pub(super) async fn translate_acl(
    run: &Run<'_>,
    subject: &str,
    root: &Element,
    bucket_owner: &str,
    users: &BTreeMap<String, String>,
) -> Outcome<Acl> {
    let mut accounts = BTreeMap::new();
    let grants: Vec<_> = root.all("AccessControlList").flat_map(|list| list.all("Grant")).collect();
    let named: Vec<_> = (root.all("Owner").chain(grants.iter().flat_map(|grant| grant.all("Grantee"))))
        .filter_map(|account| users.get_key_value(account.text("ID")?))
        .collect();
    for (id, name) in named {
        let is_named = name == bucket_owner || run.options.dry_run;
        let account = if is_named { Some(name.clone()) } else { run.s3.users().account_id(name).await? };
        accounts.extend(account.map(|account| (id.as_str(), account)));
    }
    let account_in = |parent: &Element| accounts.get(parent.text("ID")?).cloned();
    let owner = root.all("Owner").find_map(account_in).unwrap_or_else(|| bucket_owner.to_owned());
    let mut acl = Acl { owner, grants: Vec::new() };
    for grant in grants {
        let permission = Permission::ALL.into_iter().find(|(_, name, _)| Some(*name) == grant.text("Permission"));
        let named = grant.all("Grantee").next();
        let grantee = named.and_then(|named| match named.text("URI") {
            Some(uri) => Grantee::of_uri(uri),
            None => account_in(named).map(Grantee::Account),
        });
        match grantee.zip(permission) {
            Some((grantee, (permission, ..))) => acl.grants.push(Grant { grantee, permission }),
            None => {
                let name =
                    named.and_then(|named| ["ID", "URI", "EmailAddress"].into_iter().find_map(|at| named.text(at)));
                run.omit(subject, format!("the grantee {:?} is not known here", name.unwrap_or_default()));
            }
        }
    }
    Ok(acl)
}

async fn copy_acl(run: &Run<'_>, source: &SourceBucket, users: &BTreeMap<String, String>) -> Outcome {
    let Some(root) = fetch(source, "acl").await? else { return Ok(()) };
    let acl = translate_acl(run, &format!("acl of {}", source.name), &root, &source.owner, users).await?;
    let wanted = (acl != Acl::private(&source.owner)).then(|| encode(&Acl { owner: source.owner.clone(), ..acl }));
    if !run.options.dry_run {
        let bucket = run.s3.existing_bucket(&source.name).await?;
        if bucket.setting(ACL) != wanted.as_ref() {
            run.storage().set_setting(&bucket, ACL, wanted, &Silent).await?;
        }
    }
    Ok(())
}

async fn copy_quota(run: &Run<'_>, source: &SourceBucket) -> Outcome {
    let holder = Holder::Bucket(&source.name);
    match source.quota.filter(|_| !run.options.dry_run) {
        Some(quota) if run.s3.limits(holder).await?.0 != quota => Ok(run.s3.set_quota(holder, quota).await?),
        _ => Ok(()),
    }
}

async fn checked_lifecycle(run: &Run<'_>, source: &SourceBucket) -> Outcome<Option<Element>> {
    let Some(mut root) = fetch(source, "lifecycle").await? else { return Ok(None) };
    // MinIO adds the time of the last change.
    root.children.retain(|child| child.name != "ExpiryUpdatedAt");
    for rule in root.children.iter_mut().filter(|rule| rule.text("Filter").or(rule.text("Prefix")).is_none()) {
        rule.children.push(Element { name: "Filter".to_owned(), ..Element::default() });
    }
    let parsed: dto::BucketLifecycleConfiguration = xml::parse(root.to_string().as_bytes()).map_err(Problem::of_s3)?;
    for rule in crate::lifecycle::parse(parsed.rules, 0).map_err(Problem::of_s3)? {
        let mut classes: Vec<_> = rule.transitions.into_iter().map(|(_, class)| class).collect();
        classes.extend(rule.noncurrent_transitions.into_iter().map(|(_, class)| class));
        for class in classes {
            run.storage().pool_of(Some(&class)).await.map_err(|error| Problem::of_refusal(error.into()))?;
        }
    }
    Ok(Some(root))
}

async fn report_unsupported(source: &SourceBucket, (name, mark, advice): (&str, Option<&str>, &str)) -> Outcome {
    match fetch(source, name).await? {
        Some(root) if mark.is_none_or(|mark| root.all(mark).next().is_some()) => omission(advice),
        _ => Ok(()),
    }
}

/// Copies the other settings, and reports each one that fails.
pub(super) async fn carry(run: &Run<'_>, source: &SourceBucket, users: &BTreeMap<String, String>) -> Outcome<Deferred> {
    let subject = |name: &str| format!("{name} of {}", source.name);
    match copy_policy(run, source, users).await {
        // The keys of radosgw's other users already work, and the ACLs may grant them what the policy denies.
        Err(Problem::Failure(error)) if run.options.kind == MigrationKind::Radosgw => {
            return Err(error.context("copy the policy").into());
        }
        outcome => run.note(subject("policy"), outcome),
    };
    if run.options.kind != MigrationKind::Minio {
        run.note(subject("acl"), copy_acl(run, source, users).await);
    }
    for name in COPIED {
        run.note(subject(name), copy(run, source, name).await);
    }
    run.note(subject("quota"), copy_quota(run, source).await);
    for setting in REPORTED {
        run.note(subject(setting.0), report_unsupported(source, setting).await);
    }
    Ok(Deferred { lifecycle: run.note(subject("lifecycle"), checked_lifecycle(run, source).await).flatten() })
}
