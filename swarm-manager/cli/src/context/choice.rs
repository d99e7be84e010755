//! Decides which engine a command acts on. The first of these that is set names it:
//!
//! | as `swarm-manager` | as `docker` |
//! |---|---|
//! | `--host` or `--context` | the same |
//! | `SWARM_HOST` | `DOCKER_HOST`, then `DOCKER_CONTEXT` |
//! | its own current context | Docker's current context |
//!
//! `swarm-manager` does not follow Docker's settings, because on a host with both engines they mean
//! dockerd, and scripts for earlier releases rely on that.

use std::path::PathBuf;

use super::{DEFAULT, TLS_FILES};
use crate::DEFAULT_HOST;
use crate::client::Address;
use crate::credentials;
use crate::flags::Matches;

/// The flags that name [`TLS_FILES`].
const FILE_FLAGS: [&str; 3] = ["tlscacert", "tlscert", "tlskey"];
/// Where Docker's client connects with TLS and no address.
const DOCKER_TLS_HOST: &str = "tcp://localhost:2376";

/// What a process knows about engines before it reads its arguments.
#[derive(Debug, Clone, Default)]
pub struct Environment {
    /// Whether the binary was called as `docker`.
    pub as_docker: bool,
    /// `SWARM_HOST`.
    pub swarm_host: Option<String>,
    /// `DOCKER_HOST`.
    pub docker_host: Option<String>,
    /// `DOCKER_CONTEXT`.
    pub docker_context: Option<String>,
    /// Whether `DOCKER_TLS` is set.
    pub tls: bool,
    /// Whether `DOCKER_TLS_VERIFY` is set.
    pub tls_verify: bool,
    /// `DOCKER_CERT_PATH`.
    pub cert_path: Option<PathBuf>,
    /// Docker's configuration directory. `None` for a user without a home directory.
    pub configuration: Option<PathBuf>,
}

impl Environment {
    pub(crate) fn of_process(as_docker: bool) -> Self {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        Self {
            as_docker,
            swarm_host: variable("SWARM_HOST"),
            docker_host: variable("DOCKER_HOST"),
            docker_context: variable("DOCKER_CONTEXT"),
            tls: variable("DOCKER_TLS").is_some(),
            tls_verify: variable("DOCKER_TLS_VERIFY").is_some(),
            cert_path: variable("DOCKER_CERT_PATH").map(PathBuf::from),
            configuration: credentials::directory(),
        }
    }

    /// The variable that has the address of the context `default`.
    pub(crate) const fn host_variable(&self) -> &'static str {
        if self.as_docker {
            "DOCKER_HOST"
        } else {
            "SWARM_HOST"
        }
    }
}

/// The current contexts in `config.json`.
#[derive(Debug, Clone, Default)]
pub(super) struct Saved {
    pub(super) docker: Option<String>,
    pub(super) own: Option<String>,
}

