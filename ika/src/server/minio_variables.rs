//! What a server does with the variables of MinIO that are not aliases of its own options (decision 0541).

use std::{collections::BTreeMap, path::Path};

use anyhow::{Context, Result, ensure};
use local::hosts::{daemon_options, set_daemon_options};

use crate::host_options::check_gateway_options;

/// The values with which a variable changes addressing, access or encryption in a way that ika does not follow.
#[derive(Clone, Copy)]
enum Refused {
    Never,
    IfOff,
    UnlessOff,
    Unless(&'static str),
}

/// Prefixes after `MINIO_`, with ika's way. The first match counts.
const RULES: &[(&[&str], Refused, &str)] = &[
    (&["ROOT_", "ACCESS_KEY", "SECRET_KEY"], Refused::Never, "other variables set the root user"),
    (
        &["ADDRESS", "CONSOLE_ADDRESS", "DEFAULT_BUCKETS", "API_CORS_"],
        Refused::Never,
        "an option or IKA_BUCKETS sets this",
    ),
    (&["REGION", "SITE_REGION"], Refused::Never, "another variable sets the region"),
    (&["CONFIG_ENV_FILE"], Refused::UnlessOff, "pass the file's variables, in Compose with `env_file:`"),
    (&["CONFIG_"], Refused::Never, "ika keeps its settings in the first directory"),
    (&["CONFIG"], Refused::UnlessOff, "give the options on the command line"),
    (&["VOLUMES", "ARGS", "ENDPOINTS", "DISTRIBUTED_"], Refused::UnlessOff, "name each directory on the command line"),
    (&["STORAGE_CLASS_"], Refused::Never, "name one directory per disk on the command line"),
    (&["INTERFACE"], Refused::UnlessOff, "give the interface's address with --listen"),
    (&["API_PORT_NUMBER"], Refused::Unless("9000"), "use --address"),
    (&["CONSOLE_PORT_NUMBER"], Refused::Unless("9001"), "use --console-address"),
    (&["ETCD_", "PUBLIC_IPS", "DNS_WEBHOOK_"], Refused::UnlessOff, "ika does not federate; add hosts with `ika join`"),
    (&["SCHEME"], Refused::Unless("http"), "for HTTPS, use --tls-cert"),
    (&["CERT_PASSWD"], Refused::UnlessOff, "HTTPS needs an unencrypted key; see `ika config help s3_tls_key`"),
    (&["API_SECURE_CIPHERS"], Refused::IfOff, "ika offers only secure ciphers"),
    (&["KMS_AUTO_ENCRYPTION"], Refused::UnlessOff, "give each bucket a default with PutBucketEncryption"),
    (
        &["KMS_", "SSE_"],
        Refused::UnlessOff,
        "ika keeps its own master key, beside the data or in Vault; see `ika s3 kms`",
    ),
    (&["API_ROOT_ACCESS"], Refused::IfOff, "the root user's key always works"),
    (&["IDENTITY_"], Refused::UnlessOff, "use an OpenID Connect provider of the IAM API"),
    (&["POLICY_", "IAM_"], Refused::UnlessOff, "use IAM and bucket policies"),
    (&["STS_DURATION"], Refused::UnlessOff, "set MaxSessionDuration on each IAM role"),
    (&["WORM"], Refused::UnlessOff, "create buckets with object lock"),
    (&["CROSSDOMAIN_XML"], Refused::UnlessOff, "use --cors-origin or a bucket's CORS rules"),
    (&["BROWSER_SESSION_DURATION"], Refused::Unless("12h"), "a session of the dashboard lasts 12 hours"),
    (&["BROWSER_CONTENT_", "BROWSER_HSTS_", "BROWSER_REFERRER_"], Refused::UnlessOff, "set the header in a proxy"),
    (&["BROWSER_REDIRECT"], Refused::Never, "open the dashboard on its own port"),
    (&["PROMETHEUS_AUTH_TYPE"], Refused::Unless("public"), "the dashboard's port serves /metrics without a token"),
    (&["PROMETHEUS_"], Refused::Never, "the dashboard's port serves /metrics"),
    (&["NOTIFY_"], Refused::Never, "use `ika s3 destination allow` and an SNS topic"),
    (&["AUDIT_"], Refused::Never, "use bucket access logs or `ika s3 trace`"),
    (
        &["UID", "GID", "USERNAME", "GROUPNAME"],
        Refused::Never,
        "set the container's user with `user:`, or use --run-as",
    ),
    (&[""], Refused::Never, "ika has no such setting; see `ika help server`"),
];

fn is_off(value: &str) -> bool {
    ["off", "false", "f", "0", "no", "disabled"].contains(&value.to_lowercase().as_str())
}

fn rule(name: &str) -> Option<(Refused, &'static str)> {
    let rest = name.strip_prefix("MINIO_")?;
    let found = RULES.iter().find(|(prefixes, ..)| prefixes.iter().any(|prefix| rest.starts_with(prefix)));
    found.map(|(_, refused, advice)| (*refused, *advice))
}

/// Names all variables that a new server refuses. Their values may be secret.
pub(super) fn check_unused(variables: &BTreeMap<String, String>) -> Result<()> {
    let refusal = |(name, value): (&String, &String)| {
        let (refused, advice) = rule(name)?;
        let is_refused = match refused {
            Refused::Never => false,
            Refused::IfOff => is_off(value),
            Refused::UnlessOff => !is_off(value),
            Refused::Unless(same) => !value.eq_ignore_ascii_case(same),
        };
        is_refused.then(|| format!("cannot honor {name}: {advice}; unset it to start without its effect"))
    };
    let refusals: Vec<String> = variables.iter().filter_map(refusal).collect();
    ensure!(refusals.is_empty(), "{}", refusals.join("\n"));
    Ok(())
}

/// `None` for a variable that is not MinIO's.
pub(super) fn warning(name: &str) -> Option<String> {
    Some(format!("warning: ignoring {name}: {}", rule(name)?.1))
}

enum Value {
    Text(String),
    Flag(bool),
}

struct DaemonOption {
    variable: &'static str,
    role: &'static str,
    name: &'static str,
    value: Value,
}

impl DaemonOption {
    fn word(&self) -> String {
        match &self.value {
            Value::Text(text) => format!("--{}={text}", self.name),
            Value::Flag(_) => format!("--{}", self.name),
        }
    }

