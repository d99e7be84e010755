//! The crates of the workspace, as cargo lists them.

use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::{process, workspace};

/// A crate of the workspace.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Package {
    pub(crate) name: String,
    pub(crate) directory: PathBuf,
}

/// Every crate of the workspace.
pub(crate) fn all() -> anyhow::Result<Vec<Package>> {
    listed(&["--depth", "0"])
}

/// The crates that use one of these dependencies, directly or through another; a crate of the
/// workspace is in its own list.
pub(crate) fn users_of(dependencies: &[&str]) -> anyhow::Result<Vec<Package>> {
    let words: Vec<_> = dependencies
        .iter()
        .flat_map(|dependency| ["--invert", dependency])
        .collect();
    listed(&words)
}

/// What `cargo metadata` prints with these options.
pub(crate) fn metadata(options: &[&str]) -> anyhow::Result<Value> {
    let mut cargo = process::cargo();
    cargo.args(["metadata", "--format-version=1"]).args(options);
    Ok(serde_json::from_str(&process::output(&mut cargo)?)?)
}

/// The items of a list in [`metadata`].
pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// A string in [`metadata`]; empty for `null`.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn listed(words: &[&str]) -> anyhow::Result<Vec<Package>> {
    let mut tree = process::cargo();
    tree.args(["tree", "--workspace", "--edges", "normal"])
        .args(["--prefix", "none"])
        .args(words);
    let mut packages: Vec<_> = process::output(&mut tree)?
        .lines()
        .filter_map(parse)
        .collect();
    packages.sort();
    packages.dedup();
    Ok(packages)
}

/// Reads `swarm-model v0.1.0 (/directory/of/swarm-model)`. A crate from elsewhere has no directory.
fn parse(line: &str) -> Option<Package> {
    let (name, rest) = line.trim_end_matches(" (*)").split_once(' ')?;
    let (_, directory) = rest.strip_suffix(')')?.rsplit_once('(')?;
    directory.starts_with('/').then(|| Package {
        name: name.to_owned(),
        directory: directory.into(),
    })
}

/// The crate that a file belongs to: the one with the deepest directory above it.
pub(crate) fn owner<'a>(packages: &'a [Package], file: &Path) -> Option<&'a Package> {
    let file = workspace::root().join(file);
    packages
        .iter()
        .filter(|package| file.starts_with(&package.directory))
        .max_by_key(|package| package.directory.components().count())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn package(name: &str, directory: &str) -> Package {
        Package {
            name: name.to_owned(),
            directory: workspace::root().join(directory),
        }
    }

    #[test]
    fn lines_with_a_directory_are_crates_of_the_workspace() {
        let core = Package {
            name: "swarm-model".to_owned(),
            directory: "/a/swarm-model".into(),
        };
        assert_eq!(
            parse("swarm-model v0.1.0 (/a/swarm-model)"),
            Some(core.clone())
        );
        assert_eq!(
            parse("swarm-model v0.1.0 (/a/swarm-model) (*)"),
            Some(core.clone())
        );
        let derived = "swarm-model v0.1.0 (proc-macro) (/a/swarm-model)";
        assert_eq!(parse(derived), Some(core));
        assert_eq!(parse("serde v1.0.229"), None);
        assert_eq!(parse("serde_derive v1.0.229 (proc-macro)"), None);
        assert_eq!(parse(""), None);
    }

    #[test]
    fn a_file_belongs_to_the_deepest_crate_above_it() {
        let packages = [package("agent", "agent"), package("net", "agent/net")];
        let name = |file: &str| owner(&packages, Path::new(file)).map(|found| found.name.as_str());
        assert_eq!(name("agent/src/main.rs"), Some("agent"));
        assert_eq!(name("agent/net/src/lib.rs"), Some("net"));
        assert_eq!(name("agent-2/src/lib.rs"), None);
        assert_eq!(name("README.md"), None);
    }
}
