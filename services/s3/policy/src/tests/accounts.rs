//! IAM and STS calls, and the stored form of accounts.

use serde_json::json;

use super::document;
use crate::{
    Account, BucketAccess, CLUSTER_ACCOUNT, Call, Caller, Context, IamKey, KeyScope, Resource, Session, Subject,
    WebIdentity, authorize,
};

const TRUST: &str = r#"{"Statement":{"Effect":"Allow","Principal":{"AWS":"other"},"Action":"sts:AssumeRole"}}"#;
const ALLOW: &str = r#"{"Statement":{"Effect":"Allow","Action":"s3:*","Resource":"*"}}"#;

fn empty(name: &str) -> Account {
    Account::from_records(name, std::iter::empty()).unwrap()
}

/// `line` is the action and its `Name=value` parameters.
fn call(line: &str) -> Call {
    let mut words = line.split(' ');
    let action = words.next().unwrap().to_owned();
    let pairs = words.map(|word| word.split_once('=').unwrap());
    let parameters = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let random = [line.bytes().fold(0, u8::wrapping_add); 64];
    Call { action, parameters, now_ms: 1000, region: "here".to_owned(), random }
}

fn run(account: &mut Account, caller: &Caller, line: &str) -> Result<String, &'static str> {
    let mut changed = account.clone();
    let xml = changed.execute(caller, &Context::default(), &call(line)).map_err(|fault| fault.code)?;
    *account = changed;
    Ok(xml)
}

/// Calls that build an account with one entity of each type.
fn setup() -> Vec<String> {
    let provider = "CreateOpenIDConnectProvider Url=https://idp.test ClientIDList.member.1=app";
    [
        "CreateUser UserName=Ada Path=/team/ Tags.member.1.Key=k Tags.member.1.Value=v",
        "CreateAccessKey UserName=ada",
        "CreateGroup GroupName=g",
        "AddUserToGroup GroupName=g UserName=ada",
        &format!("CreatePolicy PolicyName=p PolicyDocument={ALLOW}"),
        "AttachGroupPolicy GroupName=g PolicyArn=arn:aws:iam::own:policy/p",
        &format!("CreateRole RoleName=r AssumeRolePolicyDocument={TRUST}"),
        &format!("PutRolePolicy RoleName=r PolicyName=i PolicyDocument={ALLOW}"),
        provider,
        "CreateTopic Name=t Attributes.entry.1.key=push-endpoint Attributes.entry.1.value=https://hook.test/",
    ]
    .map(str::to_owned)
    .into()
}

fn populated() -> Account {
    let mut account = empty("own");
    for line in setup() {
        run(&mut account, &Caller::root("own"), &line).unwrap();
    }
    account
}

fn may_list(caller: &Caller, owner: &str) -> bool {
    let bucket = BucketAccess::private("b", owner);
    authorize(caller, "s3:ListBucket", Resource::Bucket(&bucket), &Context::default()).is_allowed()
}

fn ada(account: &Account) -> Session {
    Session::permanent("own", Subject::User(account.keys().next().unwrap().0.to_owned()))
}

/// An account, and its user with one statement that allows something on all resources.
fn delegate(statement: &serde_json::Value) -> (Account, Caller) {
    let (mut account, mut statement) = (populated(), statement.clone());
    (statement["Effect"], statement["Resource"]) = (json!("Allow"), json!("*"));
    let line = format!("PutUserPolicy UserName=ada PolicyName=i PolicyDocument={}", json!({ "Statement": statement }));
    run(&mut account, &Caller::root("own"), &line).unwrap();
    let user = account.caller(&ada(&account), &empty(CLUSTER_ACCOUNT)).unwrap();
    (account, user)
}