    fn is_set(&self) -> bool {
        !matches!(self.value, Value::Flag(false))
    }

    fn check(&self) -> Result<()> {
        let variable = self.variable;
        if let Value::Text(url) = &self.value
            && variable.ends_with("_URL")
        {
            let rest = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
            let is_valid =
                rest.is_some_and(|rest| !rest.is_empty() && rest.bytes().all(|byte| byte.is_ascii_graphic()));
            ensure!(is_valid, "invalid {variable} `{url}`: expected a URL such as https://example.com");
        }
        if self.role == "s3" {
            check_gateway_options(&[self.word()]).with_context(|| format!("invalid {variable}"))?;
        }
        Ok(())
    }
}

/// The variables that a new server stores as options of its gateway and its manager.
pub(super) struct DaemonOptions(Vec<DaemonOption>);

impl DaemonOptions {
    pub fn take(variables: &mut BTreeMap<String, String>) -> Self {
        let mut options = Vec::new();
        let mut add = |variable, role, name, value| options.push(DaemonOption { variable, role, name, value });
        let mut take = |names: &[&'static str]| names.iter().find_map(|name| Some((*name, variables.remove(*name)?)));
        if let Some((variable, list)) = take(&["MINIO_DOMAIN"]) {
            for domain in list.split(',') {
                add(variable, "s3", "domain", Value::Text(domain.trim().to_owned()));
            }
        }
        if let Some((variable, url)) = take(&["MINIO_SERVER_URL"]) {
            add(variable, "s3", "endpoint", Value::Text(url.trim().to_owned()));
        }
        if let Some((variable, region)) = take(&["MINIO_REGION", "MINIO_SITE_REGION", "MINIO_REGION_NAME"]) {
            add(variable, "s3", "region", Value::Text(region));
        }
        if let Some((variable, url)) = take(&["MINIO_BROWSER_REDIRECT_URL"]) {
            add(variable, "mgr", "dashboard-url", Value::Text(format!("{}/", url.trim().trim_end_matches('/'))));
        }
        // MinIO refuses other values. A misspelled `off` must not open the dashboard.
        let is_on = |value: &str| ["on", "true", "t", "1", "yes", "enabled"].contains(&value.to_lowercase().as_str());
        if let Some((variable, value)) = take(&["MINIO_BROWSER"]) {
            add(variable, "mgr", "metrics-only", Value::Flag(!is_on(&value)));
        }
        Self(options)
    }

    pub fn check(&self) -> Result<()> {
        self.0.iter().try_for_each(DaemonOption::check)
    }

    pub fn words(&self, role: &str) -> Vec<String> {
        self.0.iter().filter(|option| option.role == role && option.is_set()).map(DaemonOption::word).collect()
    }

    /// Call before the services first start. A role that already has options keeps them.
    pub fn store(&self, directory: &Path) -> Result<()> {
        self.check()?;
        for role in ["s3", "mgr"] {
            let words = self.words(role);
            if !words.is_empty() && !daemon_options(directory)?.contains_key(role) {
                set_daemon_options(directory, role, &words, |_| Ok(()))?;
            }
        }
        Ok(())
    }

    /// One warning for each variable that differs from the `stored` options.
    pub fn warnings(&self, stored: &BTreeMap<String, Vec<String>>) -> Vec<String> {
        let differs = |option: &&DaemonOption| {
            let (word, words) = (option.word(), stored.get(option.role).map_or(&[][..], Vec::as_slice));
            option.is_set() != (words.contains(&word) || words.windows(2).any(|pair| pair.join("=") == word))
        };
        let warn = |DaemonOption { variable, role, name, .. }: &DaemonOption| {
            let setting = format!("{role}_{}", name.replace('-', "_"));
            format!("warning: ignoring {variable}: only the first start stores it; see `ika config help {setting}`")
        };
        let mut warnings: Vec<String> = self.0.iter().filter(differs).map(warn).collect();
        warnings.dedup();
        warnings
    }
}
