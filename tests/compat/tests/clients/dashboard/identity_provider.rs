//! An OpenID Connect provider on loopback, for one confidential client.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{Arc, Mutex, MutexGuard},
};

use anyhow::{Context, Result, anyhow, ensure};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use http_body_util::{BodyExt, Full};
use hyper::{
    Request, Response,
    body::{Bytes, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use ring::{
    digest::{SHA256, digest},
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair},
};
use serde_json::{Value, json};
use tokio::{net::TcpListener, task::JoinSet};

pub const CLIENT_ID: &str = "ika-dashboard";
pub const CLIENT_SECRET: &str = "a secret+of:the client";
const ENCODED_CLIENT: &str = "ika-dashboard:a%20secret%2Bof%3Athe%20client";

type Fields = BTreeMap<String, String>;

#[derive(Default)]
pub struct State {
    /// Claims that are added to the next tokens, or replace the right ones.
    pub claims: Value,
    /// Whether tokens are signed with a key that is not published.
    pub uses_other_key: bool,
    /// The authorization request whose code has not been redeemed.
    pending: Option<Fields>,
}

pub struct Provider {
    pub issuer: String,
    keys: [EcdsaKeyPair; 2],
    state: Mutex<State>,
}

fn new_key() -> Result<EcdsaKeyPair> {
    let (signing, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
    let document = EcdsaKeyPair::generate_pkcs8(signing, &random).map_err(|error| anyhow!("{error}"))?;
    EcdsaKeyPair::from_pkcs8(signing, document.as_ref(), &random).map_err(|error| anyhow!("{error}"))
}

impl Provider {
    /// Serves until the set of tasks is dropped. To a browser, its address is another site than the dashboard's.
    pub async fn start(tasks: &mut JoinSet<()>) -> Result<Arc<Self>> {
        let listener = TcpListener::bind("127.0.0.2:0").await?;
        let issuer = format!("http://{}/realm", listener.local_addr()?);
        let provider = Arc::new(Self { issuer, keys: [new_key()?, new_key()?], state: Mutex::default() });
        let serving = Arc::clone(&provider);
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let provider = Arc::clone(&serving);
                let service = service_fn(move |request| Arc::clone(&provider).serve(request));
                connections.spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        Ok(provider)
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panics with the lock")
    }

    async fn serve(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
        let (status, (kind, body)) = match self.reply(request).await {
            Ok(reply) => (200, reply),
            Err(error) => (400, ("application/json", json!({ "error": error.to_string() }).to_string())),
        };
        Ok(Response::builder().status(status).header("content-type", kind).body(body.into()).expect("a valid reply"))
    }

    async fn reply(&self, request: Request<Incoming>) -> Result<(&'static str, String)> {
        let (head, body) = request.into_parts();
        let parse = |text: &[u8]| url::form_urlencoded::parse(text).into_owned().collect::<Fields>();
        let (issuer, form) = (&self.issuer, parse(&body.collect().await?.to_bytes()));
        let document = match head.uri.path() {
            "/realm/authorize" => {
                return Ok(("text/html", self.authorize(parse(head.uri.query().unwrap_or_default().as_bytes()))?));
            }
            "/realm/.well-known/openid-configuration" => json!({
                "issuer": issuer,
                "authorization_endpoint": format!("{issuer}/authorize"),
                "token_endpoint": format!("{issuer}/token"),
                "jwks_uri": format!("{issuer}/keys"),
            }),
            "/realm/keys" => {
                let (x, y) = self.keys[0].public_key().as_ref()[1..].split_at(32);
                json!({ "keys": [{ "kty": "EC", "crv": "P-256", "x": URL_SAFE_NO_PAD.encode(x), "y": URL_SAFE_NO_PAD.encode(y) }] })
            }
            "/realm/token" => {
                let expected = format!("Basic {}", STANDARD.encode(ENCODED_CLIENT));
                ensure!(head.headers.get("authorization").is_some_and(|given| *given == expected), "invalid_client");
                json!({ "id_token": self.token(&form)? })
            }
            _ => anyhow::bail!("not_found"),
        };
        Ok(("application/json", document.to_string()))
    }

    /// A page with a link back to the client.
    fn authorize(&self, query: Fields) -> Result<String> {
        let expected = [("client_id", CLIENT_ID), ("response_type", "code"), ("code_challenge_method", "S256")];
        ensure!(
            expected.iter().all(|(name, value)| query.get(*name).is_some_and(|given| given == value)),
            "invalid_request"
        );
        let page = format!("<a id=allow href='{}?code=c&state={}'>Allow</a>", query["redirect_uri"], query["state"]);
        self.state().pending = Some(query);
        Ok(page)
    }

    fn token(&self, form: &Fields) -> Result<String> {
        let mut state = self.state();
        let pending = state.pending.take().context("invalid_grant")?;
        let challenge = URL_SAFE_NO_PAD.encode(digest(&SHA256, form["code_verifier"].as_bytes()));
        ensure!(
            challenge == pending["code_challenge"] && form["redirect_uri"] == pending["redirect_uri"],
            "invalid_grant"
        );
        let expiry = telemetry::clock::wall_clock_milliseconds() / 1000 + 300;
        let mut claims =
            json!({ "iss": self.issuer, "aud": CLIENT_ID, "sub": "7", "exp": expiry, "nonce": pending["nonce"] });
        for (name, value) in state.claims.as_object().into_iter().flatten() {
            claims[name] = value.clone();
        }
        let signed = [json!({ "alg": "ES256" }), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = self.keys[usize::from(state.uses_other_key)].sign(&SystemRandom::new(), signed.as_bytes());
        Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature.map_err(|error| anyhow!("{error}"))?)))
    }
}
