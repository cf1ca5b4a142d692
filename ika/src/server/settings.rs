//! The settings of one start, from the command line and the environment, with MinIO's names as aliases (decision 0541).

use std::{
    collections::BTreeMap,
    net::IpAddr,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail, ensure};
use local::hosts::ServerOptions;

use super::{
    https::Https,
    minio_variables::{self, DaemonOptions},
    root_user::Credentials,
};
use crate::{arguments::server::Server, host_network::resolve_listen};

/// The variables of the root user's name and password, in the order of their precedence.
const ROOT_VARIABLES: [[&str; 2]; 3] = [
    ["IKA_ROOT_USER", "IKA_ROOT_PASSWORD"],
    ["MINIO_ROOT_USER", "MINIO_ROOT_PASSWORD"],
    ["MINIO_ACCESS_KEY", "MINIO_SECRET_KEY"],
];
/// An empty file in the cluster directory of a server that honors MinIO's variables. Release 4 ignored them, so its servers
/// must not change their keys or ports because of one that is left over.
const ALIASES_FILE: &str = "minio-aliases";
/// Where Compose mounts secrets. MinIO looks for a relative path there.
const SECRETS_DIRECTORY: &str = "/run/secrets";

/// The variables that have not been used yet. An empty variable counts as unset.
struct Variables(BTreeMap<String, String>);

impl Variables {
    fn has(&self, name: &str) -> bool {
        self.0.contains_key(name) || self.0.contains_key(&format!("{name}_FILE"))
    }

    /// The value of a variable, or the content of the file that `NAME_FILE` names.
    fn take_secret(&mut self, name: &str) -> Result<Option<String>> {
        match (self.0.remove(name), self.0.remove(&format!("{name}_FILE"))) {
            (Some(_), Some(_)) => bail!("both {name} and {name}_FILE are set: expected one"),
            (None, Some(path)) => {
                let secret = Path::new(SECRETS_DIRECTORY).join(&path);
                let path = if !Path::new(&path).exists() && secret.exists() { secret } else { path.into() };
                let text = client::read_text_file(&path).with_context(|| format!("invalid {name}_FILE"))?;
                // MinIO trims blanks too, so its applications have the secret without them.
                Ok(Some(text.trim().to_owned()))
            }
            (value, None) => Ok(value),
        }
    }

    fn take_credentials(&mut self) -> Result<Option<Credentials>> {
        let Some(names) = ROOT_VARIABLES.into_iter().find(|names| names.iter().any(|name| self.has(name))) else {
            return Ok(None);
        };
        let [user, password] = names;
        match (self.take_secret(user)?, self.take_secret(password)?) {
            (Some(name), Some(secret)) => Credentials::new(names, name, secret).map(Some),
            _ => bail!("only one of {user} and {password} is set: expected both or neither"),
        }
    }

    /// The option's values, or else those of the first of the variables that is set.
    fn take_list(&mut self, given: &[String], names: &[&str]) -> Vec<String> {
        if !given.is_empty() {
            return given.to_vec();
        }
        let list = names.iter().find_map(|name| self.0.remove(*name)).unwrap_or_default();
        list.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
    }
}

/// MinIO's `[HOST]:PORT`. The host is `None` for all addresses.
fn parse_address(option: &str, text: &str) -> Result<(Option<IpAddr>, u16)> {
    let invalid = || format!("invalid {option} `{text}`: expected HOST:PORT or :PORT, with a port from 1 to 65535");
    let (host, port) = text.rsplit_once(':').with_context(invalid)?;
    let port = port.parse().ok().filter(|port| *port != 0).with_context(invalid)?;
    let host = Some(host).filter(|host| !host.is_empty()).map(resolve_listen).transpose()?;
    Ok((host.filter(|host| !host.is_unspecified()), port))
}

/// Refuses MinIO's patterns and URLs, which would become directories with those names.
pub(super) fn check_directory(path: &Path) -> Result<()> {
    let text = path.to_string_lossy();
    let is_pattern = (text.contains('{') && text.contains("...")) || text.contains("://");
    ensure!(!is_pattern || path.exists(), "invalid directory `{text}`: expected each local directory by its own name");
    Ok(())
}