/// What has named an engine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Source {
    Flag,
    Variable(&'static str),
    /// `context use`, or nothing at all.
    #[default]
    Saved,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Choice {
    pub(crate) source: Source,
    /// The context in use.
    pub(crate) context: String,
    /// The address of the context `default`.
    pub(crate) host: String,
    /// Its TLS, which only a `tcp://` address has.
    pub(crate) tls: Option<TlsFiles>,
    /// A flag about TLS that was given, and has no effect on the context in use.
    pub(super) idle_flag: Option<&'static str>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TlsFiles {
    pub(crate) verify: bool,
    /// In the order of [`TLS_FILES`].
    pub(crate) files: [TlsFile; 3],
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TlsFile {
    pub(crate) flag: &'static str,
    path: PathBuf,
    is_required: bool,
}

impl TlsFile {
    /// `None` for a file that may be missing, and is.
    pub(crate) fn path(&self) -> Option<&PathBuf> {
        Some(&self.path).filter(|path| self.is_required || path.exists())
    }
}

impl Choice {
    pub(super) fn new(
        flags: &Matches,
        environment: &Environment,
        saved: &Saved,
    ) -> Result<Self, String> {
        let (source, context) = match [flags.given_text("host"), flags.given_text("context")] {
            [Some(_), Some(_)] => {
                let text = "conflicting options: cannot specify both --host and --context";
                return Err(text.to_owned());
            }
            [Some(_), None] => (Source::Flag, DEFAULT),
            [None, Some(name)] => (Source::Flag, name),
            [None, None] if environment.as_docker => of_docker(environment, saved),
            [None, None] if environment.swarm_host.is_some() => {
                (Source::Variable("SWARM_HOST"), DEFAULT)
            }
            [None, None] => (Source::Saved, saved.own.as_deref().unwrap_or(DEFAULT)),
        };
        let tls = tls_files(flags, environment);
        let host = match (environment.as_docker, &tls) {
            (true, Some(_)) => (environment.docker_host.as_deref()).or(Some(DOCKER_TLS_HOST)),
            (true, None) => environment.docker_host.as_deref(),
            (false, _) => environment.swarm_host.as_deref(),
        };
        let host = flags.given_text("host").or(host).unwrap_or(DEFAULT_HOST);
        let is_tcp = Address::parse(host).is_ok_and(|address| address.is_tcp());
        let takes_flags = is_tcp && context == DEFAULT;
        let file_flag = FILE_FLAGS.into_iter().find(|flag| flags.changed(flag));
        if let Some(flag) = file_flag.filter(|_| takes_flags && tls.is_none()) {
            return Err(format!(
                "--{flag} needs --tlsverify or --tls: without them nothing is encrypted"
            ));
        }
        let switch = ["tlsverify", "tls"].into_iter().find(|flag| flags.on(flag));
        Ok(Self {
            source,
            context: context.to_owned(),
            host: host.to_owned(),
            tls: tls.filter(|_| is_tcp),
            idle_flag: switch.or(file_flag).filter(|_| !takes_flags),
        })
    }
}

/// The context that Docker's client uses without flags.
pub(super) fn of_docker<'a>(environment: &'a Environment, saved: &'a Saved) -> (Source, &'a str) {
    match (&environment.docker_host, &environment.docker_context) {
        (Some(_), _) => (Source::Variable("DOCKER_HOST"), DEFAULT),
        (None, Some(name)) => (Source::Variable("DOCKER_CONTEXT"), name),
        (None, None) => (Source::Saved, saved.docker.as_deref().unwrap_or(DEFAULT)),
    }
}

/// As in Docker, `--tlsverify=false` turns TLS on too.
fn tls_files(flags: &Matches, environment: &Environment) -> Option<TlsFiles> {
    let is_on = |flag, variable| flags.given_text(flag).map_or(variable, |it| it == "true");
    let verify = is_on("tlsverify", environment.tls_verify);
    if !(verify || flags.changed("tlsverify") || is_on("tls", environment.tls)) {
        return None;
    }
    let configuration = environment.configuration.as_ref();
    let directory = environment.cert_path.as_ref().or(configuration);
    let directory = directory.map_or_else(|| PathBuf::from("/.docker"), PathBuf::clone);
    let files = [0, 1, 2].map(|at| {
        let given = flags.given_text(FILE_FLAGS[at]);
        TlsFile {
            flag: FILE_FLAGS[at],
            path: given.map_or_else(|| directory.join(TLS_FILES[at]), PathBuf::from),
            // An empty name means no file: for the CA, the system's roots.
            is_required: given.map_or(verify && at == 0, |path| !path.is_empty()),
        }
    });
    Some(TlsFiles { verify, files })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{GLOBAL_FLAGS, flags};

    /// `line` has variables, the saved contexts as `own=` and `saved=`, the binary and its flags.
    fn choose(line: &str) -> Result<Choice, String> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let binary = words.iter().position(|word| !word.contains('=')).unwrap();
        let value = |name: &str| {
            let mut values = words[..binary].iter();
            values.find_map(|word| Some(word.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
        };
        let environment = Environment {
            as_docker: words[binary] == "docker",
            swarm_host: value("SWARM_HOST"),
            docker_host: value("DOCKER_HOST"),
            docker_context: value("DOCKER_CONTEXT"),
            tls: value("DOCKER_TLS").is_some(),
            tls_verify: value("DOCKER_TLS_VERIFY").is_some(),
            cert_path: value("DOCKER_CERT_PATH").map(PathBuf::from),
            configuration: Some("/c".into()),
        };
        let (docker, own) = (value("saved"), value("own"));
        let flags = flags::parse(GLOBAL_FLAGS, &words[binary + 1..], false).unwrap();
        Choice::new(&flags, &environment, &Saved { docker, own })
    }

    #[test]
    fn each_name_of_the_binary_follows_its_own_settings() {
        for (line, engine) in [
            ("DOCKER_HOST=d DOCKER_CONTEXT=c saved=s swarm", DEFAULT_HOST),
            ("DOCKER_TLS_VERIFY=1 swarm", DEFAULT_HOST),
            ("DOCKER_HOST=d saved=s own=o swarm", "o"),
            ("SWARM_HOST=w DOCKER_HOST=d own=o swarm", "w"),
            ("SWARM_HOST=w swarm -H f", "f"),
            ("SWARM_HOST=w swarm -c f", "f"),
            ("own=o swarm -c default", DEFAULT_HOST),
            ("SWARM_HOST=w own=o docker", DEFAULT_HOST),
            ("saved=s own=o docker", "s"),
            ("DOCKER_CONTEXT=c saved=s docker", "c"),
            ("DOCKER_HOST=d DOCKER_CONTEXT=c docker", "d"),
            ("DOCKER_HOST=d docker --context f", "f"),
            ("DOCKER_CONTEXT=c docker --host f", "f"),
            ("DOCKER_TLS=1 docker", DOCKER_TLS_HOST),
        ] {
            let Choice { context, host, .. } = choose(line).unwrap();
            let found = if context == DEFAULT { host } else { context };
            assert_eq!(found, engine, "{line}");
        }
        let both = choose("swarm -H a -c b").unwrap_err();
        assert!(both.starts_with("conflicting options"), "{both}");
    }

    #[test]
    fn tls_follows_dockers_flags_and_variables_for_tcp_alone() {
        for (line, verify, required, idle_flag) in [
            ("swarm -H a", None, "", None),
            ("swarm -H a --tls", Some(false), "", None),
            ("swarm -H a --tlsverify=false", Some(false), "", None),
            ("swarm -H a --tlsverify", Some(true), "/c/ca.pem", None),
            ("swarm -H a --tlsverify --tlscacert=", Some(true), "", None),
            ("DOCKER_TLS=1 swarm -H a --tlskey k", Some(false), "k", None),
            (
                "DOCKER_TLS_VERIFY=1 DOCKER_CERT_PATH=/p SWARM_HOST=a swarm",
                Some(true),
                "/p/ca.pem",
                None,
            ),
            ("DOCKER_TLS_VERIFY=1 swarm", None, "", None),
            ("swarm -H ssh://a --tlsverify", None, "", Some("tlsverify")),
            ("swarm -c b --tlskey k", None, "", Some("tlskey")),
        ] {
            let choice = choose(line).unwrap();
            let files = choice.tls.iter().flat_map(|tls| &tls.files);
            let paths = files.filter(|file| file.is_required);
            let paths: String = paths.map(|file| file.path.to_str().unwrap()).collect();
            let found = (choice.tls.map(|tls| tls.verify), &*paths, choice.idle_flag);
            assert_eq!(found, (verify, required, idle_flag), "{line}");
        }
        let plain = choose("swarm -H a --tlscert c").unwrap_err();
        assert!(plain.starts_with("--tlscert needs --tlsverify"), "{plain}");
    }
}
