//! The services that hand out the temporary keys of a role.

use std::{net::IpAddr, time::Duration};

use bytes::Bytes;
use hyper::{Request, http::request::Builder};
use types::{Error, Result};

use super::{Environment, read_small_file};
use crate::{
    head::encode_component,
    outbound::{Client, Url, in_time},
    s3_client::{Credentials, error_of},
    times::parse_iso_time,
    xml::Element,
};

const TIMEOUT: Duration = Duration::from_secs(10);
const REPLY_BYTES_MAX: usize = 64 << 10;
/// The agents of ECS and of EKS Pod Identity. Besides loopback, only they get a token without TLS.
const CONTAINER_HOSTS: [&str; 3] = ["169.254.170.2", "169.254.170.23", "[fd00:ec2::23]"];
const INSTANCE_ENDPOINT: &str = "http://169.254.169.254";
const INSTANCE_ROLES: &str = "/latest/meta-data/iam/security-credentials/";

pub(super) enum Role {
    WebIdentity { service: Url, token_file: String, arn: String, session: String },
    Container { url: Url, token_file: Option<String>, token: Option<String> },
    Instance(Url),
}

fn parse_url(variable: &str, text: &str) -> Result<Url> {
    Url::parse(text).map_err(|error| error.context(variable))
}

fn target_of(url: &Url) -> String {
    url.query.as_ref().map_or_else(|| url.path.clone(), |query| format!("{}?{query}", url.path))
}

/// The file is read for each request, because its owner replaces the token.
fn read_token(path: &str) -> Result<String> {
    let text = read_small_file(path)?.ok_or_else(|| Error::invalid(format!("the token file {path} does not exist")))?;
    Ok(text.trim().to_owned())
}

async fn exchange(client: &Client, url: &Url, request: Builder, body: String) -> Result<Bytes> {
    let exchange = async {
        let (head, body) = client.send(request, body.into()).await?.into_parts();
        let document = client.collect(body, REPLY_BYTES_MAX).await?;
        if head.status.is_success() {
            return Ok(document);
        }
        // STS wraps its error in another element.
        let inner = Element::parse(&document).and_then(|root| root.all("Error").next().map(Element::to_string));
        let mut error = error_of(head.status, inner.as_ref().map_or(&document[..], String::as_bytes));
        // A caller would take `NotFound` for a missing object or repository.
        if error.kind != types::ErrorKind::Retry {
            error = Error::denied(error.message);
        }
        Err(error.context(url.origin()))
    };
    in_time(url, TIMEOUT, exchange).await
}

/// `token` is the name of the session token. The error quotes nothing, because the reply has a secret.
fn decode_key<'a>(url: &Url, token: &str, field: impl Fn(&str) -> Option<&'a str>) -> Result<(Credentials, u64)> {
    let decode = || {
        let key = Credentials {
            access_key: field("AccessKeyId")?.to_owned(),
            secret_key: field("SecretAccessKey")?.to_owned(),
            session_token: field(token).map(str::to_owned),
        };
        Some((key, parse_iso_time(field("Expiration")?)?))
    };
    decode().ok_or_else(|| Error::invalid(format!("the reply of {} has no key with an expiry", url.origin())))
}

fn decode_json_key(url: &Url, document: &[u8]) -> Result<(Credentials, u64)> {
    let fields: serde_json::Value = serde_json::from_slice(document).unwrap_or_default();
    decode_key(url, "Token", |name| fields[name].as_str())
}

