//! A `buildkitd` for the release tier. No distribution packages the binary, but Debian's Go sources
//! of Docker contain its source, and Docker's build dependencies include a compiler.

use std::{env, fs, path::Path};

use super::apt::PrivateSource;
use crate::{process, workspace};

/// The released suites have BuildKit 0.13 at most, which lacks settings that the agent writes.
const SUITE: &str = "sid";
const SOURCES: &str = "golang-github-docker-docker-dev";

/// Scripts of `sed -E` for the imports that Debian lacks: the caches in clouds go, the CPU counts as
/// a plain one, and steps get containerd's seccomp profile.
const EDITS: [(&str, &str); 3] = [
    (
        "cmd/buildkitd/main.go",
        r#"/("|remotecache\/)(gha|s3|azblob)"/d"#,
    ),
    (
        "util/archutil/amd64_check_amd64.go",
        r#"/go-archvariant/d;s/archvariant.AMD64Variant\(\)/"v1"/"#,
    ),
    (
        "executor/oci/spec_linux.go",
        r"s,moby/profiles/,containerd/containerd/v2/contrib/,;s/GetDefaultProfile\(s\)/DefaultProfile(s), nil/",
    ),
];

/// Builds it, unless the machine has one.
pub(super) fn ensure() -> anyhow::Result<()> {
    if process::find("buildkitd").is_some() {
        return Ok(());
    }
    println!("building buildkitd from the Go sources of Debian {SUITE} into target/tools");
    let source = PrivateSource::with_source_packages(SUITE)?;
    let mut packages = source.needed_for(&["build-dep", "docker.io"])?;
    packages.extend(source.needed_for(&["install", SOURCES])?);
    packages.retain(|name| name.starts_with("golang-"));
    let root = workspace::tools().join("unpacked-buildkitd");
    source.unpack_all(packages, &root)?;
    compile(&root)?;
    Ok(fs::remove_dir_all(root)?)
}

fn compile(root: &Path) -> anyhow::Result<()> {
    let libraries = root.join("usr/share/gocode");
    let source = libraries.join("src/github.com/moby/buildkit");
    // With this file, Go finds an import that ends in `/v2` also in a directory that does not.
    fs::write(source.join("go.mod"), "module github.com/moby/buildkit\n")?;
    // The agent turns this worker off.
    fs::remove_file(source.join("cmd/buildkitd/main_oci_worker.go"))?;
    for (file, script) in EDITS {
        process::run(
            process::command("sed")
                .args(["-E", "-i", script])
                .arg(source.join(file)),
        )?;
    }
    let cache = env::var_os("GOCACHE").unwrap_or_else(|| root.join("cache").into());
    let mut go = process::command(root.join("usr/lib/go/bin/go"));
    go.current_dir(source).env_remove("GOROOT");
    go.env("GOPATH", libraries).env("GOCACHE", cache);
    go.envs([("GO111MODULE", "off"), ("CGO_ENABLED", "0")]);
    // The newest version of the language, without optimisation.
    go.args([
        "build",
        "-trimpath",
        "-gcflags=all=-lang= -N -l -dwarf=false",
        "-ldflags=-s",
        "-o",
    ]);
    process::run(go.arg(workspace::tool("buildkitd")?).arg("./cmd/buildkitd"))
}
