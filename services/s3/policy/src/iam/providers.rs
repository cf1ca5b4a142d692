//! OpenID Connect (OIDC) identity providers.

use serde::{Deserialize, Serialize};

use super::{Account, Execution, Fault, check_room, element, format_time, text_element};

/// Providers of an account, and client ids of a provider, as on AWS.
const ITEMS_MAX: usize = 100;
const THUMBPRINTS_MAX: usize = 5;
const TEXT_BYTES_MAX: usize = 255;

/// An issuer of tokens that the roles of an account may trust.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provider {
    /// The value of the `iss` claim.
    pub url: String,
    /// The accepted audiences.
    pub clients: Vec<String>,
    /// Stored and shown only. The provider's certificate is verified against certificate authorities.
    thumbprints: Vec<String>,
    created_ms: u64,
}

/// The name of a provider in ARNs and condition keys.
pub(super) fn without_scheme(url: &str) -> Option<&str> {
    url.strip_prefix("https://").or_else(|| url.strip_prefix("http://")).filter(|rest| !rest.is_empty())
}

fn checked(values: Vec<&str>, limit: usize, what: &str) -> Result<Vec<String>, Fault> {
    if values.len() > limit || values.iter().any(|value| value.len() > TEXT_BYTES_MAX) {
        return Err(Fault::limit(format!("The limit is {limit} {what} of {TEXT_BYTES_MAX} bytes each.")));
    }
    Ok(values.into_iter().map(str::to_owned).collect())
}

impl Account {
    /// The provider whose tokens have this `iss` claim.
    pub fn provider(&self, issuer: &str) -> Option<&Provider> {
        self.providers.get(without_scheme(issuer)?).filter(|provider| provider.url == issuer)
    }

    pub(super) fn execute_on_providers(&mut self, execution: &Execution<'_>) -> Result<String, Fault> {
        let (call, prefix) = (execution.call, self.arn("oidc-provider", "/", ""));
        let verb = call.action.replacen("OpenIDConnectProvider", "_", 1);
        let thumbprints = || checked(call.list("ThumbprintList.member", ""), THUMBPRINTS_MAX, "thumbprints");
        let arn = match verb.as_str() {
            "List_s" => prefix.clone(),
            "Create_" => {
                let url = call.text("Url", TEXT_BYTES_MAX)?.unwrap_or_default();
                let is_plain =
                    |name: &&str| name.bytes().all(|byte| byte.is_ascii_graphic() && !b"?#@*".contains(&byte));
                let invalid = || Fault::invalid(format!("Invalid Url `{url}`: expected https://HOST[/PATH]."));
                format!("{prefix}{}", without_scheme(url).filter(is_plain).ok_or_else(invalid)?)
            }
            _ => call.required("OpenIDConnectProviderArn")?.to_owned(),
        };
        self.permit(execution, &arn)?;
        let name = arn.strip_prefix(&prefix).unwrap_or_default();
        let members = |values: &[String]| values.iter().map(|value| text_element("member", value)).collect::<String>();
        match (verb.as_str(), self.providers.get_mut(name)) {
            ("List_s", _) => {
                let member = |name| element("member", text_element("Arn", format!("{prefix}{name}")));
                return Ok(element("OpenIDConnectProviderList", self.providers.keys().map(member).collect::<String>()));
            }
            ("Create_", Some(_)) => return Err(Fault::exists(format!("provider `{name}`"))),
            ("Create_", None) => {
                check_room(self.providers.len(), ITEMS_MAX, "providers per account")?;
                let provider = Provider {
                    url: call.required("Url")?.to_owned(),
                    clients: checked(call.list("ClientIDList.member", ""), ITEMS_MAX, "client ids")?,
                    thumbprints: thumbprints()?,
                    created_ms: call.now_ms,
                };
                self.providers.insert(name.to_owned(), provider);
                return Ok(text_element("OpenIDConnectProviderArn", arn));
            }
            (_, None) => return Err(Fault::missing(format!("provider `{arn}`"))),
            ("Get_", Some(provider)) => {
                return Ok(text_element("Url", &provider.url)
                    + &element("ClientIDList", members(&provider.clients))
                    + &element("ThumbprintList", members(&provider.thumbprints))
                    + &text_element("CreateDate", format_time(provider.created_ms)));
            }
            ("Delete_", Some(_)) => drop(self.providers.remove(name)),
            ("AddClientIDTo_", Some(provider)) => {
                let (client, mut clients) =
                    (call.required("ClientID")?, Vec::from_iter(provider.clients.iter().map(String::as_str)));
                if !clients.contains(&client) {
                    clients.push(client);
                }
                provider.clients = checked(clients, ITEMS_MAX, "client ids")?;
            }
            ("RemoveClientIDFrom_", Some(provider)) => {
                let client = call.required("ClientID")?;
                provider.clients.retain(|other| other != client);
            }
            ("Update_Thumbprint", Some(provider)) => provider.thumbprints = thumbprints()?,
            _ => return Err(call.unknown_action()),
        }
        Ok(String::new())
    }
}
