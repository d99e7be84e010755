//! `compose` and `buildx`: Docker's CLI plugins, which are binaries with a client of their own.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::context::{Choice, DEFAULT, Engines};
use crate::credentials::Config;
use crate::error::CliError;

pub(crate) const NAMES: [&str; 2] = ["buildx", "compose"];

/// Where Docker's client looks after the user's own directories.
const SYSTEM_DIRECTORIES: [&str; 4] = [
    "/usr/local/lib/docker/cli-plugins",
    "/usr/local/libexec/docker/cli-plugins",
    "/usr/lib/docker/cli-plugins",
    "/usr/libexec/docker/cli-plugins",
];

/// Replaces this process by the plugin, so it returns only with an error.
pub(crate) fn run(engines: &Engines, name: &str, arguments: &[String]) -> CliError {
    let path = match find(name, &directories(engines)) {
        Ok(path) => path,
        Err(error) => return error,
    };
    let mut plugin = Command::new(&path);
    // Without this variable, a plugin takes itself for a binary that the user has started.
    let binary = std::env::current_exe().unwrap_or_else(|_| crate::BINARY.into());
    plugin.env("DOCKER_CLI_PLUGIN_ORIGINAL_CLI_COMMAND", binary);
    name_engine(&mut plugin, &engines.choice);
    let error = plugin.arg(name).args(arguments).exec();
    CliError::refused(format!("cannot run {}: {error}", path.display()))
}

fn directories(engines: &Engines) -> Vec<PathBuf> {
    let mut all = Vec::new();
    if let Ok(path) = engines.config_file() {
        let config = Config::read(&path).unwrap_or_default();
        all.extend(config.texts("cliPluginsExtraDirs").map(PathBuf::from));
        all.push(path.with_file_name("cli-plugins"));
    }
    all.extend(SYSTEM_DIRECTORIES.map(PathBuf::from));
    all
}

fn find(name: &str, directories: &[impl AsRef<Path>]) -> Result<PathBuf, CliError> {
    let file = format!("docker-{name}");
    let mut paths = directories.iter().map(|it| it.as_ref().join(&file));
    paths.find(|path| path.is_file()).ok_or_else(|| {
        CliError::refused(format!(
            "{name} is a plugin of Docker's, and is not installed. Install the package \
             {file}-plugin from Docker's repository, or save the binary from \
             https://github.com/docker/{name}/releases as ~/.docker/cli-plugins/{file}"
        ))
    })
}

/// By flags for the plugin, and by variables for what it starts: Compose builds with buildx.
fn name_engine(plugin: &mut Command, choice: &Choice) {
    for variable in ["HOST", "CONTEXT", "TLS", "TLS_VERIFY"] {
        plugin.env_remove(format!("DOCKER_{variable}"));
    }
    if choice.context != DEFAULT {
        plugin.env("DOCKER_CONTEXT", &choice.context);
        plugin.arg(format!("--context={}", choice.context));
        return;
    }
    plugin.env("DOCKER_HOST", &choice.host);
    plugin.arg(format!("--host={}", choice.host));
    if let Some(tls) = &choice.tls {
        let variable = if tls.verify { "TLS_VERIFY" } else { "TLS" };
        plugin.env(format!("DOCKER_{variable}"), "1");
        plugin.arg(format!("--tlsverify={}", tls.verify));
        for file in &tls.files {
            let path = file.path().cloned().unwrap_or_default();
            plugin.arg(format!("--{}={}", file.flag, path.display()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_directory_with_a_plugin_wins_and_a_missing_one_comes_with_advice() {
        let directories = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let [_, first, second] = directories.each_ref().map(tempfile::TempDir::path);
        for directory in [first, second] {
            std::fs::write(directory.join("docker-compose"), "").unwrap();
        }
        let found = find("compose", &directories).unwrap();
        assert_eq!(found, first.join("docker-compose"));
        let advice = find("buildx", &directories).unwrap_err().to_string();
        assert!(advice.contains("package docker-buildx-plugin"), "{advice}");
    }
}