impl Role {
    pub fn web_identity(
        environment: &Environment,
        region: Option<&str>,
        token_file: &str,
        arn: &str,
        session: Option<&str>,
    ) -> Result<Self> {
        let service = match (environment.get("AWS_ENDPOINT_URL_STS"), region) {
            (Some(url), _) => parse_url("AWS_ENDPOINT_URL_STS", url)?,
            (None, None) => Url::parse("https://sts.amazonaws.com")?,
            (None, Some(region)) if region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') => {
                let suffix = if region.starts_with("cn-") { ".cn" } else { "" };
                Url::parse(&format!("https://sts.{region}.amazonaws.com{suffix}"))?
            }
            (None, Some(region)) => {
                return Err(Error::invalid(format!("invalid region `{region}`: expected letters, digits and `-`")));
            }
        };
        let session = session.unwrap_or("ika").to_owned();
        Ok(Self::WebIdentity { service, token_file: token_file.to_owned(), arn: arn.to_owned(), session })
    }

    pub fn container(environment: &Environment) -> Result<Option<Self>> {
        const RELATIVE: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
        const FULL: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
        let url = match (environment.get(RELATIVE), environment.get(FULL)) {
            (Some(path), _) => {
                parse_url(RELATIVE, &format!("http://{}/{}", CONTAINER_HOSTS[0], path.trim_start_matches('/')))?
            }
            (None, Some(url)) => parse_url(FULL, url)?,
            (None, None) => return Ok(None),
        };
        let is_loopback = url.host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|it| it.is_loopback());
        if !(url.is_secure || is_loopback || url.host == "localhost" || CONTAINER_HOSTS.contains(&url.host.as_str())) {
            return Err(Error::invalid(format!(
                "invalid {FULL} at {}: expected HTTPS, the local host, or the agent of ECS or EKS",
                url.origin()
            )));
        }
        let token_file = environment.get("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE").map(str::to_owned);
        let token = environment.get("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(str::to_owned);
        Ok(Some(Self::Container { url, token_file, token }))
    }

    pub fn instance(environment: &Environment) -> Result<Option<Self>> {
        const ENDPOINT: &str = "AWS_EC2_METADATA_SERVICE_ENDPOINT";
        if !environment.get("AWS_EC2_METADATA_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("false")) {
            return Ok(None);
        }
        Ok(Some(Self::Instance(parse_url(ENDPOINT, environment.get(ENDPOINT).unwrap_or(INSTANCE_ENDPOINT))?)))
    }

    /// A key and its expiry. Only STS is reached through a proxy.
    pub async fn obtain(&self) -> Result<(Credentials, u64)> {
        match self {
            Self::WebIdentity { service, token_file, arn, session } => {
                let token = read_token(token_file)?;
                let [arn, session, token] = [arn, session, &token].map(|text| encode_component(text));
                let form = format!(
                    "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn={arn}&RoleSessionName={session}\
                     &WebIdentityToken={token}"
                );
                let request =
                    Request::post(target_of(service)).header("content-type", "application/x-www-form-urlencoded");
                let root =
                    Element::parse(&exchange(&Client::with_proxy(service, None)?, service, request, form).await?);
                let results = root.iter().flat_map(|root| root.all("AssumeRoleWithWebIdentityResult"));
                let key = results.flat_map(|result| result.all("Credentials")).next();
                decode_key(service, "SessionToken", |name| key?.text(name))
            }
            Self::Container { url, token_file, token } => {
                let mut request = Request::get(target_of(url));
                if let Some(token) = token_file.as_deref().map(read_token).transpose()?.or(token.clone()) {
                    request = request.header("authorization", token);
                }
                decode_json_key(url, &exchange(&Client::new(url, None)?, url, request, String::new()).await?)
            }
            Self::Instance(url) => {
                let client = Client::new(url, None)?;
                let request = Request::put("/latest/api/token")
                    .header("x-aws-ec2-metadata-token-ttl-seconds", "60")
                    .header("content-length", "0");
                let token = exchange(&client, url, request, String::new()).await?;
                let get = |name: &str| {
                    Request::get(format!("{INSTANCE_ROLES}{name}")).header("x-aws-ec2-metadata-token", &token[..])
                };
                let names = exchange(&client, url, get(""), String::new()).await?;
                let name = String::from_utf8_lossy(&names).lines().next().unwrap_or_default().to_owned();
                decode_json_key(url, &exchange(&client, url, get(name.trim()), String::new()).await?)
            }
        }
    }
}
