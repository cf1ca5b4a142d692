//! `ika server --tls-cert`: one certificate for the gateway and the dashboard, stored among their options.

use std::path::{Path, PathBuf, absolute};

use anyhow::{Context, Result, ensure};
use local::hosts::{Server, daemon_options, set_daemon_options};
use s3::Certificate;

use crate::host_options::split_options;

const ROLES: [&str; 2] = ["s3", "mgr"];
const OPTIONS: [&str; 2] = ["--tls-cert", "--tls-key"];

/// The certificate chain and the key, which may be in the chain's file.
pub(super) struct Https {
    chain: Option<PathBuf>,
    key: Option<PathBuf>,
}

impl Https {
    /// Loads the files, so that a mistake changes nothing. The chain `none` selects HTTP.
    pub fn new(chain: &Path, key: Option<&Path>) -> Result<Self> {
        let chain = Some(chain).filter(|chain| *chain != Path::new("none"));
        ensure!(chain.is_some() || key.is_none(), "invalid --tls-key: `--tls-cert none` takes no key");
        // Links stay, because a renewal may point them at new files.
        let https = Self { chain: chain.map(absolute).transpose()?, key: key.map(absolute).transpose()? };
        https.load().context("invalid --tls-cert or --tls-key")?;
        Ok(https)
    }

    /// What the gateway has used so far.
    pub fn stored(server: &Server) -> Result<Self> {
        let mut https = Self { chain: None, key: None };
        if server.directory().join("ika.toml").exists() {
            let all = daemon_options(server.directory())?;
            let words = all.get(&format!("s3.{}", server.addresses()?.host)).or_else(|| all.get("s3"));
            let value = |name: &str| {
                split_options(words?)
                    .find_map(|option| Some(option.join("=").strip_prefix(name)?.strip_prefix('=')?.into()))
            };
            [https.chain, https.key] = OPTIONS.map(value);
        }
        Ok(https)
    }

    /// `None` for HTTP.
    pub fn load(&self) -> Result<Option<Certificate>> {
        let load = |chain: &PathBuf| Certificate::load(chain, self.key.as_ref().unwrap_or(chain));
        Ok(self.chain.as_ref().map(load).transpose()?)
    }

    /// Replaces the certificate of both roles, and of their daemons that have options of their own.
    pub fn store(&self, directory: &Path) -> Result<()> {
        let mut all = daemon_options(directory)?;
        for role in ROLES {
            all.entry(role.to_owned()).or_default();
        }
        all.retain(|target, _| ROLES.contains(&target.split('.').next().unwrap_or_default()));
        for (target, former) in all {
            let is_other = |option: &&[String]| !OPTIONS.contains(&option[0].split('=').next().unwrap_or_default());
            let mut words = split_options(&former).filter(is_other).collect::<Vec<_>>().concat();
            for (name, path) in OPTIONS.into_iter().zip([&self.chain, &self.key]) {
                words.extend(path.as_ref().map(|path| format!("{name}={}", path.display())));
            }
            // An unchanged setting needs no write, so a full server starts too.
            if words != former {
                set_daemon_options(directory, &target, &words, |_| Ok(()))?;
            }
        }
        Ok(())
    }
}
