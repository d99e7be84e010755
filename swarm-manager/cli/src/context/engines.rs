//! The engines that one run of the command line can name, and the one that it has chosen.

use std::io;
use std::path::{Path, PathBuf};

use super::choice::{self, Saved};
use super::store::Store;
use super::{Choice, Context, DEFAULT, Environment, Source};
use crate::BINARY;
use crate::client::{Address, Client};
use crate::credentials::Config;
use crate::error::CliError;
use crate::flags::Matches;
use crate::values::input::{self, MAX_TEXT};

/// Where `config.json` has the current contexts. Docker's client keeps `plugins` when it rewrites
/// the file, and drops the members that it does not know.
const DOCKER_CURRENT: &[&str] = &["currentContext"];
const OWN_CURRENT: &[&str] = &["plugins", BINARY, "currentContext"];

#[derive(Debug, Default)]
pub(crate) struct Engines {
    pub(crate) environment: Environment,
    pub(crate) choice: Choice,
    saved: Saved,
    /// Why `config.json` could not be read. Like Docker's client, a command goes on without it.
    unreadable: Option<String>,
}

impl Engines {
    pub(crate) fn new(flags: &Matches, environment: Environment) -> Result<Self, CliError> {
        let mut engines = Self {
            environment,
            ..Self::default()
        };
        if let Ok(path) = engines.config_file() {
            match Config::read(&path) {
                Ok(config) => {
                    let name = |place| config.setting(place).filter(|name| !name.is_empty());
                    engines.saved.docker = name(DOCKER_CURRENT).map(str::to_owned);
                    engines.saved.own = name(OWN_CURRENT).map(str::to_owned);
                }
                // The home directory is another user's, so this one has saved nothing there.
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
                Err(error) => engines.unreadable = Some(format!("{}: {error}", path.display())),
            }
        }
        let choice = Choice::new(flags, &engines.environment, &engines.saved);
        engines.choice = choice.map_err(CliError::refused)?;
        Ok(engines)
    }

    fn directory(&self) -> Result<&Path, CliError> {
        let directory = self.environment.configuration.as_deref();
        directory.ok_or_else(|| CliError::refused("there is no home directory: set DOCKER_CONFIG"))
    }

    pub(crate) fn config_file(&self) -> Result<PathBuf, CliError> {
        Ok(self.directory()?.join("config.json"))
    }

    pub(crate) fn store(&self) -> Result<Store, CliError> {
        self.directory().map(Store::of)
    }

    /// The stored contexts, without their TLS files.
    pub(crate) fn stored(&self) -> Result<Vec<Context>, CliError> {
        self.store()?.list().map_err(CliError::refused)
    }

    pub(crate) fn context(&self, name: &str) -> Result<Context, CliError> {
        if name != DEFAULT {
            return self.store()?.get(name).map_err(CliError::refused);
        }
        let (tls, mut contents) = (self.choice.tls.as_ref(), [None, None, None]);
        let files = tls.into_iter().flat_map(|tls| &tls.files);
        for (file, content) in files.zip(&mut contents) {
            let read = file.path().map(|path| input::bytes(path, MAX_TEXT));
            *content = read.transpose().map_err(CliError::refused)?;
        }
        let mut context = Context::new(
            &self.choice.host,
            tls.is_some_and(|tls| !tls.verify),
            contents,
        );
        if tls.is_some_and(|tls| tls.verify) {
            // TLS is on even without a file.
            context.files.entry(super::ENDPOINT.to_owned()).or_default();
        }
        Ok(context)
    }

    /// A client of the chosen engine.
    pub(crate) fn client(&self) -> Result<Client, CliError> {
        self.context(&self.choice.context)?.client()
    }

    /// What the user may not expect of a command that acts through `client`.
    pub(crate) fn warnings(&self, client: &Client) -> Vec<String> {
        let (source, host) = (self.choice.source, client.host());
        let unreadable = self.unreadable.as_ref().filter(|_| source == Source::Saved);
        let unreadable = unreadable.map(|why| format!("using no current context: {why}"));
        let idle = self.choice.idle_flag.map(|flag| {
            format!("flag --{flag} has no effect: it is for a tcp:// address outside of a context")
        });
        let is_here = source != Source::Flag && !client.address().is_another_machine();
        let elsewhere = is_here.then(|| self.docker_elsewhere()).flatten();
        let elsewhere = elsewhere.map(|(setting, flag)| {
            format!("acting on this machine ({host}), although {setting}: to act there, use {flag}")
        });
        [unreadable, idle, elsewhere]
            .into_iter()
            .flatten()
            .collect()
    }

    /// The setting by which Docker's client would act on another machine, and our flag for that.
    fn docker_elsewhere(&self) -> Option<(String, String)> {
        let (source, name) = choice::of_docker(&self.environment, &self.saved);
        let (host, flag) = if name == DEFAULT {
            let host = self.environment.docker_host.clone()?;
            (host.clone(), format!("--host {host}"))
        } else {
            let host = self.context(name).ok()?.host().ok()?.to_owned();
            (host, format!("--context {name}"))
        };
        let setting = match source {
            Source::Variable(variable) => variable,
            Source::Flag | Source::Saved => "Docker's current context",
        };
        let is_elsewhere = Address::parse(&host).ok()?.is_another_machine();
        is_elsewhere.then(|| (format!("{setting} names {host}"), flag))
    }

    /// Makes a context the current one of the name by which the binary was called.
    pub(crate) fn save_current(&self, name: &str) -> Result<(), CliError> {
        let place = if self.environment.as_docker {
            DOCKER_CURRENT
        } else {
            OWN_CURRENT
        };
        self.save(place, Some(name).filter(|name| *name != DEFAULT))
    }

    /// Whether this command uses the context, or one of the two clients does by default.
    pub(crate) fn is_in_use(&self, name: &str) -> bool {
        self.choice.context == name || self.places_of(name).next().is_some()
    }

    /// Returns the clients whose current context this is to `default`.
    pub(crate) fn stop_using(&self, name: &str) -> Result<(), CliError> {
        let mut places = self.places_of(name);
        places.try_for_each(|place| self.save(place, None))
    }

    fn places_of(&self, name: &str) -> impl Iterator<Item = &'static [&'static str]> {
        let Saved { docker, own } = &self.saved;
        let places = [(DOCKER_CURRENT, docker), (OWN_CURRENT, own)];
        let places = places.map(|(place, it)| (it.as_deref() == Some(name)).then_some(place));
        places.into_iter().flatten()
    }

    fn save(&self, place: &[&str], name: Option<&str>) -> Result<(), CliError> {
        let path = self.config_file()?;
        let saved = Config::change(&path, |config| config.put(place, name));
        saved.map_err(|why| CliError::refused(format!("{}: {why}", path.display())))
    }
}
