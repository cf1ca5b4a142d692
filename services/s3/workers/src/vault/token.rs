//! Checks this gateway's Vault token. A gateway keeps the master key in memory, so an expired token would otherwise
//! show only at its next start.

use std::{sync::Arc, time::Duration};

use client::{Error, Result};
use futures::future::BoxFuture;
use protection::records::{TokenReport, VAULT_TOKEN_PREFIX};
use s3_http::outbound::{Client, Url, in_time};
use s3_store::{Storage, encryption::vault::VaultKey};
use serde_json::{Value, json};

use super::{REPLY_BYTES_MAX, REQUEST_TIMEOUT};
use crate::worker::{Progress, Worker};

const CHECK_INTERVAL: Duration = Duration::from_mins(5);
/// Seconds before its end at which a token is reported. A short-lived one is reported for its last tenth, because Vault
/// Agent renews a token before that.
const NOTICE_SECONDS_MAX: u64 = 14 * 86_400;

/// The `data` of Vault's reply to `lookup-self`.
async fn look_up(key: &VaultKey) -> Result<Value> {
    let url = Url::parse(&key.url)?;
    let root = url.path.split_once("/v1/").map_or("", |(root, _)| root);
    let exchange = async {
        let token = client::read_text_file(&key.token_file)?;
        let request =
            hyper::Request::get(format!("{root}/v1/auth/token/lookup-self")).header("x-vault-token", token.trim());
        let vault = Client::new(&url, key.authorities.as_deref())?;
        let (head, reply) = vault.send(request, Default::default()).await?.into_parts();
        let mut reply: Value =
            serde_json::from_slice(&vault.collect(reply, REPLY_BYTES_MAX).await?).unwrap_or_default();
        let data = reply.get_mut("data").map(Value::take).filter(|_| head.status.is_success());
        data.ok_or_else(|| Error::denied(format!("{} replied {}", url.origin(), head.status)))
    };
    in_time(&url, REQUEST_TIMEOUT, exchange).await
}

/// Completes the sentence "The token …".
fn problem_of(token: Result<Value>) -> Option<String> {
    let token = match token {
        Ok(token) => token,
        Err(error) => return Some(format!("has expired or cannot be checked: {:.300}", error.message)),
    };
    let end = token["expire_time"].as_str()?;
    let notice = token["creation_ttl"].as_u64().map_or(NOTICE_SECONDS_MAX, |life| (life / 10).min(NOTICE_SECONDS_MAX));
    (token["ttl"].as_u64().unwrap_or(0) <= notice).then(|| format!("expires at {end:.40}"))
}

pub(crate) struct TokenWorker(pub Arc<Storage>);

impl Worker for TokenWorker {
    fn name(&self) -> &'static str {
        "vault-token"
    }

    fn work(&mut self) -> BoxFuture<'_, Result<Progress>> {
        Box::pin(async move {
            let Storage { cluster, clock, intents, keys, .. } = &*self.0;
            let problem = match keys.vault().await? {
                Some(key) => problem_of(look_up(&key).await),
                None => None,
            };
            let name = format!("{VAULT_TOKEN_PREFIX}{}", intents.name());
            if let Some(problem) = problem {
                let report = json!(TokenReport::new(problem, clock.now().now_ms()));
                cluster.set_key_value(&name, report.to_string()).await?;
            } else if cluster.key_value(&name).await?.is_some() {
                cluster.command_line(&["config-key", "rm", &name], "").await?;
            }
            Ok(Progress::Idle(CHECK_INTERVAL))
        })
    }
}

#[cfg(test)]
#[test]
fn a_token_is_reported_near_its_end_and_when_it_is_refused() {
    let day = 86_400;
    let is_reported = |life: u64, left: u64| {
        problem_of(Ok(json!({ "expire_time": "T", "creation_ttl": life, "ttl": left }))).is_some()
    };
    assert!(is_reported(3600, 360) && !is_reported(3600, 361));
    assert!(is_reported(365 * day, 14 * day) && !is_reported(365 * day, 14 * day + 1));
    assert_eq!(problem_of(Ok(json!({ "expire_time": null, "creation_ttl": 0, "ttl": 0 }))), None);
    assert_eq!(problem_of(Err(Error::denied("403"))).unwrap(), "has expired or cannot be checked: 403");
}
