//! Images, built on the spot from files of this machine. The one of demo and tests is a web server
//! on its static busybox, whose page names the task that responded and the client address that task
//! saw.

use std::{
    env, fs,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, bail};
use sha2::{Digest as _, Sha256};

use crate::netns::run;

pub(super) const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
pub(super) const INDEX: &str = "application/vnd.oci.image.index.v1+json";

/// Commands of busybox that tasks and tests use.
const COMMANDS: &[&str] = &[
    "cat", "echo", "env", "hostname", "httpd", "id", "ip", "kill", "ls", "nc", "netstat",
    "nslookup", "ping", "ps", "sh", "sleep", "tr", "true", "wget",
];

/// The first process. It handles signals, which a shell as process 1 would ignore.
const START: &str = r#"#!/bin/sh
trap 'kill $server; exit 0' TERM INT
echo "task $(hostname) serves port ${PORT:-80}"
httpd -f -p "0.0.0.0:${PORT:-80}" -h /www &
server=$!
wait $server
"#;

/// The page.
const PAGE: &str = r#"#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n'
echo "task $(hostname) saw client $REMOTE_ADDR"
"#;

/// Bytes and their digest.
#[derive(Debug)]
pub(super) struct Blob {
    pub(super) bytes: Vec<u8>,
    pub(super) digest: String,
}

impl Blob {
    fn new(bytes: Vec<u8>) -> Self {
        let digest = digest(&bytes);
        Self { bytes, digest }
    }
}

/// What the containers of an image run.
#[derive(Debug, Clone, Copy, Default)]
pub struct Start<'a> {
    pub command: &'a [&'a str],
    /// `NAME=VALUE`.
    pub environment: &'a [&'a str],
    /// A name in the image's `/etc/passwd`; empty for root.
    pub user: &'a str,
}

/// A directory's files, which belong to root in the image. Images can share a layer.
#[derive(Debug)]
pub struct Layer(Blob);

impl Layer {
    /// Packs a directory.
    pub fn of(root: &Path) -> anyhow::Result<Self> {
        let archive = root.with_extension("tar");
        let mut tar = Command::new("tar");
        tar.args([
            "--sort=name",
            "--mtime=@0",
            "--owner=0",
            "--group=0",
            "--numeric-owner",
        ]);
        run(tar.arg("-cf").arg(&archive).arg("-C").arg(root).arg("."))?;
        let layer = Blob::new(fs::read(&archive)?);
        fs::remove_file(&archive)?;
        Ok(Self(layer))
    }
}

const IMAGE_CONFIGURATION: &str = "application/vnd.oci.image.config.v1+json";
const PLUGIN_CONFIGURATION: &str = "application/vnd.docker.plugin.v1+json";

/// An image of one layer.
#[derive(Debug)]
pub(super) struct Image<'a> {
    pub(super) layer: &'a Blob,
    pub(super) configuration: Blob,
    pub(super) manifest: String,
}

impl<'a> Image<'a> {
    pub(super) fn new(layer: &'a Layer, start: &Start<'_>) -> Self {
        let architecture = match env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        Self::for_architecture(architecture, layer, start)
    }

    pub(super) fn for_architecture(
        architecture: &str,
        Layer(layer): &'a Layer,
        start: &Start<'_>,
    ) -> Self {
        let configuration = Blob::new(configuration(architecture, layer, start).into_bytes());
        Self::of(layer, configuration, IMAGE_CONFIGURATION)
    }

    /// A managed plugin with this `config.json`.
    pub(super) fn plugin(Layer(layer): &'a Layer, mut config: serde_json::Value) -> Self {
        config["rootfs"] = serde_json::json!({"type": "layers", "diff_ids": [layer.digest]});
        let configuration = Blob::new(config.to_string().into_bytes());
        Self::of(layer, configuration, PLUGIN_CONFIGURATION)
    }

    fn of(layer: &'a Blob, configuration: Blob, kind: &str) -> Self {
        let manifest = manifest(&configuration, kind, layer);
        Self {
            layer,
            configuration,
            manifest,
        }
    }
}

/// The files of the image that serves the page; they are written to `root`.
pub(super) fn web(root: &Path) -> anyhow::Result<Layer> {
    busybox(root)?;
    write_script(root, "bin/start", START)?;
    write_script(root, "www/cgi-bin/index.cgi", PAGE)?;
    Layer::of(root)
}