#[test]
fn no_call_succeeds_without_a_permission() {
    let mut account = populated();
    let user = account.caller(&ada(&account), &empty(CLUSTER_ACCOUNT)).unwrap();
    let parameters = "UserName=ada GroupName=g RoleName=r PolicyName=i Name=t PolicyArn=arn:aws:iam::own:policy/p \
        Url=https://x.test OpenIDConnectProviderArn=arn:aws:iam::own:oidc-provider/idp.test \
        TopicArn=arn:aws:sns:here:own:t SubscriptionArn=arn:aws:sns:here:own:t:push-endpoint";
    let nouns = "User Users Group Groups Role Roles Policy Policies PolicyVersion AccessKey AccessKeys UserPolicy \
        RolePolicies UserTags OpenIDConnectProvider OpenIDConnectProviders Topic Topics TopicAttributes Subscriptions";
    let verbs = ["Create", "Get", "List", "Put", "Set", "Update", "Delete", "Attach", "Detach", "Tag"];
    let actions = verbs.iter().flat_map(|verb| nouns.split(' ').map(move |noun| format!("{verb}{noun}")));
    for action in actions.chain(["Subscribe", "Unsubscribe", "AddUserToGroup", "GetAccountSummary"].map(String::from)) {
        for caller in [&user, &Caller::root("other"), &Caller::default()] {
            let outcome = run(&mut account, caller, &format!("{action} {parameters}"));
            let is_refused = matches!(outcome, Err("AccessDenied" | "AuthorizationError" | "NotImplemented"));
            assert!(is_refused, "{action}: {outcome:?}");
        }
    }
}

#[test]
fn a_parameter_that_an_action_ignores_satisfies_no_condition() {
    let (read_only, tag) = ("arn:aws:iam::aws:policy/IAMReadOnlyAccess", "Tags.member.1.Key=k Tags.member.1.Value=v");
    let put = format!("PutUserPolicy UserName=ada PolicyName=all PolicyDocument={ALLOW}");
    let create = format!("CreatePolicy PolicyName=q PolicyDocument={ALLOW}");
    for (key, value, parameter, using, ignoring) in [
        ("iam:PolicyARN", read_only, &*format!("PolicyArn={read_only}"), "AttachUserPolicy UserName=ada", &put),
        ("aws:RequestTag/k", "v", tag, "CreateUser UserName=new", &put),
        ("aws:TagKeys", "k", "TagKeys.member.1=k", "UntagUser UserName=ada", &put),
        (
            "iam:PermissionsBoundary",
            read_only,
            &format!("PermissionsBoundary={read_only}"),
            "CreateUser UserName=new",
            &create,
        ),
    ] {
        let condition = json!({ "StringEquals": { key: value } });
        let (mut account, user) = delegate(&json!({ "Action": "iam:*", "Condition": condition }));
        assert_eq!(run(&mut account, &user, &format!("{ignoring} {parameter}")), Err("AccessDenied"), "{key}");
        assert_eq!(run(&mut account, &user, &format!("{using} {parameter}")).err(), None, "{key}");
    }
}

#[test]
fn tags_of_a_new_user_need_their_own_permission() {
    let (mut account, user) = delegate(&json!({ "Action": "iam:CreateUser" }));
    let tagged = "CreateUser UserName=new Tags.member.1.Key=k Tags.member.1.Value=v";
    assert_eq!(run(&mut account, &user, tagged), Err("AccessDenied"));
    assert_eq!(run(&mut account, &user, "CreateUser UserName=new").err(), None);
}

