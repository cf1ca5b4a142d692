//! The IAM, STS and SNS APIs. They share the gateway's endpoint and use AWS's query protocol on the path `/`.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use hyper::{
    Method, StatusCode,
    header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue},
};
use s3_http::{
    head::{Head, parse_pairs},
    times::seconds,
};
use s3_policy::{
    CLUSTER_ACCOUNT, Call, Caller, CallerKind, Context, Fault, IamKey, Resource, Session, authorize, element,
    format_time, parse_arn, root_element, text_element,
};
use s3_store::{
    Storage,
    accounts::Stored,
    users::{UserKey, random_bytes},
};
use s3_workers::Purpose;
use s3s::{HttpResponse, S3Error, S3ErrorCode};
use types::Release;

use super::{numbers, tokens::Ticket};
use crate::{
    access::{
        context::{of_caller, of_exchange},
        principals,
    },
    auth::Identity,
    errors::{of_cluster, of_store},
    gateway::Gateway,
    request::Exchange,
};

const STS_ACTIONS: [&str; 4] = ["AssumeRole", "AssumeRoleWithWebIdentity", "GetCallerIdentity", "GetSessionToken"];

const IAM: (&str, &str) = ("iam", "https://iam.amazonaws.com/doc/2010-05-08/");

/// The service in a call's signature, and the XML namespace of its reply.
fn api_of(call: &Call) -> (&'static str, &'static str) {
    if STS_ACTIONS.contains(&call.action.as_str()) {
        ("sts", "https://sts.amazonaws.com/doc/2011-06-15/")
    } else if call.is_for_topics() {
        ("sns", "http://sns.amazonaws.com/doc/2010-03-31/")
    } else {
        IAM
    }
}

/// Whether a request is a call of one of the three APIs.
pub(crate) fn is_call(head: &Head) -> bool {
    let is_root = head.path == "/" && head.host_bucket().is_none();
    is_root && (head.method == Method::POST || (head.method == Method::GET && head.query.contains_key("Action")))
}

/// A fault, or an error of the cluster that becomes one.
struct Failure(Fault);

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        Self(fault)
    }
}

impl From<S3Error> for Failure {
    fn from(error: S3Error) -> Self {
        let (status, code) = match error.code() {
            S3ErrorCode::InvalidAccessKeyId | S3ErrorCode::InvalidToken => (403, "InvalidClientTokenId"),
            S3ErrorCode::ExpiredToken => (403, "ExpiredToken"),
            S3ErrorCode::SignatureDoesNotMatch | S3ErrorCode::RequestTimeTooSkewed => (403, "SignatureDoesNotMatch"),
            S3ErrorCode::AccessDenied => (403, "AccessDenied"),
            code if code.as_str() == "UserSuspended" => (403, "UserSuspended"),
            S3ErrorCode::SlowDown => (400, "Throttling"),
            _ => match error.status_code().map_or(500, |status| status.as_u16()) {
                status @ 500.. => (status, "ServiceFailure"),
                status => (status, "ValidationError"),
            },
        };
        Self(Fault::new(status, code, error.message().unwrap_or(code)))
    }
}

impl From<client::Error> for Failure {
    fn from(error: client::Error) -> Self {
        of_cluster(error).into()
    }
}