/// Writes busybox and the directories that every container needs to `root`.
pub fn busybox(root: &Path) -> anyhow::Result<()> {
    for directory in ["bin", "etc", "proc", "sys", "dev", "tmp"] {
        fs::create_dir_all(root.join(directory))?;
    }
    fs::set_permissions(root.join("tmp"), fs::Permissions::from_mode(0o1777))?;
    fs::copy(static_busybox()?, root.join("bin/busybox"))?;
    for command in COMMANDS {
        symlink("busybox", root.join("bin").join(command))?;
    }
    fs::write(root.join("etc/passwd"), "root:x:0:0:root:/:/bin/sh\n")?;
    Ok(())
}

/// Writes a script to `path` below `root`.
pub fn write_script(root: &Path, path: &str, text: &str) -> anyhow::Result<()> {
    let path = root.join(path);
    fs::create_dir_all(path.parent().context("a path below the root")?)?;
    fs::write(&path, text)?;
    Ok(fs::set_permissions(
        path,
        fs::Permissions::from_mode(0o755),
    )?)
}

/// Copies files of this machine to the same paths below `root`, with the libraries that they load.
pub fn copy_with_libraries(root: &Path, files: Vec<PathBuf>) -> anyhow::Result<()> {
    copy_from_with_libraries(Path::new("/"), root, files)
}

/// The same, where relative paths are below `top` and keep their places in the image.
pub fn copy_from_with_libraries(
    top: &Path,
    root: &Path,
    mut files: Vec<PathBuf>,
) -> anyhow::Result<()> {
    let binaries = files.iter().map(|file| top.join(file));
    let listed = run(Command::new("ldd").args(binaries.filter(|file| file.is_file())))?;
    let libraries = listed.split_whitespace();
    let libraries = libraries.filter(|word| word.starts_with('/') && !word.ends_with(':'));
    files.extend(libraries.map(PathBuf::from));
    files.sort();
    files.dedup();
    let mut copy = Command::new("cp");
    copy.args(["--recursive", "--dereference", "--parents"]);
    run(copy.current_dir(top).args(files).arg(root)).map(drop)
}

/// Where a binary is on `PATH`, to which xtask adds the tools that it does not install.
pub fn find_binary(name: &str) -> anyhow::Result<PathBuf> {
    let directories = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&directories)
        .map(|directory| directory.join(name))
        .find(|path| path.is_file())
        .with_context(|| format!("{name} is not on PATH: run this through `cargo xtask`"))
}

fn static_busybox() -> anyhow::Result<PathBuf> {
    let path = find_binary("busybox")?;
    // A dynamically linked binary names its loader in its first page.
    let bytes = fs::read(&path)?;
    let head = &bytes[..bytes.len().min(4096)];
    if head
        .windows(8)
        .any(|window| window == b"/ld-linu" || window == b"/ld-musl")
    {
        bail!(
            "{} is not statically linked; install busybox-static",
            path.display()
        );
    }
    Ok(path)
}

/// The index of a multi-platform image, from its images by architecture.
pub(super) fn index(images: &[(&str, Image<'_>)]) -> String {
    let entries = images.iter().map(|(architecture, image)| {
        serde_json::json!({
            "mediaType": MANIFEST,
            "digest": digest(image.manifest.as_bytes()),
            "size": image.manifest.len(),
            "platform": {"architecture": architecture, "os": "linux"},
        })
    });
    let entries: Vec<_> = entries.collect();
    serde_json::json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": entries}).to_string()
}

fn configuration(architecture: &str, layer: &Blob, start: &Start<'_>) -> String {
    let Start {
        command,
        environment,
        user,
    } = start;
    // Rust writes lists of plain texts as JSON does.
    format!(
        r#"{{"architecture":"{architecture}","os":"linux","config":{{"Env":{environment:?},"Cmd":{command:?},"User":{user:?}}},"rootfs":{{"type":"layers","diff_ids":["{}"]}},"history":[{{"created_by":"swarm-testkit"}}]}}"#,
        layer.digest
    )
}

fn manifest(configuration: &Blob, kind: &str, layer: &Blob) -> String {
    format!(
        r#"{{"schemaVersion":2,"mediaType":"{MANIFEST}","config":{{"mediaType":"{kind}","digest":"{}","size":{}}},"layers":[{{"mediaType":"application/vnd.oci.image.layer.v1.tar","digest":"{}","size":{}}}]}}"#,
        configuration.digest,
        configuration.bytes.len(),
        layer.digest,
        layer.bytes.len()
    )
}

fn digest(bytes: &[u8]) -> String {
    use std::fmt::Write as _;
    let mut text = "sha256:".to_owned();
    for byte in Sha256::digest(bytes) {
        write!(text, "{byte:02x}").expect("writing to a string cannot fail");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_is_the_sha256_in_hexadecimal() {
        let empty = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        assert_eq!(digest(b""), empty);
    }
}
