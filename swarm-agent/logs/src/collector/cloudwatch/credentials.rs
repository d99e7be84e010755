//! Where the node's AWS keys are, in the order of AWS's SDKs. A source that needs STS, SSO or
//! another program is refused, because skipping it would use another identity.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{fs, io};

use aws_credential_types::Credentials;
use swarm_model::logs::driver::CloudWatch;

use crate::collector::environment::Environment;
use crate::collector::protocol::Failure;

/// Where the ECS agent serves the keys of tasks.
const ECS_AGENT: &str = "http://169.254.170.2";

const UNSUPPORTED_VARIABLES: [&str; 3] = [
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
];
const UNSUPPORTED_SETTINGS: [&str; 4] = [
    "role_arn",
    "credential_process",
    "sso_session",
    "sso_start_url",
];

#[derive(Debug)]
pub(super) enum Source {
    Fixed(Credentials),
    /// The URL of a container credentials provider.
    Container(String),
    /// The role of the EC2 instance.
    Instance,
}

impl Source {
    /// Reads files, but sends nothing.
    pub(super) fn of(options: &CloudWatch, environment: &Environment) -> Result<Self, Failure> {
        let of_ecs = |path: &str| Self::Container(format!("{ECS_AGENT}{path}"));
        if let Some(path) = &options.credentials_path {
            return Ok(of_ecs(path));
        }
        if let Some(keys) = fixed(|name| variable(environment, &name.to_ascii_uppercase())) {
            return Ok(keys);
        }
        let profile = profile(environment)?;
        let mut variables = UNSUPPORTED_VARIABLES.into_iter();
        let variable = variables.find(|name| environment.get(name).is_some());
        let mut settings = UNSUPPORTED_SETTINGS.into_iter();
        if let Some(name) = variable.or_else(|| settings.find(|name| profile.contains_key(*name))) {
            let reason = format!("AWS credentials from {name} are not supported");
            return Err(Failure::Temporary(reason));
        }
        let relative = environment.get("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
        let full = environment.get("AWS_CONTAINER_CREDENTIALS_FULL_URI");
        Ok(fixed(|name| profile.get(name).map(String::as_str))
            .or_else(|| relative.map(of_ecs))
            .or_else(|| full.map(|url| Self::Container(url.to_owned())))
            .unwrap_or(Self::Instance))
    }
}

/// Reads a variable under its name, or under the older one that the SDKs still take.
fn variable<'a>(environment: &'a Environment, name: &str) -> Option<&'a str> {
    let older = match name {
        "AWS_ACCESS_KEY_ID" => "AWS_ACCESS_KEY",
        "AWS_SECRET_ACCESS_KEY" => "AWS_SECRET_KEY",
        "AWS_PROFILE" => "AWS_DEFAULT_PROFILE",
        _ => name,
    };
    environment.get(name).or_else(|| environment.get(older))
}

/// Reads a variable, or else the profile's setting of the same name without `AWS_`.
pub(super) fn setting(environment: &Environment, name: &str) -> io::Result<Option<String>> {
    if let Some(value) = environment.get(name) {
        return Ok(Some(value.to_owned()));
    }
    let key = name.trim_start_matches("AWS_").to_ascii_lowercase();
    match profile(environment) {
        // Keys in variables need no profile.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        settings => Ok(settings?.remove(&key)),
    }
}

/// `get` takes the names that a profile has.
fn fixed<'a>(get: impl Fn(&str) -> Option<&'a str>) -> Option<Source> {
    let (id, secret) = (get("aws_access_key_id")?, get("aws_secret_access_key")?);
    let token = get("aws_session_token").map(str::to_owned);
    let keys = Credentials::new(id, secret, token, None, "node");
    Some(Source::Fixed(keys))
}

