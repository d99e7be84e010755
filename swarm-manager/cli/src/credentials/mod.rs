//! The user's credentials for registries, in the places where Docker's client keeps them, so that
//! both clients share a login: `DOCKER_AUTH_CONFIG`, a credential helper, or `config.json` itself.

mod config;
mod helper;

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;

use serde::Serialize;
use swarm_api::image::login::registry_of;

pub(crate) use self::config::Config;
use self::helper::Helper;

/// Its value is a `config.json` whose `auths` go before all others.
pub(crate) const AUTH_VARIABLE: &str = "DOCKER_AUTH_CONFIG";
/// Docker Hub's name in `config.json` and for credential helpers.
const DOCKER_HUB_KEY: &str = "https://index.docker.io/v1/";

/// The credentials for one registry, with the names of `X-Registry-Auth`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, derive_more::Debug)]
pub(crate) struct Credentials {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) username: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    #[debug(skip)]
    pub(crate) password: String,
    #[serde(rename = "identitytoken", skip_serializing_if = "String::is_empty")]
    #[debug(skip)]
    pub(crate) identity_token: String,
    #[serde(rename = "registrytoken", skip_serializing_if = "String::is_empty")]
    #[debug(skip)]
    pub(crate) registry_token: String,
}

/// The name under which credentials are stored, for a registry that is named by its host or a URL.
pub(crate) fn key(server: &str) -> &str {
    match registry_of(server) {
        "docker.io" => DOCKER_HUB_KEY,
        host => host,
    }
}

/// Docker's configuration directory. `None` for a user without a home directory.
pub(crate) fn directory() -> Option<PathBuf> {
    let directory = std::env::var_os("DOCKER_CONFIG").filter(|path| !path.is_empty());
    let home = || Some(std::env::home_dir()?.join(".docker"));
    directory.map(PathBuf::from).or_else(home)
}

/// Where one user's credentials are. Errors are texts that name the file or the helper.
#[derive(derive_more::Debug)]
pub(crate) struct Store {
    /// `None` for a user without a home directory.
    path: Option<PathBuf>,
    #[debug(skip)]
    variable: Config,
    /// Makes the command of the credential helper with a name.
    command: fn(&str) -> Command,
}

impl Store {
    pub(crate) fn of_user() -> Self {
        let variable = std::env::var(AUTH_VARIABLE).unwrap_or_default();
        let variable = Config::parse(&variable).unwrap_or_else(|why| {
            // Docker's client goes on as well.
            let warning = format!("WARNING: ignoring {AUTH_VARIABLE}: {why}");
            drop(writeln!(std::io::stderr(), "{warning}"));
            Config::default()
        });
        Self {
            path: directory().map(|directory| directory.join("config.json")),
            variable,
            command: |name| Command::new(format!("docker-credential-{name}")),
        }
    }

    pub(crate) fn get(&self, server: &str) -> Result<Option<Credentials>, String> {
        let key = key(server);
        let found = self.variable.credentials(key);
        if let Some(found) = found.map_err(|why| format!("{AUTH_VARIABLE}: {why}"))? {
            return Ok(Some(found));
        }
        let config = self.read()?;
        match self.helper(&config, key) {
            Some(helper) => helper.get(key),
            None => config.credentials(key).map_err(|why| self.in_file(&why)),
        }
    }

    /// Returns the file if the credentials are in it, unencrypted, and not with a helper.
    pub(crate) fn save(&self, server: &str, user: &Credentials) -> Result<Option<PathBuf>, String> {
        let key = key(server);
        let helper = self.helper(&self.read()?, key);
        if let Some(helper) = &helper {
            helper.store(key, user)?;
        }
        let in_file = helper.is_none().then_some(user);
        self.change(|config| config.set(key, in_file))?;
        Ok(self.path.clone().filter(|_| in_file.is_some()))
    }

    /// Succeeds as well if there are none.
    pub(crate) fn erase(&self, server: &str) -> Result<(), String> {
        let key = key(server);
        let mut config = self.read()?;
        if let Some(helper) = self.helper(&config, key) {
            helper.erase(key)?;
        }
        if !config.remove(key) {
            return Ok(());
        }
        self.change(|config| _ = config.remove(key))
    }

    /// Whether `DOCKER_AUTH_CONFIG` hides what is stored for a registry.
    pub(crate) fn is_overridden(&self, server: &str) -> bool {
        self.variable.credentials(key(server)) != Ok(None)
    }

    /// The setting `detachKeys`. Like Docker's client, this goes on without a file that it cannot
    /// read.
    pub(crate) fn detach_keys(&self) -> String {
        let config = self.read().unwrap_or_default();
        let keys = config.setting(&["detachKeys"]).unwrap_or_default();
        keys.to_owned()
    }

    /// The variables of the setting `proxies`, for containers of the engine at `host`.
    pub(crate) fn proxies(&self, host: &str) -> Vec<String> {
        let config = self.read().unwrap_or_default();
        let has_own = config.names("proxies").any(|name| name == host);
        let section = if has_own { host } else { "default" };
        let mut variables = Vec::new();
        for kind in ["all", "ftp", "http", "https", "no"] {
            let value = config.setting(&["proxies", section, &format!("{kind}Proxy")]);
            if let Some(value) = value.filter(|value| !value.is_empty()) {
                variables.push(format!("{}_PROXY={value}", kind.to_uppercase()));
                variables.push(format!("{kind}_proxy={value}"));
            }
        }
        variables
    }

    /// The registries that may have credentials. A login through a helper leaves an entry in
    /// `auths` too.
    pub(crate) fn servers(&self) -> BTreeSet<String> {
        let config = self.read().unwrap_or_default();
        let names = config.names("auths").chain(config.names("credHelpers"));
        let names = names.chain(self.variable.names("auths"));
        names.map(|name| key(name).to_owned()).collect()
    }

    fn helper(&self, config: &Config, key: &str) -> Option<Helper> {
        Some(Helper::new(config.helper(key)?, self.command))
    }

    fn read(&self) -> Result<Config, String> {
        let config = self.path.as_deref().map(Config::read).transpose();
        let config = config.map_err(|why| self.in_file(&why))?;
        Ok(config.unwrap_or_default())
    }

    fn change(&self, change: impl FnOnce(&mut Config)) -> Result<(), String> {
        let path = self.path.as_deref();
        let path = path.ok_or("there is no home directory: set DOCKER_CONFIG")?;
        Config::change(path, change).map_err(|why| self.in_file(&why))
    }

    fn in_file(&self, why: &dyn std::fmt::Display) -> String {
        format!("{}: {why}", self.path.clone().unwrap_or_default().display())
    }
}

#[cfg(test)]
mod tests;