#[test]
fn permissions_follow_groups_versions_and_boundaries() {
    let (mut account, root, cluster) = (populated(), Caller::root("own"), empty(CLUSTER_ACCOUNT));
    let (session, policy) = (ada(&account), "PolicyArn=arn:aws:iam::own:policy/p");
    let deny = ALLOW.replace("Allow", "Deny");
    for (line, outcome, is_allowed) in [
        ("UpdateGroup GroupName=g NewGroupName=h", None, true),
        ("DeleteGroup GroupName=h", Some("DeleteConflict"), true),
        ("CreateUser UserName=ADA", Some("EntityAlreadyExists"), true),
        (&format!("DeletePolicy {policy}"), Some("DeleteConflict"), true),
        (&format!("CreatePolicyVersion {policy} PolicyDocument={deny} SetAsDefault=true"), None, false),
        (&format!("SetDefaultPolicyVersion {policy} VersionId=v1"), None, true),
        (
            "PutUserPermissionsBoundary UserName=ada PermissionsBoundary=arn:aws:iam::aws:policy/IAMFullAccess",
            None,
            false,
        ),
        ("DeleteUserPermissionsBoundary UserName=ada", None, true),
        ("RemoveUserFromGroup GroupName=h UserName=ada", None, false),
        ("AttachUserPolicy UserName=ada PolicyArn=arn:aws:iam::other:policy/p", Some("NoSuchEntity"), false),
    ] {
        assert_eq!(run(&mut account, &root, line).err(), outcome, "{line}");
        assert_eq!(may_list(&account.caller(&session, &cluster).unwrap(), "own"), is_allowed, "{line}");
    }
}

#[test]
fn a_role_needs_trust_and_its_sessions_end_with_it() {
    let (mut account, root, cluster) = (populated(), Caller::root("own"), empty(CLUSTER_ACCOUNT));
    let assume = |account: &Account, caller: &Caller, more: &str| {
        let line = format!("AssumeRole RoleArn=arn:aws:iam::own:role/r RoleSessionName=s{more}");
        account.assume_role(caller, &Context::default(), &call(&line)).map_err(|fault| fault.code)
    };
    let other = Caller::root("other");
    assert_eq!(assume(&account, &root, ""), Err("AccessDenied"));
    assert_eq!(assume(&account, &other, " Tags.member.1.Key=k"), Err("AccessDenied"));
    assert_eq!(assume(&account, &other, " DurationSeconds=3601"), Err("ValidationError"));
    let session = assume(&account, &other, "").unwrap();
    let caller = account.caller(&session, &cluster).unwrap();
    assert!(may_list(&caller, "own") && !may_list(&caller, "other"));
    assert_eq!(Session::of_caller(&caller, &call("GetSessionToken")).unwrap_err().code, "AccessDenied");
    let narrow = assume(&account, &other, &format!(" Policy={}", ALLOW.replace("s3:*", "s3:Get*"))).unwrap();
    assert!(!may_list(&account.caller(&narrow, &cluster).unwrap(), "own"));
    run(&mut account, &root, "DeleteRolePolicy RoleName=r PolicyName=i").unwrap();
    run(&mut account, &root, "DeleteRole RoleName=r").unwrap();
    run(&mut account, &root, &format!("CreateRole RoleName=r Path=/ AssumeRolePolicyDocument={TRUST}")).unwrap();
    assert!(account.caller(&session, &cluster).is_none());
}

#[test]
fn a_trust_policy_sees_the_claims_of_a_token() {
    let mut account = populated();
    let trust = document(json!({
        "Effect": "Allow", "Action": "sts:AssumeRoleWithWebIdentity",
        "Principal": { "Federated": "arn:aws:iam::own:oidc-provider/idp.test" },
        "Condition": { "StringEquals": { "idp.test:sub": "job" } },
    }));
    run(&mut account, &Caller::root("own"), &format!("UpdateAssumeRolePolicy RoleName=r PolicyDocument={trust}"))
        .unwrap();
    let call = call("AssumeRoleWithWebIdentity RoleArn=arn:aws:iam::own:role/r RoleSessionName=s");
    for (issuer, subject, expected) in [("idp.test", "job", true), ("idp.test", "x", false), ("x.test", "job", false)] {
        let claims = vec![("sub".to_owned(), subject.to_owned())];
        let token = WebIdentity { issuer: format!("https://{issuer}"), claims, tags: Vec::new() };
        assert_eq!(account.assume_with_token(&token, &Context::default(), &call).is_ok(), expected);
    }
}

