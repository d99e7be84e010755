//! What a service needs from registries: the image's digest, which the server looks up, and the user's
//! credentials.

use std::io::{self, Write as _};
use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use serde_json::{Value, json};
use swarm_api::image::{DistributionInspect, DistributionPlatform};
use swarm_api::service_spec::ServiceSpec;
use swarm_api::task_spec::Platform;
use swarm_core::image::ImageReference;

use super::places::{container, placement};
use crate::app::App;
use crate::error::CliError;
use crate::values::image;

/// Gives the image of a specification its tag, and with `pin` also its digest and platforms. Returns the
/// warning to show when the registry does not answer; the service is created all the same.
pub(in crate::commands) async fn resolve(
    app: &App,
    spec: &mut ServiceSpec,
    pin: bool,
    auth: Option<&str>,
) -> Option<String> {
    let tagged = image::with_tag(&container(spec).image);
    container(spec).image.clone_from(&tagged);
    if !pin {
        return None;
    }
    let path = format!("/distribution/{tagged}/json");
    let answer = app.client.get_with(&path, &[], &headers(auth)).await;
    let Ok(DistributionInspect {
        descriptor,
        platforms,
    }) = answer
    else {
        return Some(warning(&tagged));
    };
    if !descriptor.digest.is_empty() {
        container(spec).image = image::with_digest(&tagged, &descriptor.digest);
    }
    if !platforms.is_empty() {
        placement(spec).platforms = platforms.into_iter().map(platform).collect();
    }
    None
}

/// The headers of a request that may carry credentials.
pub(in crate::commands) fn headers(auth: Option<&str>) -> Vec<(&str, &str)> {
    auth.map(|auth| ("X-Registry-Auth", auth))
        .into_iter()
        .collect()
}

/// The processor `arm` stands for several variants that do not run each other's programs, and the
/// registry does not say which one is meant. So any processor is taken.
fn platform(found: DistributionPlatform) -> Platform {
    Platform {
        architecture: Some(found.architecture)
            .filter(|architecture| architecture != "arm")
            .unwrap_or_default(),
        os: found.os,
    }
}

fn warning(image: &str) -> String {
    format!(
        "image {image} could not be accessed on a registry to record\n\
         its digest. Each node will access {image} independently,\n\
         possibly leading to different nodes running different\n\
         versions of the image.\n"
    )
}

/// The `X-Registry-Auth` header for an image, from the user's Docker configuration. It has empty
/// credentials when the configuration has none.
pub(in crate::commands) fn credentials(image: &str) -> Result<String, CliError> {
    let registry = ImageReference::parse(image)
        .map_or_else(|_| String::new(), |image| image.domain().to_owned());
    let helper = |name: &str| Command::new(format!("docker-credential-{name}"));
    let found = config().and_then(|config| find(&config, &registry, helper));
    let found =
        found.map_err(|why| CliError::refused(format!("error getting credentials - {why}")))?;
    Ok(URL_SAFE.encode(found.unwrap_or_else(|| json!({})).to_string()))
}

/// `null` if the user has no configuration.
fn config() -> Result<Value, String> {
    let folder = std::env::var_os("DOCKER_CONFIG").map(std::path::PathBuf::from);
    let folder = folder.or_else(|| std::env::home_dir().map(|home| home.join(".docker")));
    let Some(path) = folder.map(|folder| folder.join("config.json")) else {
        return Ok(Value::Null);
    };
    let config = match std::fs::read_to_string(&path) {
        Ok(text) if text.trim().is_empty() => Ok(Value::Null),
        Ok(text) => serde_json::from_str(&text).map_err(|error| error.to_string()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Value::Null),
        Err(error) => Err(error.to_string()),
    };
    config.map_err(|why| format!("{}: {why}", path.display()))
}

/// Asks the registry's credential helper, or else the one for all registries, or else the configuration itself.
fn find(
    config: &Value,
    registry: &str,
    helper: impl Fn(&str) -> Command,
) -> Result<Option<Value>, String> {
    let server = if registry == "docker.io" {
        "https://index.docker.io/v1/"
    } else {
        registry
    };
    let name = config["credHelpers"][server].as_str();
    let mut found = match name.or_else(|| config["credsStore"].as_str()) {
        None | Some("") => written(config, server),
        Some(name) => {
            ask(helper(name), server).map_err(|why| format!("docker-credential-{name}: {why}"))?
        }
    };
    if let Some(auth) = &mut found {
        auth["serveraddress"] = server.into();
    }
    Ok(found)
}