pub(super) struct Settings {
    pub options: ServerOptions,
    pub credentials: Option<Credentials>,
    pub buckets: Vec<String>,
    /// `None` keeps the stored origins.
    pub cors_origins: Option<Vec<String>>,
    pub daemon_options: DaemonOptions,
    /// `None` keeps the stored certificate.
    pub https: Option<Https>,
    /// Whether to omit the addresses once the server is ready.
    pub is_quiet: bool,
    /// One for each variable of MinIO that has no effect.
    pub warnings: Vec<String>,
}

impl Settings {
    pub fn new(
        arguments: &Server,
        program: PathBuf,
        variables: impl Iterator<Item = (String, String)>,
    ) -> Result<Self> {
        let mut variables = Variables(variables.filter(|(_, value)| !value.is_empty()).collect());
        // The other directories have the files of a lost first directory among their backups.
        let places = || arguments.directories.iter().flat_map(|path| [path.clone(), path.join("backups")]);
        let has = |name: &str| places().any(|directory| directory.join(name).exists());
        let mut warnings = Vec::new();
        if has("ika.toml") && !has(ALIASES_FILE) {
            let ignored = variables.0.extract_if(.., |name, _| name.starts_with("MINIO_"));
            warnings.extend(ignored.map(|(name, _)| format!("warning: ignoring {name}: this server was not created with aliases for MinIO's variables; see `ika help server`")));
        }
        let credentials = variables.take_credentials()?;
        arguments.directories.iter().try_for_each(|path| check_directory(path))?;
        let mut options = ServerOptions::new(arguments.directories.clone(), program);
        options.listen = arguments.listen.as_deref().map(resolve_listen).transpose()?;
        options.db_directories.clone_from(&arguments.db_dir);
        options.host.clone_from(&arguments.host);
        options.monitor_port = arguments.mon_port;
        options.s3_port = arguments.s3_port;
        options.dashboard_port = arguments.dashboard_port;
        options.degraded = arguments.degraded;
        options.accept_loss = arguments.accept_loss;
        options.convert = arguments.convert;
        options.disk_monitors = arguments.monitors.as_ref().map(|count| count == "3");
        options.no_create = arguments.no_create;
        options.restores = arguments.restore.is_some();
        options.minio_ports = credentials.as_ref().is_some_and(Credentials::has_minio_names);
        apply_addresses(&mut options, arguments, &mut variables)?;

        let buckets = variables.take_list(&arguments.bucket, &["IKA_BUCKETS", "MINIO_DEFAULT_BUCKETS"]);
        buckets.iter().try_for_each(|bucket| s3::check_bucket_name(bucket))?;
        let origins = variables.take_list(&arguments.cors_origin, &["MINIO_API_CORS_ALLOW_ORIGIN"]);
        let cors_origins = match origins.as_slice() {
            [] => None,
            [only] if only == "none" => Some(Vec::new()),
            _ => Some(origins),
        };
        cors_origins.iter().flatten().try_for_each(|origin| s3::check_cors_origin(origin))?;
        let is_new = !has("ika.toml");
        // MinIO prefers this variable to its arguments.
        let names_directories = |list: &String| list.split_whitespace().map(Path::new).eq(&arguments.directories);
        variables.0.retain(|name, value| name != "MINIO_VOLUMES" || !names_directories(value));
        let daemon_options = DaemonOptions::take(&mut variables.0);
        if is_new {
            minio_variables::check_unused(&variables.0)?;
            daemon_options.check()?;
        }
        warnings.extend(variables.0.keys().filter_map(|name| minio_variables::warning(name)));
        let https =
            arguments.tls_cert.as_ref().map(|chain| Https::new(chain, arguments.tls_key.as_deref())).transpose()?;
        let is_quiet = arguments.quiet;
        Ok(Self { options, credentials, buckets, cors_origins, daemon_options, https, is_quiet, warnings })
    }

    /// Whether the server is started with MinIO's root variables or addresses.
    pub fn replaces_minio(&self) -> bool {
        self.options.minio_ports
    }
}

/// Lets later starts of a new server honor MinIO's variables too. Call before `ika.toml` is written, which also makes the
/// file durable.
pub(super) fn enable_aliases_if_new(directory: &Path) -> Result<()> {
    if directory.join("ika.toml").exists() {
        return Ok(());
    }
    let path = directory.join(ALIASES_FILE);
    std::fs::write(&path, "").with_context(|| format!("write {}", path.display()))
}