/// Authenticates and executes a call. `body` is the complete form.
pub(crate) async fn serve(gateway: &Gateway, mut head: Head, body: Bytes, exchange: &Exchange) -> HttpResponse {
    let id = text_element("RequestId", &exchange.id);
    let call = parse(gateway, &head, &body);
    let (_, namespace) = call.as_ref().map_or(IAM, api_of);
    let root = |name: &str, xml: String| root_element(name, namespace, &xml);
    let outcome = async {
        let call = call?;
        let xml = dispatch(gateway, &mut head, &body, exchange, &call).await?;
        let result = element(&format!("{}Result", call.action), xml);
        let content = numbers::by_number(&gateway.storage.accounts, &result).await? + &element("ResponseMetadata", &id);
        Ok(root(&format!("{}Response", call.action), content))
    };
    let (status, xml) = match outcome.await {
        Ok(xml) => (200, xml),
        Err(Failure(Fault { status, code, message })) => {
            let fields = text_element("Type", if status < 500 { "Sender" } else { "Receiver" })
                + &text_element("Code", code)
                + &text_element("Message", message.chars().take(1000).collect::<String>());
            (status, root("ErrorResponse", element("Error", fields) + &id))
        }
    };
    let mut response = HttpResponse::new(xml.into());
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/xml"));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

fn parse(gateway: &Gateway, head: &Head, body: &[u8]) -> Result<Call, Failure> {
    let form = std::str::from_utf8(body).ok().and_then(parse_pairs);
    let mut parameters: BTreeMap<String, String> = head.query.clone();
    for (name, value) in form.ok_or_else(|| Fault::invalid("The form is not percent-encoded UTF-8."))? {
        if parameters.insert(name.clone(), value).is_some() {
            return Err(Fault::invalid(format!("The parameter `{name}` appears more than once.")).into());
        }
    }
    let action = parameters.remove("Action").filter(|action| action.bytes().all(|byte| byte.is_ascii_alphanumeric()));
    let action = action.ok_or_else(|| Fault::new(400, "MissingAction", "The request has no valid Action."))?;
    let region = gateway.settings.region.clone();
    Ok(Call { action, parameters, now_ms: gateway.storage.clock.now().latest_ms(), region, random: random_bytes()? })
}

async fn dispatch(
    gateway: &Gateway,
    head: &mut Head,
    body: &[u8],
    exchange: &Exchange,
    call: &Call,
) -> Result<String, Failure> {
    let access = &gateway.access;
    if call.action == "AssumeRoleWithWebIdentity" {
        let call = &numbers::by_name(&gateway.storage.accounts, call).await?;
        let stored = gateway.storage.accounts.load(account_in(call.required("RoleArn")?)?).await?;
        let text = call.required("WebIdentityToken")?;
        let token = access
            .signing_keys
            .verify(&gateway.background.destinations, &stored.account, text, call.now_ms / 1000)
            .await?;
        let context = of_exchange(head, exchange);
        let mut xml = issue(gateway, stored.account.assume_with_token(&token, &context, call)?, call).await?;
        for (name, claim) in [("SubjectFromWebIdentityToken", "sub"), ("Audience", "aud")] {
            xml.extend(
                token.claims.iter().find(|(other, _)| other == claim).map(|(_, value)| text_element(name, value)),
            );
        }
        return Ok(xml + &text_element("Provider", &token.issuer));
    }
    let (service, _) = api_of(call);
    let identity = access.keys.authenticate_call(head, body, service, seconds(call.now_ms)).await?;
    exchange.note(|notes| notes.user = Some(identity.clone()));
    access.throttle.admit(&identity, None, &head.method)?;
    gateway.metrics.requests.with(service).increment();
    let call = &numbers::by_name(&gateway.storage.accounts, call).await?;
    let (caller, context) = (&*identity.caller, of_caller(&identity.caller, head, exchange));
    match call.action.as_str() {
        "GetCallerIdentity" => Ok(text_element("Arn", &caller.arn)
            + &text_element("UserId", &caller.id)
            + &text_element("Account", &caller.account)),
        "GetSessionToken" => issue(gateway, Session::of_caller(caller, call)?, call).await,
        "AssumeRole" => {
            let stored = gateway.storage.accounts.load(account_in(call.required("RoleArn")?)?).await?;
            issue(gateway, stored.account.assume_role(caller, &context, call)?, call).await
        }
        action
            if caller.kind == CallerKind::Root
                && call.optional("UserName").is_none()
                && (action == "GetUser" || action.contains("AccessKey")) =>
        {
            execute_on_root(gateway, exchange, caller, &context, call).await
        }
        _ => execute_on_account(gateway, exchange, &identity, &context, call).await,
    }
}

fn account_in(arn: &str) -> Result<&str, Fault> {
    let account = parse_arn(arn).map(|(_, account, _)| account);
    account.ok_or_else(|| {
        Fault::invalid(format!("Invalid ARN `{arn}`: expected arn:aws:SERVICE:REGION:ACCOUNT:RESOURCE."))
    })
}

/// Creates temporary credentials.
async fn issue(gateway: &Gateway, session: Session, call: &Call) -> Result<String, Failure> {
    gateway.storage.require_upgrade().await?;
    let unknown = || Fault::missing(format!("account `{}`", session.account));
    let (identity, account_created_ms) = gateway.access.keys.identity(&session).await?.ok_or_else(unknown)?;
    let expires_ms = session.lifetime_ms.map_or(0, |(_, expires_ms)| expires_ms);
    let (access, ticket) = (call.new_id("ASIA"), Ticket { secret: call.new_secret(), account_created_ms, session });
    let credentials = text_element("AccessKeyId", &access)
        + &text_element("SecretAccessKey", &ticket.secret)
        + &text_element("SessionToken", gateway.access.keys.tokens.issue(&access, &ticket).await?)
        + &text_element("Expiration", format_time(expires_ms));
    let caller = &identity.caller;
    let role = text_element("Arn", &caller.arn) + &text_element("AssumedRoleId", &caller.id);
    let role = if caller.kind == CallerKind::Role { element("AssumedRoleUser", role) } else { String::new() };
    Ok(element("Credentials", credentials) + &role)
}

/// Which of its two accounts an administrator's IAM call addresses.
struct Route {
    is_own: bool,
    /// The account that the call does not address.
    other: Arc<Stored>,
    needs_release_5: bool,
}

async fn is_account(storage: &Storage, name: Option<&str>) -> client::Result<bool> {
    let Some(name) = name else { return Ok(false) };
    Ok(storage.users.find(name).await?.is_some())
}

impl Route {
    async fn of(storage: &Storage, administrator: &str, call: &Call) -> Result<Self, Failure> {
        let own = storage.accounts.load(administrator).await?;
        let cluster = storage.accounts.load(CLUSTER_ACCOUNT).await?;
        let names_account = is_account(storage, call.optional("UserName")).await?;
        if (call.action == "CreateUser" && names_account) || is_account(storage, call.optional("NewUserName")).await? {
            let message = "A user of `ika s3 user` has this name, so an administrator's IAM user cannot have it.";
            return Err(Fault::new(409, "EntityAlreadyExists", message).into());
        }
        let is_own = own.account.is_addressed(call, &cluster.account, names_account);
        let needs_release_5 = is_own && cluster.account.is_referred_to(call);
        Ok(Self { is_own, other: if is_own { cluster } else { own }, needs_release_5 })
    }
}

async fn execute_on_account(
    gateway: &Gateway,
    exchange: &Exchange,
    identity: &Identity,
    context: &Context,
    call: &Call,
) -> Result<String, Failure> {
    let caller = &*identity.caller;
    let user = call.optional("UserName");
    let is_about_own_account = user == Some(&caller.account)
        && call.action != "CreateUser"
        && !gateway.storage.accounts.load(&caller.account).await?.account.has_user(&caller.account);
    let route = match caller.is_admin && !call.is_for_topics() {
        true => Some(Route::of(&gateway.storage, &caller.account, call).await?),
        false => None,
    };
    let name = match call.is_for_topics() {
        true => call.topic_arn().map_or(Ok(&*caller.account), account_in)?,
        false if route.as_ref().map_or(is_about_own_account, |route| !route.is_own) => CLUSTER_ACCOUNT,
        false => &caller.account,
    };
    for url in call.webhooks() {
        gateway.background.destinations.check(Purpose::Webhook, url).await?;
    }
    let enrolled = match user.filter(|_| name == CLUSTER_ACCOUNT) {
        Some(user) => gateway.storage.users.find(user).await?,
        None => None,
    };
    let is_read = call.action.starts_with("Get") || call.action.starts_with("List");
    let ids = match call.resource_policy() {
        Some(policy) => Some(principals::resolve(&gateway.storage, &policy).await?),
        None => None,
    };
    let execute = |account: &mut s3_policy::Account| {
        if let Some(user) = &enrolled {
            account.enroll(&user.name, user.created_ms);
        }
        let xml = match &route {
            Some(route) => account.execute_beside(&route.other.account, caller, context, call)?,
            None => account.execute(caller, context, call)?,
        };
        // Only an authorized caller learns whether a principal exists.
        if let Some(ids) = ids.clone() {
            let code = if call.is_for_topics() { "InvalidParameter" } else { "MalformedPolicyDocument" };
            account.bind_principals(
                call,
                ids.map_err(|error| Fault::new(400, code, format!("Invalid policy: {error}.")))?,
            )?;
        }
        Ok::<_, Fault>(xml)
    };
    if is_read {
        return Ok(execute(&mut gateway.storage.accounts.load(name).await?.account.clone())?);
    }
    let gate = async {
        if route.as_ref().is_some_and(|route| route.needs_release_5) {
            gateway.storage.require_release(Release::FIFTH).await?;
        }
        if call.needs_release_4() {
            gateway.storage.require_release_4().await?;
        }
        gateway.storage.require_upgrade().await
    };
    let change = |account: &mut s3_policy::Account| check_waiting(exchange).and_then(|()| execute(account));
    Ok(gateway.storage.accounts.change(name, gate, change).await??)
}

fn check_waiting(exchange: &Exchange) -> Result<(), Fault> {
    exchange.check_waiting().map_err(|error| Failure::from(of_store(error)).0)
}

/// The root user is a user of `ika s3 user`, and its keys are those of `ika s3 key`.
async fn execute_on_root(
    gateway: &Gateway,
    exchange: &Exchange,
    caller: &Caller,
    context: &Context,
    call: &Call,
) -> Result<String, Failure> {
    let (action, name, users) = (format!("iam:{}", call.action), &caller.account, &gateway.storage.users);
    let resource = Resource::Other { arn: &caller.arn, owner: name, policy: None };
    if caller.is_temporary || !authorize(caller, &action, resource, context).is_allowed() {
        return Err(Fault::not_authorized(caller, &action, &caller.arn).into());
    }
    let shown =
        |UserKey { access, secret, created_ms, .. }, is_active| IamKey { access, secret, is_active, created_ms };
    let mut keys = users.keys_with_status(name).await?;
    keys.sort_by(|(one, _), (other, _)| one.access.cmp(&other.access));
    let named = || {
        let access = call.required("AccessKeyId")?;
        let found = keys.iter().find(|(key, _)| key.access == access);
        found.map(|(key, _)| key).ok_or_else(|| Fault::missing(format!("access key `{access}`")))
    };
    check_waiting(exchange)?;
    match call.action.as_str() {
        "GetUser" => {
            let fields = text_element("UserId", name)
                + &text_element("Arn", &caller.arn)
                + &text_element("CreateDate", format_time(users.user(name).await?.created_ms));
            return Ok(element("User", fields));
        }
        "ListAccessKeys" => {
            let listed = keys.iter().map(|(key, is_active)| (&key.access, shown(key.clone(), *is_active).to_xml(name)));
            return Ok(call.page("AccessKeyMetadata", listed)?);
        }
        "CreateAccessKey" => return Ok(shown(users.create_key(name).await?, true).to_xml_with_secret(name)),
        "UpdateAccessKey" => users.set_key_active(named()?, IamKey::activates(call)?).await?,
        "DeleteAccessKey" => users.remove_key(&named()?.access).await?,
        _ => return Err(call.unknown_action().into()),
    }
    gateway.storage.accounts.note_change();
    Ok(String::new())
}
