//! Checks this gateway's Vault token. A gateway keeps the master key in memory, so an expired token would otherwise
//! show only at its next start.

use std::{sync::Arc, time::Duration};

use client::{Error, Result, records::S3_VAULT_TOKEN};
use futures::future::BoxFuture;
use protection::records::TokenReport;
use s3_http::outbound::{Client, Url, in_time};
use s3_store::{Storage, encryption::vault::VaultKey};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{REPLY_BYTES_MAX, REQUEST_TIMEOUT};
use crate::{Progress, Worker};

const CHECK_INTERVAL: Duration = Duration::from_mins(5);
/// The monitors forget a report after a minute, and at an election.
const REPORT_INTERVAL: Duration = Duration::from_secs(15);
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

pub(crate) struct TokenWorker {
    storage: Arc<Storage>,
    next_check: Instant,
    /// Empty while the token is good.
    problem: String,
}

impl TokenWorker {
    pub fn new(storage: Arc<Storage>) -> Self {
        Self { storage, next_check: Instant::now(), problem: String::new() }
    }

    async fn check(&mut self) -> Result<()> {
        let Storage { cluster, clock, intents, keys, .. } = &*self.storage;
        let problem = match keys.vault().await? {
            Some(key) => problem_of(look_up(&key).await).unwrap_or_default(),
            None => String::new(),
        };
        let is_quiet = std::mem::replace(&mut self.problem, problem).is_empty() && self.problem.is_empty();
        // Monitors up to release 6 read the problem from a config-key.
        let record = cluster.record(S3_VAULT_TOKEN.of(intents.name()));
        if !is_quiet && !self.report().await? && !self.problem.is_empty() {
            record.set(&json!(TokenReport::new(self.problem.clone(), clock.now().now_ms()))).await?;
        } else {
            record.publish(None).await?;
        }
        self.next_check = Instant::now() + CHECK_INTERVAL;
        Ok(())
    }

    /// Returns whether the monitors know such reports.
    async fn report(&self) -> Result<bool> {
        let Storage { cluster, intents, .. } = &*self.storage;
        match cluster.report_condition("S3_VAULT_TOKEN", intents.name(), &self.problem).await {
            Err(error) if client::is_unknown_message(&error) => Ok(false),
            outcome => outcome.map(|()| true),
        }
    }
}

impl Worker for TokenWorker {
    fn name(&self) -> &'static str {
        "vault-token"
    }

    fn work(&mut self) -> BoxFuture<'_, Result<Progress>> {
        Box::pin(async move {
            if !self.problem.is_empty() {
                self.report().await?;
            }
            if Instant::now() >= self.next_check {
                self.check().await?;
            }
            Ok(Progress::Idle(REPORT_INTERVAL))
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
