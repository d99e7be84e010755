//! The rule between the top directories: the agent and the manager use none of each other's crates,
//! and the shared directories use neither's. Dependencies of tests do not count.

use std::path::Path;

use serde_json::Value;

use crate::{crates, workspace};

const BINARIES: [&str; 2] = ["swarm-agent", "swarm-manager"];

/// Prints every dependency that breaks the rule; whether there is none.
pub(crate) fn check() -> anyhow::Result<bool> {
    let broken = violations(&crates::metadata(&["--no-deps"])?, workspace::root());
    for line in &broken {
        println!("{line}: move what both need to lib/");
    }
    Ok(broken.is_empty())
}

fn violations(metadata: &Value, root: &Path) -> Vec<String> {
    let is_below =
        |path: &Value, top: &str| Path::new(crates::text(path)).starts_with(root.join(top));
    let mut found = Vec::new();
    for package in crates::items(&metadata["packages"]) {
        let own = &package["manifest_path"];
        let dependencies = crates::items(&package["dependencies"]);
        for used in dependencies.filter(|it| it["kind"] != "dev" && !is_below(own, "tests")) {
            if (BINARIES.iter()).any(|top| is_below(&used["path"], top) && !is_below(own, top)) {
                let [user, used] = [package, used].map(|it| crates::text(&it["name"]));
                found.push(format!("{user} depends on {used}"));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_tests_and_its_own_directory_use_a_binarys_crates() {
        let package = |directory: &str, kind: Option<&str>| {
            let core = json!({"name": "core", "kind": kind, "path": "/r/swarm-manager/core"});
            let manifest = format!("/r/{directory}/Cargo.toml");
            json!({"name": directory, "manifest_path": manifest, "dependencies": [core, {"name": "serde"}]})
        };
        let metadata = json!({"packages": [
            package("swarm-manager", None),
            package("tests/sim", None),
            package("swarm-agent/engine-api", Some("dev")),
            package("swarm-agent", None),
            package("lib/api", Some("build")),
        ]});
        assert_eq!(
            violations(&metadata, Path::new("/r")),
            ["swarm-agent depends on core", "lib/api depends on core"]
        );
    }
}