fn apply_addresses(options: &mut ServerOptions, arguments: &Server, variables: &mut Variables) -> Result<()> {
    let mut address = arguments.address.clone();
    if address.is_none() && options.s3_port.is_none() && options.listen.is_none() {
        address = variables.0.remove("MINIO_ADDRESS");
    }
    if let Some(address) = address {
        let (host, port) = parse_address("--address", &address)?;
        options.listen = host;
        options.s3_port = Some(port);
        options.minio_ports = true;
    }
    let mut console = arguments.console_address.clone();
    if console.is_none() && options.dashboard_port.is_none() {
        console = variables.0.remove("MINIO_CONSOLE_ADDRESS");
    }
    if let Some(console) = console {
        let (host, port) = parse_address("--console-address", &console)?;
        ensure!(
            host.is_none() || host == options.listen,
            "invalid --console-address `{console}`: expected :PORT, because the dashboard listens where S3 does"
        );
        options.dashboard_port = Some(port);
        options.minio_ports = true;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::arguments::Own;

    /// `line` has variables and options, as a shell would take them.
    fn settings(line: &str) -> Result<Settings> {
        let (variables, words): (Vec<_>, Vec<_>) = line.split_whitespace().partition(|word| word.contains('='));
        let Own::Server(arguments) = Own::try_parse_from(["ika", "server", "data"].into_iter().chain(words))? else {
            bail!("another command")
        };
        let pairs = variables.into_iter().filter_map(|word| word.split_once('='));
        Settings::new(&arguments, "ika".into(), pairs.map(|(name, value)| (name.to_owned(), value.to_owned())))
    }

    #[test]
    fn minios_names_are_aliases_and_its_other_variables_get_a_warning() {
        let secret = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(secret.path(), " a long secret \r\n").unwrap();
        let file = [("KEY_FILE".to_owned(), secret.path().display().to_string())];
        assert_eq!(Variables(file.into()).take_secret("KEY").unwrap().as_deref(), Some("a long secret"));
        let root = format!("MINIO_ROOT_USER=admin MINIO_ROOT_PASSWORD_FILE={}", secret.path().display());
        let found =
            settings(&format!("{root} MINIO_DEFAULT_BUCKETS=one,two MINIO_NOTIFY_WEBHOOK_AUTH_TOKEN=hidden")).unwrap();
        assert!(found.replaces_minio() && found.buckets == ["one", "two"] && found.cors_origins.is_none());
        assert!(
            matches!(&found.warnings[..], [only] if only.contains("ika s3 destination") && !only.contains("hidden"))
        );

        let found = settings(&format!("{root} IKA_ROOT_USER=other IKA_ROOT_PASSWORD=12345678")).unwrap();
        assert!(!found.replaces_minio() && found.warnings.len() == 2);

        let found = settings("MINIO_CONSOLE_ADDRESS=0.0.0.0:81 --address 127.0.0.1:80 --cors-origin none").unwrap();
        assert!(found.replaces_minio() && found.warnings.is_empty() && found.cors_origins == Some(Vec::new()));
        assert_eq!(found.options.listen, Some([127, 0, 0, 1].into()));
        assert_eq!([found.options.s3_port, found.options.dashboard_port], [Some(80), Some(81)]);
    }

    #[test]
    fn a_server_from_release_4_ignores_minios_variables() {
        let directory = tempfile::tempdir().unwrap();
        let line = format!("MINIO_ADDRESS=:9000 MINIO_ACCESS_KEY=alone {}", directory.path().display());
        std::fs::write(directory.path().join("ika.toml"), "").unwrap();
        enable_aliases_if_new(directory.path()).unwrap();
        let found = settings(&line).unwrap();
        assert!(found.options.s3_port.is_none() && found.credentials.is_none() && found.warnings.len() == 2);
    }

    #[test]
    fn a_setting_that_cannot_be_honored_is_refused() {
        for (line, cause) in [
            ("MINIO_ROOT_USER=admin", "only one of MINIO_ROOT_USER and MINIO_ROOT_PASSWORD"),
            ("MINIO_ACCESS_KEY=admin MINIO_SECRET_KEY=short", "invalid MINIO_SECRET_KEY"),
            ("IKA_ROOT_USER=admin IKA_ROOT_USER_FILE=name", "both IKA_ROOT_USER and IKA_ROOT_USER_FILE"),
            ("--console-address 127.0.0.1:9001", "the dashboard listens where S3 does"),
            ("MINIO_KMS_AUTO_ENCRYPTION=on", "cannot honor MINIO_KMS_AUTO_ENCRYPTION"),
            ("MINIO_API_ROOT_ACCESS=OFF", "cannot honor MINIO_API_ROOT_ACCESS"),
            ("MINIO_DOMAIN=s3.test:9000", "invalid MINIO_DOMAIN"),
            ("MINIO_BROWSER_REDIRECT_URL=console.test", "invalid MINIO_BROWSER_REDIRECT_URL"),
            ("--address 9000", "invalid --address"),
            ("--address :0", "invalid --address"),
            ("IKA_BUCKETS=photos:public", "invalid bucket name"),
            ("--cors-origin example.com", "invalid CORS origin"),
            ("/data{1...4}", "invalid directory"),
        ] {
            let error = settings(line).err().expect(line).to_string();
            assert!(error.contains(cause), "{line}: {error}");
        }
    }

    #[test]
    fn only_a_new_server_takes_or_refuses_the_variables_of_the_gateway() {
        let found = settings("MINIO_DOMAIN=a.test,b.test MINIO_KMS_AUTO_ENCRYPTION=off --quiet").unwrap();
        assert_eq!(found.daemon_options.words("s3"), ["--domain=a.test", "--domain=b.test"]);
        let directory = tempfile::tempdir().unwrap();
        enable_aliases_if_new(directory.path()).unwrap();
        std::fs::write(directory.path().join("ika.toml"), "").unwrap();
        let line = format!("MINIO_DOMAIN=a.test MINIO_KMS_AUTO_ENCRYPTION=on {}", directory.path().display());
        let found = settings(&line).unwrap();
        assert!(found.warnings.len() == 1 && found.daemon_options.warnings(&BTreeMap::new()).len() == 1);
        let stored = [("s3".to_owned(), vec!["--domain".to_owned(), "a.test".to_owned()])];
        assert!(found.daemon_options.warnings(&stored.into()).is_empty());
    }

    #[test]
    fn variables_of_addressing_access_and_encryption_stop_only_a_new_server() {
        let names = "CONFIG CONFIG_ENV_FILE VOLUMES ARGS ENDPOINTS INTERFACE ETCD_ENDPOINTS PUBLIC_IPS \
            DNS_WEBHOOK_ENDPOINT CERT_PASSWD KMS_SECRET_KEY KMS_SECRET_KEY_FILE KMS_KES_ENDPOINT KMS_SERVER \
            IDENTITY_LDAP_SERVER_ADDR IDENTITY_OPENID_CONFIG_URL POLICY_PLUGIN_URL IAM_OPA_URL STS_DURATION WORM \
            BROWSER_SESSION_DURATION BROWSER_HSTS_SECONDS BROWSER_CONTENT_SECURITY_POLICY PROMETHEUS_AUTH_TYPE";
        let line = names.split(' ').map(|name| format!("MINIO_{name}=hidden")).collect::<Vec<_>>().join(" ");
        let error = settings(&line).err().unwrap().to_string();
        let directory = tempfile::tempdir().unwrap();
        enable_aliases_if_new(directory.path()).unwrap();
        std::fs::write(directory.path().join("ika.toml"), "").unwrap();
        let warnings = settings(&format!("{line} {}", directory.path().display())).unwrap().warnings.concat();
        for text in [error, warnings] {
            assert!(names.split(' ').all(|name| text.contains(&format!("MINIO_{name}:"))), "{text}");
            assert!(!text.contains("hidden"), "{text}");
        }
        let same = "MINIO_VOLUMES=data MINIO_PROMETHEUS_AUTH_TYPE=public MINIO_WORM=off MINIO_BROWSER=on";
        assert!(settings(same).unwrap().daemon_options.words("mgr").is_empty());
    }
}
