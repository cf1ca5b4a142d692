//! The settings of the OpenID Connect provider, and their endpoints. They are JSON in a `config-key` that needs the `x`
//! permission.

mod provider;

use client::{Cluster, Error, Result, records::DASHBOARD_OIDC};
use mgr::api::{
    Access::{Audited, Inspect},
    Call, Endpoint, Reply,
    Verb::{Delete, Get, Post},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::api::{data, done, function};

const KEY: &str = DASHBOARD_OIDC.pattern;
const VERSION: u32 = 1;
const SCOPES_DEFAULT: &str = "openid profile email";
const ROLES_CLAIM_DEFAULT: &str = "groups";

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(
        (Get, "/oidc"),
        &[],
        Inspect,
        "Show the OpenID Connect provider, without the client secret",
        function!(show),
    ),
    Endpoint::new(
        (Post, "/oidc"),
        &[
            "issuer",
            "client_id",
            "client_secret?",
            "redirect_uri?",
            "scopes?",
            "roles_claim?",
            "admin_values?",
            "read_only_values?",
            "ca_certificates?",
        ],
        Audited,
        "Set the OpenID Connect provider, which ends its users' sessions; the values are comma-separated lists",
        function!(set),
    )
    .with_large_body(),
    Endpoint::new((Delete, "/oidc"), &[], Audited, "Remove the OpenID Connect provider", function!(remove)),
];

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Settings {
    version: u32,
    /// Random, so that equal settings do not bring ended sessions back.
    revision: String,
    issuer: String,
    client_id: String,
    /// `None` for a public client.
    client_secret: Option<String>,
    /// `None` for the address of the manager that the browser uses.
    redirect_uri: Option<String>,
    scopes: String,
    /// The name of a claim, or a path with dots.
    roles_claim: String,
    admin_values: Vec<String>,
    read_only_values: Vec<String>,
    /// PEM certificates that replace the system's authorities.
    ca_certificates: Option<String>,
}

impl Settings {
    fn decode(text: &str) -> Result<Self> {
        let settings = serde_json::from_str::<Self>(text).ok().filter(|settings| settings.version == VERSION);
        settings
            .ok_or_else(|| Error::damaged(format!("invalid config-key {KEY}: expected version {VERSION}; remove it")))
    }

    pub async fn load(cluster: &Cluster) -> Result<Option<Self>> {
        cluster.record(DASHBOARD_OIDC).text().await?.as_deref().map(Self::decode).transpose()
    }

    fn from_call(call: &Call) -> Result<Self> {
        let given = |name| {
            Some(call.text(name).trim_start_matches('\u{feff}').trim().to_owned()).filter(|text| !text.is_empty())
        };
        let required = |name| given(name).ok_or_else(|| Error::invalid(format!("missing parameter `{name}`")));
        let list = |name| {
            call.text(name).split(',').map(str::trim).filter(|value| !value.is_empty()).map(str::to_owned).collect()
        };
        let settings = Self {
            version: VERSION,
            revision: client::generate_password()?,
            issuer: required("issuer")?,
            client_id: required("client_id")?,
            client_secret: given("client_secret"),
            redirect_uri: given("redirect_uri"),
            scopes: given("scopes").unwrap_or_else(|| SCOPES_DEFAULT.to_owned()),
            roles_claim: given("roles_claim").unwrap_or_else(|| ROLES_CLAIM_DEFAULT.to_owned()),
            admin_values: list("admin_values"),
            read_only_values: list("read_only_values"),
            ca_certificates: given("ca_certificates"),
        };
        settings.check().map(|()| settings)
    }

    fn check(&self) -> Result<()> {
        if self.admin_values.is_empty() && self.read_only_values.is_empty() {
            return Err(Error::invalid("no user could sign in: expected a claim value for at least one role"));
        }
        if !self.scopes.split(' ').any(|scope| scope == "openid") {
            return Err(Error::invalid(format!(
                "invalid scopes `{}`: expected openid among them, separated by spaces",
                self.scopes
            )));
        }
        let is_callback =
            |uri: &&String| s3_http::outbound::Url::parse(uri).is_ok() && uri.ends_with("/api/oidc/callback");
        if let Some(uri) = self.redirect_uri.as_ref().filter(|uri| !is_callback(uri)) {
            return Err(Error::invalid(format!(
                "invalid redirect URI `{uri}`: expected the dashboard's URL followed by api/oidc/callback"
            )));
        }
        self.ca_certificates.as_deref().map_or(Ok(()), |pem| s3_http::outbound::Trust::new(Some(pem)).map(drop))
    }
}

async fn show(call: Call) -> Result<Reply> {
    data(Settings::load(&call.cluster).await?.map_or(Value::Null, |settings| {
        json!({
            "issuer": settings.issuer,
            "client_id": settings.client_id,
            "has_client_secret": settings.client_secret.is_some(),
            "redirect_uri": settings.redirect_uri,
            "scopes": settings.scopes,
            "roles_claim": settings.roles_claim,
            "admin_values": settings.admin_values,
            "read_only_values": settings.read_only_values,
            "ca_certificates": settings.ca_certificates,
        })
    }))
}

async fn set(call: Call) -> Result<Reply> {
    let settings = Settings::from_call(&call)?;
    settings.discover().await?;
    // The stored secret must never go to another provider.
    let is_same_client = |old: &Settings| (&old.issuer, &old.client_id) == (&settings.issuer, &settings.client_id);
    let replace = |old: Option<&str>| {
        let kept = old.map(Settings::decode).transpose()?.filter(is_same_client).and_then(|old| old.client_secret);
        let client_secret = settings.client_secret.clone().or(kept);
        Ok(Some(json!(Settings { client_secret, ..settings.clone() }).to_string()))
    };
    call.cluster.record(DASHBOARD_OIDC).update_text(replace).await?;
    done(format!("users of {} can sign in", settings.issuer))
}

async fn remove(call: Call) -> Result<Reply> {
    call.cluster.record(DASHBOARD_OIDC).remove().await?;
    done("identity provider removed".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    pub const STORED: &str = r#"{"version":1,"revision":"r","issuer":"https://id.test","client_id":"ika","client_secret":"s","redirect_uri":null,"scopes":"openid","roles_claim":"realm.roles","admin_values":["ops"],"read_only_values":["dev"],"ca_certificates":null}"#;

    #[test]
    fn version_1_keeps_its_text() {
        assert_eq!(serde_json::to_string(&serde_json::from_str::<Settings>(STORED).unwrap()).unwrap(), STORED);
    }
}