/// The credentials in the configuration itself. Old clients have stored them under a URL.
fn written(config: &Value, server: &str) -> Option<Value> {
    let entries = config["auths"].as_object()?;
    let is_url = |key: &str| {
        let address = key.split_once("://").map_or(key, |(_, address)| address);
        address.split('/').next() == Some(server)
    };
    let by_url = || Some(entries.iter().find(|(key, _)| is_url(key))?.1);
    let entry = entries.get(server).or_else(by_url)?;
    let pair = entry["auth"]
        .as_str()
        .and_then(|text| STANDARD.decode(text).ok());
    let pair = String::from_utf8(pair.unwrap_or_default()).ok()?;
    let (user, password) = pair.split_once(':').unwrap_or_default();
    let mut auth = json!({"username": user, "password": password});
    for kind in ["identitytoken", "registrytoken"] {
        if let Some(token) = entry.get(kind) {
            auth[kind] = token.clone();
        }
    }
    Some(auth)
}

/// Speaks the protocol of docker-credential-helpers: the server on standard input, JSON or an error's text on standard output.
fn ask(mut helper: Command, server: &str) -> io::Result<Option<Value>> {
    let (input, mut question) = io::pipe()?;
    question.write_all(server.as_bytes())?;
    drop(question);
    let answer = helper
        .arg("get")
        .stdin(input)
        .stderr(Stdio::inherit())
        .output()?;
    if !answer.status.success() {
        return match String::from_utf8_lossy(&answer.stdout).trim() {
            "credentials not found in native keychain" => Ok(None),
            said => Err(io::Error::other(format!(
                "{}, out: `{said}`",
                answer.status
            ))),
        };
    }
    let found: Value = serde_json::from_slice(&answer.stdout)?;
    Ok(Some(if found["Username"] == "<token>" {
        json!({"identitytoken": found["Secret"]})
    } else {
        json!({"username": found["Username"], "password": found["Secret"]})
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is found with helpers whose user is their own name, and whose password is what they were asked.
    fn found(config: &Value, registry: &str) -> Result<Option<Value>, String> {
        let script = r#"case $0 in
            empty) echo credentials not found in native keychain; exit 1;;
            locked) echo the store is locked; exit 1;;
            *) printf '{"Username":"%s","Secret":"%s %s"}' "$0" "$1" "$(cat)";;
            esac"#;
        find(config, registry, |name| {
            let mut helper = Command::new("sh");
            helper.args(["-c", script, name]);
            helper
        })
    }

    #[test]
    fn credentials_are_found_by_registry() {
        let config = json!({"auths": {
            "https://index.docker.io/v1/": {"auth": "dTpw"},
            "127.0.0.1:5000": {"auth": "YTpiOmM="},
            "https://old.io/v1/": {"identitytoken": "t", "registrytoken": "r"},
        }});
        let auth = |registry| found(&config, registry).unwrap();
        assert_eq!(auth("docker.io").unwrap()["username"], "u");
        assert_eq!(auth("127.0.0.1:5000").unwrap()["password"], "b:c");
        assert_eq!(auth("old.io").unwrap()["identitytoken"], "t");
        assert_eq!(auth("old.io").unwrap()["registrytoken"], "r");
        assert_eq!(auth("other.io"), None);
        assert_eq!(found(&Value::Null, "other.io"), Ok(None));
    }

    #[test]
    fn credential_helpers_are_asked() {
        let config = json!({
            "auths": {"any.io": {}},
            "credsStore": "store",
            "credHelpers": {"token.io": "<token>", "empty.io": "empty", "locked.io": "locked"},
        });
        let stored =
            json!({"username": "store", "password": "get any.io", "serveraddress": "any.io"});
        assert_eq!(found(&config, "any.io"), Ok(Some(stored)));
        let token = json!({"identitytoken": "get token.io", "serveraddress": "token.io"});
        assert_eq!(found(&config, "token.io"), Ok(Some(token)));
        assert_eq!(found(&config, "empty.io"), Ok(None));
        let error = "docker-credential-locked: exit status: 1, out: `the store is locked`";
        assert_eq!(found(&config, "locked.io").unwrap_err(), error);
    }

    #[test]
    fn the_warning_is_dockers() {
        assert!(
            warning("x:1").starts_with(
                "image x:1 could not be accessed on a registry to record\nits digest."
            )
        );
    }

    #[test]
    fn a_service_for_arm_is_not_bound_to_a_variant() {
        let found = DistributionPlatform {
            architecture: "arm".to_owned(),
            os: "linux".to_owned(),
        };
        assert_eq!(json!(platform(found)), json!({"OS": "linux"}));
    }
}