#[test]
fn only_an_administrator_sets_cluster_wide_policies() {
    let (mut cluster, line) =
        (empty(CLUSTER_ACCOUNT), format!("PutUserPolicy UserName=own PolicyName=p PolicyDocument={ALLOW}"));
    cluster.enroll("own", 0);
    assert_eq!(run(&mut cluster, &Caller::root("own"), &line), Err("AccessDenied"));
    run(&mut cluster, &Caller { is_admin: true, ..Caller::root("boss") }, &line).unwrap();
    let root = |name| empty(name).caller(&Session::permanent(name, Subject::Root), &cluster).unwrap();
    assert!(may_list(&root("own"), "other") && !may_list(&root("OWN"), "other"));
}

#[test]
fn stored_accounts_stay_readable() {
    let mut account = populated();
    account.settings.quota.bytes = Some(5);
    let lines =
        account.records().into_iter().map(|(key, json)| format!("{key} {}\n", String::from_utf8(json).unwrap()));
    let (text, stored) = (lines.collect::<String>(), include_str!("account.txt"));
    assert!(text == stored, "the stored format changed:\n{text}");
    let records = stored.lines().map(|line| line.split_once(' ').unwrap()).map(|(key, json)| (key, json.as_bytes()));
    assert_eq!(Account::from_records("own", records).unwrap(), account);
}

