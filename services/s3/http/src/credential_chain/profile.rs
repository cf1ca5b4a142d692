//! One profile of the shared files `~/.aws/config` and `~/.aws/credentials`.

use std::collections::BTreeMap;

use types::{Error, Result};

use super::{Environment, Role, Source, fixed_key, read_small_file};

/// The settings that select a key in a way that ika does not have. Another source would give another identity.
const UNSUPPORTED: [&str; 4] = ["role_arn", "credential_process", "sso_session", "sso_start_url"];

pub(super) struct Profile {
    name: String,
    settings: BTreeMap<String, String>,
}

/// `aws configure` quotes a profile name that has a space, in the file `config` only.
fn unquote(name: &str) -> &str {
    ['"', '\''].into_iter().find_map(|quote| name.strip_prefix(quote)?.strip_suffix(quote)).unwrap_or(name)
}

impl Profile {
    /// The profile `AWS_PROFILE`, which must exist. Without that variable, the profile is empty.
    pub fn read(environment: &Environment) -> Result<Self> {
        let name = environment.get("AWS_PROFILE").unwrap_or_default();
        let mut profile = Self { name: name.to_owned(), settings: BTreeMap::new() };
        if name.is_empty() {
            return Ok(profile);
        }
        let mut exists = false;
        // The second file overrides the first.
        for (variable, file) in [("AWS_CONFIG_FILE", "config"), ("AWS_SHARED_CREDENTIALS_FILE", "credentials")] {
            let in_home = environment.get("HOME").map(|home| format!("{home}/.aws/{file}"));
            let Some(path) = environment.get(variable).map(str::to_owned).or(in_home) else { continue };
            let is_selected = |title: &str| match title.strip_prefix("profile ") {
                Some(rest) => file == "config" && [rest.trim(), unquote(rest.trim())].contains(&name),
                None => title == name && (file == "credentials" || name == "default"),
            };
            exists |= profile.add(&read_small_file(&path)?.unwrap_or_default(), is_selected);
        }
        if !exists {
            return Err(Error::invalid(format!("invalid AWS_PROFILE `{name}`: the shared files have no such profile")));
        }
        Ok(profile)
    }

    /// Adds the settings of the selected sections, and returns whether there is one.
    fn add(&mut self, text: &str, is_selected: impl Fn(&str) -> bool) -> bool {
        let mut exists = false;
        let mut is_inside = false;
        // The indentation of a setting without a value. Deeper lines are the settings of one service.
        let mut group = None;
        for line in text.lines() {
            let content = line.trim();
            let indentation = line.len() - line.trim_start().len();
            if content.is_empty() || content.starts_with(['#', ';']) || group.is_some_and(|it| indentation > it) {
                continue;
            }
            group = None;
            if let Some((title, _)) = content.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
                is_inside = is_selected(title.trim());
                exists |= is_inside;
            } else if let Some((name, value)) = content.split_once(['=', ':']) {
                if value.is_empty() {
                    group = Some(indentation);
                } else if is_inside {
                    self.settings.insert(name.trim().to_ascii_lowercase(), value.trim().to_owned());
                }
            }
        }
        exists
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.settings.get(name).map(String::as_str)
    }

    pub fn source(&self, environment: &Environment, region: Option<&str>) -> Result<Option<Source>> {
        if let Some((token_file, arn)) = self.get("web_identity_token_file").zip(self.get("role_arn")) {
            let role = Role::web_identity(environment, region, token_file, arn, self.get("role_session_name"))?;
            return Ok(Some(Source::Role(role)));
        }
        if let Some(setting) = UNSUPPORTED.into_iter().find(|setting| self.get(setting).is_some()) {
            return Err(Error::invalid(format!(
                "the profile `{}` uses `{setting}`: expected aws_access_key_id or web_identity_token_file",
                self.name
            )));
        }
        let key = fixed_key(["aws_access_key_id", "aws_secret_access_key", "aws_session_token"], |name| self.get(name));
        Ok(key.map_err(|error| error.context(format!("the profile `{}`", self.name)))?.map(Source::Fixed))
    }
}
