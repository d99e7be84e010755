//! The node's own credentials, from the helpers that Docker's `config.json` names. They outlast the
//! token of a deployment. The protocol is that of docker-credential-helpers: the server on standard
//! input, and JSON or an error's text on standard output.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::process::Stdio;

use serde_json::Value;
use swarm_executor_base::PullFailure;
use tokio::{io::AsyncWriteExt as _, process::Command, time::timeout};

use super::settings::{DOCKER_HUB, Registries};
use crate::RegistryCredentials;

/// Docker Hub's name in `config.json` and for helpers.
const DOCKER_HUB_KEY: &str = "https://index.docker.io/v1/";
const NOT_FOUND: &str = "credentials not found in native keychain";

/// The credentials for a second attempt after `failure`, or else the failure to report.
pub async fn credentials_after(
    mut failure: PullFailure,
    registry: &str,
    settings: &Registries,
) -> Result<RegistryCredentials, PullFailure> {
    // Some registries hide a private repository behind a 404.
    let is_refusal = matches!(
        failure,
        PullFailure::Unauthorized { .. } | PullFailure::NotFound
    );
    let Some(directory) = settings.docker_config.as_ref().filter(|_| is_refusal) else {
        return Err(failure);
    };
    let found = timeout(settings.timeouts.stall, look_up(directory, registry)).await;
    match found.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into())) {
        Ok(Some(credentials)) => return Ok(credentials),
        Ok(None) => {}
        Err(error) => {
            tracing::warn!(finding = "event", registry, %error, "cannot get the node's credentials");
            if let PullFailure::Unauthorized { reason, .. } = &mut failure {
                let first = reason.take().map_or_default(|it| it + ", and ");
                *reason = Some(format!(
                    "{first}the node's credential helper failed: {error}"
                ));
            }
        }
    }
    Err(failure)
}

async fn look_up(directory: &Path, registry: &str) -> io::Result<Option<RegistryCredentials>> {
    let path = directory.join("config.json");
    let read = async { Ok(serde_json::from_slice(&tokio::fs::read(&path).await?)?) };
    let config: Value = read.await.map_err(about(&path.to_string_lossy()))?;
    let key = if registry == DOCKER_HUB {
        DOCKER_HUB_KEY
    } else {
        registry
    };
    let Some(binary) = helper(&config, key) else {
        return Ok(None);
    };
    get(Command::new(&binary), key)
        .await
        .map_err(about(&binary))
}

fn about(subject: &str) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::other(format!("{subject}: {error}"))
}

fn helper(config: &Value, key: &str) -> Option<String> {
    let own = config["credHelpers"][key].as_str();
    let name = own.or_else(|| config["credsStore"].as_str())?;
    (!name.is_empty()).then(|| format!("docker-credential-{name}"))
}

async fn get(mut helper: Command, key: &str) -> io::Result<Option<RegistryCredentials>> {
    helper
        .arg("get")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut child = helper.kill_on_drop(true).spawn()?;
    if let Some(mut input) = child.stdin.take() {
        // A helper need not read it; its exit status counts.
        drop(input.write_all(key.as_bytes()).await);
    }
    let output = child.wait_with_output().await?;
    if !output.status.success() {
        return match String::from_utf8_lossy(&output.stdout).trim() {
            NOT_FOUND => Ok(None),
            printed => Err(io::Error::other(format!(
                "{}: {printed:.200}",
                output.status
            ))),
        };
    }
    // The errors of an untyped value quote none of the input.
    let reply: Value = serde_json::from_slice(&output.stdout)?;
    let [user, secret] = ["Username", "Secret"].map(|it| reply[it].as_str().unwrap_or_default());
    Ok((!secret.is_empty()).then(|| RegistryCredentials::of_user(user.into(), secret.into())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registrys_own_helper_goes_before_the_store() {
        let config =
            serde_json::json!({"credHelpers": {"a": "ecr", "b": ""}, "credsStore": "pass"});
        let found = ["a", "b", "c"].map(|key| helper(&config, key).unwrap_or_default());
        assert_eq!(
            found,
            ["docker-credential-ecr", "", "docker-credential-pass"]
        );
        assert_eq!(helper(&Value::Null, "a"), None);
    }

    #[tokio::test]
    async fn a_helper_gives_credentials_or_none_or_its_error() {
        let run = async |script: &str| {
            let mut shell = Command::new("sh");
            shell.args(["-c", script]);
            get(shell, "host:5000").await.map_err(|it| it.to_string())
        };
        let echo = r#"printf '{"Username":"%s","Secret":"%s"}' "$0" "$(cat)""#;
        let user = RegistryCredentials::of_user("get".into(), "host:5000".into());
        assert_eq!(run(echo).await, Ok(Some(user)));
        assert_eq!(run(&format!("echo {NOT_FOUND}; exit 1")).await, Ok(None));
        assert_eq!(
            run("echo no role; exit 2").await.unwrap_err(),
            "exit status: 2: no role"
        );
        assert!(!run("echo sesame").await.unwrap_err().contains("sesame"));
    }
}