#[test]
fn the_fields_of_release_4_have_fixed_names() {
    let (mut account, tag) = (populated(), "Tags.member.1.Key=k Tags.member.1.Value=v");
    let topic = format!("CreateTopic Name=n Attributes.entry.1.key=DisplayName Attributes.entry.1.value=d {tag}");
    for line in [&topic, &format!("TagPolicy PolicyArn=arn:aws:iam::own:policy/p {tag}")] {
        assert!(call(line).needs_release_4());
        run(&mut account, &Caller::root("own"), line).unwrap();
    }
    for line in [topic.as_str(), "CreateRole RoleName=r"] {
        account.bind_principals(&call(line), [("a".into(), "a:1".into())].into()).unwrap();
    }
    let records = account.records();
    assert!(records["topic/n"].ends_with(br#""policy_ids":{"a":"a:1"},"tags":{"k":"v"},"display_name":"d"}"#));
    assert!(records["policy/p"].ends_with(br#""tags":{"k":"v"}}"#));
    assert!(records["role/r"].ends_with(br#""trust_ids":{"a":"a:1"}}}"#));
}

/// The account of the administrator `own`, and the cluster-wide account, in which `other` is an account too.
struct Administrator {
    own: Account,
    cluster: Account,
}

impl Administrator {
    fn new(own: Account) -> Self {
        let mut cluster = empty(CLUSTER_ACCOUNT);
        cluster.enroll("other", 0);
        Self { own, cluster }
    }

    fn run(&mut self, line: &str) -> Result<String, &'static str> {
        let call = call(line);
        let caller = Caller { is_admin: true, ..Caller::root("own") };
        let is_own = self.own.is_addressed(&call, &self.cluster, call.optional("UserName") == Some("other"));
        let (target, other) = if is_own { (&mut self.own, &self.cluster) } else { (&mut self.cluster, &self.own) };
        let mut changed = target.clone();
        let xml = changed.execute_beside(other, &caller, &Context::default(), &call).map_err(|fault| fault.code)?;
        *target = changed;
        Ok(xml)
    }

    /// Whether the IAM user with the first key may list the buckets of its own account, and those of a third.
    fn reach(&self) -> [bool; 2] {
        let user = self.own.caller(&ada(&self.own), &self.cluster).unwrap();
        ["own", "third"].map(|owner| may_list(&user, owner))
    }
}

#[test]
fn an_administrators_users_use_cluster_wide_groups_and_policies_within_their_account() {
    let mut admin = Administrator::new(empty("own"));
    let policy = "PolicyArn=arn:aws:iam:::policy/p";
    let create = format!("CreatePolicy PolicyName=p PolicyDocument={ALLOW}");
    for line in ["CreateUser UserName=app", "CreateAccessKey UserName=app", "CreateGroup GroupName=g", &create] {
        admin.run(line).unwrap();
    }
    assert_eq!(admin.reach(), [false, false]);

    let attach = format!("AttachUserPolicy UserName=app {policy}");
    assert!(admin.cluster.is_referred_to(&call(&attach)));
    admin.run(&attach).unwrap();
    assert_eq!(admin.reach(), [true, false]);
    assert_eq!(admin.run(&format!("DeletePolicy {policy}")), Err("DeleteConflict"));
    admin.run(&format!("DetachUserPolicy UserName=app {policy}")).unwrap();
    assert_eq!(admin.reach(), [false, false]);

    assert!(admin.cluster.is_referred_to(&call("AddUserToGroup GroupName=g UserName=app")));
    for user in ["app", "other"] {
        admin.run(&format!("AddUserToGroup GroupName=g UserName={user}")).unwrap();
    }
    admin.run(&format!("AttachGroupPolicy GroupName=g {policy}")).unwrap();
    assert_eq!(admin.reach(), [true, false]);
    let account = empty("other").caller(&Session::permanent("other", Subject::Root), &admin.cluster).unwrap();
    assert!(may_list(&account, "third"), "the group has lost its cluster-wide meaning");
    for line in ["ListUsers", "GetGroup GroupName=g"] {
        let xml = admin.run(line).unwrap();
        assert!(xml.contains("arn:aws:iam::own:user/app") && xml.contains("arn:aws:iam:::user/other"), "{xml}");
    }
    assert!(admin.run("ListGroupsForUser UserName=app").unwrap().contains("arn:aws:iam:::group/g"));
    admin.run("RemoveUserFromGroup GroupName=g UserName=app").unwrap();
    assert_eq!(admin.reach(), [false, false]);
    assert!(admin.own.records().into_keys().eq(["user/app"]));
    assert!(admin.cluster.records().into_keys().eq(["group/g", "policy/p", "user/other"]));
}

#[test]
fn an_administrator_reaches_the_existing_entities_of_its_account() {
    let mut admin = Administrator::new(populated());
    for (line, expected) in [
        ("ListUsers", "arn:aws:iam::own:user/team/Ada"),
        ("ListRoles", "arn:aws:iam::own:role/r"),
        ("ListPolicies Scope=Local", "arn:aws:iam::own:policy/p"),
        ("GetGroup GroupName=g", "arn:aws:iam::own:user/team/Ada"),
        ("GetPolicy PolicyArn=arn:aws:iam::own:policy/p", "<AttachmentCount>1<"),
    ] {
        assert!(admin.run(line).unwrap().contains(expected), "{line}");
    }
    // Gateways look for the groups and policies of an account only in the cluster-wide account.
    assert_eq!(admin.run("AddUserToGroup GroupName=g UserName=other"), Err("NoSuchEntity"));
    assert_eq!(
        admin.run("AttachUserPolicy UserName=other PolicyArn=arn:aws:iam::own:policy/p"),
        Err("ValidationError")
    );
    assert_eq!(admin.run("DeleteGroup GroupName=g:"), Err("NoSuchEntity"));
    assert_eq!(admin.run("CreateUser UserName=other"), Err("ValidationError"));

    // An IAM user with the name of an account can still lose its key, and the name still means the account.
    admin.run("UpdateUser UserName=ada NewUserName=other").unwrap();
    let before = admin.own.clone();
    admin.run(&format!("PutUserPolicy UserName=other PolicyName=i PolicyDocument={ALLOW}")).unwrap();
    assert_eq!(admin.own, before);
    let access = admin.own.keys().next().unwrap().1.access.clone();
    admin.run(&format!("DeleteAccessKey UserName=other AccessKeyId={access}")).unwrap();
    assert_eq!(admin.own.keys().count(), 0);
}

#[test]
fn a_group_name_of_both_accounts_means_the_cluster_wide_group_and_a_removal_means_both() {
    let mut admin = Administrator::new(populated());
    admin.run("CreateGroup GroupName=g Path=/shared/").unwrap();
    assert_eq!(admin.reach(), [true, false]);
    admin.run("RemoveUserFromGroup GroupName=g UserName=ada").unwrap();
    assert_eq!(admin.reach(), [false, false]);
    admin.run("AddUserToGroup GroupName=g UserName=ada").unwrap();
    assert_eq!(admin.reach(), [false, false]);
    assert!(admin.run("GetGroup GroupName=g").unwrap().contains("user/team/Ada"));
}

#[test]
fn a_bucket_key_has_exactly_its_scope() {
    let key = IamKey { access: "AK".into(), secret: "secret".into(), is_active: true, created_ms: 0 };
    for (prefix, is_read_only) in [("", false), ("", true), ("app/", false)] {
        let scope = KeyScope { bucket: "b".into(), prefix: prefix.into(), is_read_only };
        let mut account = empty("own");
        account.add_bucket_key("app", "AIDA1".into(), &scope, key.clone()).unwrap();
        let user = account.caller(&ada(&account), &empty(CLUSTER_ACCOUNT)).unwrap();
        let may = |action: &str, bucket: &str, name: &str| {
            let access = BucketAccess::private(bucket, "own");
            let mut context = Context::default();
            context.add("s3:prefix", name);
            let resource =
                if action.contains("Bucket") { Resource::Bucket(&access) } else { Resource::Key(&access, name) };
            authorize(&user, action, resource, &context).is_allowed()
        };
        for (action, is_allowed) in [
            ("s3:GetObject", true),
            ("s3:ListBucket", true),
            ("s3:PutObject", !is_read_only),
            ("s3:DeleteObject", !is_read_only),
            ("s3:DeleteObjectVersion", false),
            ("s3:PutObjectAcl", false),
            ("s3:PutBucketPolicy", false),
            ("s3:DeleteBucket", false),
        ] {
            assert_eq!(may(action, "b", "app/x"), is_allowed, "{action} with {scope:?}");
            assert_eq!(may(action, "b", "apple"), is_allowed && prefix.is_empty(), "{action} with {scope:?}");
            assert!(!may(action, "b2", "app/x"), "{action} with {scope:?}");
        }
        assert_eq!(account.keys_with_scopes().next().unwrap().2, Some(scope));
        let widen = format!("PutUserPolicy UserName=app PolicyName=more PolicyDocument={ALLOW}");
        let mut widened = account.clone();
        run(&mut widened, &Caller::root("own"), &widen).unwrap();
        assert_eq!(widened.keys_with_scopes().next().unwrap().2, None);
        widened.remove_key("AK").unwrap();
        assert!(widened.has_user("app") && widened.keys().next().is_none());
        account.remove_key("AK").unwrap();
        assert_eq!(account, empty("own"));
    }
    for (prefix, is_valid) in
        [("a*", false), ("${aws:userid}", false), (&*"a".repeat(1025), false), (&*"a".repeat(1024), true)]
    {
        let scope = KeyScope { bucket: "b".into(), prefix: prefix.into(), is_read_only: false };
        assert_eq!(
            empty("own").add_bucket_key("app", "AIDA1".into(), &scope, key.clone()).is_ok(),
            is_valid,
            "{prefix}"
        );
    }
}

#[test]
fn a_denial_names_the_policy_and_its_statement() {
    let deny = r#"{"Statement":{"Sid":"No","Effect":"Deny","Action":"s3:GetObject","Resource":"*"}}"#;
    let mut account = populated();
    run(&mut account, &Caller::root("own"), &format!("PutGroupPolicy GroupName=g PolicyName=n PolicyDocument={deny}"))
        .unwrap();
    let (id, _) = account.keys().next().unwrap();
    let session = Session::permanent("own", Subject::User(id.to_owned()));
    let caller = account.caller(&session, &empty(CLUSTER_ACCOUNT)).unwrap();
    let bucket = BucketAccess::private("b", "own");
    assert_eq!(
        crate::explain_denial(&caller, "s3:GetObject", Resource::Object(&bucket, "k", None), &Context::default()),
        Some(r#"explicit deny of s3:GetObject: statement 1 (Sid "No") of the identity policy n of g"#.to_owned())
    );
}