/// The settings of the chosen profile in AWS's shared files.
fn profile(environment: &Environment) -> io::Result<BTreeMap<String, String>> {
    let chosen = variable(environment, "AWS_PROFILE");
    let mut settings = BTreeMap::new();
    for (variable, usual) in [
        ("AWS_CONFIG_FILE", ".aws/config"),
        ("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials"),
    ] {
        let path = environment.get(variable).map(PathBuf::from);
        let Some(path) = path.or_else(|| Some(environment.home.as_ref()?.join(usual))) else {
            continue;
        };
        match fs::read_to_string(&path) {
            Ok(text) => settings.extend(section(&text, chosen.unwrap_or("default"))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(io::Error::other(format!("{}: {error}", path.display()))),
        }
    }
    match chosen {
        Some(name) if settings.is_empty() => Err(io::Error::new(
            io::ErrorKind::NotFound,
            format!("there is no AWS profile {name}"),
        )),
        Some(_) | None => Ok(settings),
    }
}

/// The settings below `[NAME]` or `[profile NAME]`.
fn section(text: &str, name: &str) -> Vec<(String, String)> {
    let mut is_inside = false;
    let mut settings = Vec::new();
    for line in text.lines().map(str::trim) {
        if let Some((title, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_inside = title.strip_prefix("profile ").unwrap_or(title).trim() == name;
        } else if is_inside && let Some((key, value)) = line.split_once('=') {
            // No value that is used contains a space, and a comment follows one.
            let value = value.split_whitespace().next();
            settings.extend(value.map(|value| (key.trim().to_lowercase(), value.to_owned())));
        }
    }
    settings
}

#[cfg(test)]
mod tests {
    use swarm_model::logs::driver::{Collector, LogPlan, LogTarget};
    use swarm_model::types::LogDriver;

    use super::*;

    const FILE: &str = "[default]\n# aws_session_token = no\naws_access_key_id = A ; old\n\
        aws_secret_access_key=s\n[profile role]\nrole_arn = x\n[empty]\nregion = r\n";

    /// Only chooses the source. Nothing is sent.
    #[test]
    fn keys_come_from_the_first_source_and_unsupported_ones_are_named() {
        let home = tempfile::tempdir().unwrap();
        fs::create_dir(home.path().join(".aws")).unwrap();
        fs::write(home.path().join(".aws/credentials"), FILE).unwrap();
        for (words, expected) in [
            ("", "A s None"),
            ("AWS_ACCESS_KEY_ID=B AWS_SECRET_ACCESS_KEY=t", "B t None"),
            ("awslogs-credentials-endpoint=/v2/x", "/v2/x"),
            ("AWS_ACCESS_KEY=C AWS_SECRET_KEY=u", "C u None"),
            ("AWS_DEFAULT_PROFILE=empty", "instance"),
            ("AWS_PROFILE=empty", "instance"),
            ("AWS_PROFILE=other", "there is no AWS profile other"),
            ("AWS_PROFILE=role", "from role_arn are not supported"),
            ("AWS_WEB_IDENTITY_TOKEN_FILE=/t", "_FILE are not supported"),
        ] {
            let words = format!("awslogs-group=g {words}");
            let pairs = words.split(' ').filter_map(|word| word.split_once('='));
            let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
            let (variables, options) = pairs.partition(|(name, _)| name.starts_with("AWS_"));
            let name = "awslogs".to_owned();
            let plan = LogPlan::of(Some(&LogDriver { name, options })).unwrap();
            let LogTarget::Collector(collector) = plan.target else {
                panic!("{words}");
            };
            let Collector::CloudWatch(options) = *collector else {
                panic!("{words}");
            };
            let environment = Environment {
                variables,
                home: Some(home.path().to_owned()),
                network_namespace: None,
            };
            let found = match Source::of(&options, &environment) {
                Ok(Source::Fixed(keys)) => {
                    let (id, secret) = (keys.access_key_id(), keys.secret_access_key());
                    format!("{id} {secret} {:?}", keys.session_token())
                }
                Ok(Source::Container(url)) => url,
                Ok(Source::Instance) => "instance".to_owned(),
                Err(failure) => failure.to_string(),
            };
            assert!(found.ends_with(expected), "{words}: {found}");
        }
    }
}
