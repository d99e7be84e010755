//! The agent's image as an OCI archive (OCI image specification 1.1, "Image Layout"): one layer
//! with both binaries, the shared libraries of this machine that they need, and the web page.

use std::{
    env::consts::ARCH,
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context as _;

use super::{
    Compression, Stage, VERSION, copy, debian_arch, normalise_modes, notices, tar, tree, write,
};
use crate::process;

const MEDIA_TYPE: &str = "application/vnd.oci.image";
/// Once it has entered the host, the agent finds `ps` and `apparmor_parser` there by this path.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

pub(super) fn archive(stage: &Stage) -> anyhow::Result<PathBuf> {
    let layout = stage.scratch.join("image");
    fs::create_dir_all(layout.join("blobs/sha256"))?;
    let (layer, diff_id) = layer(stage, &layout)?;
    let config = format!(
        r#"{{"architecture":"{}","os":"linux",
"config":{{"Entrypoint":["/usr/bin/swarm-agent","from-container"],"Env":["PATH={PATH}"],
"Labels":{{"org.opencontainers.image.version":"{VERSION}"}}}},
"rootfs":{{"type":"layers","diff_ids":["sha256:{diff_id}"]}}}}"#,
        debian_arch()?
    );
    let config = add_json(&layout, &config, "config.v1+json")?;
    let manifest = format!(
        r#"{{"schemaVersion":2,"mediaType":"{MEDIA_TYPE}.manifest.v1+json",
"config":{{{config}}},"layers":[{{{layer}}}]}}"#
    );
    let manifest = add_json(&layout, &manifest, "manifest.v1+json")?;
    let index = format!(
        r#"{{"schemaVersion":2,"manifests":[{{{manifest},"annotations":{{
"io.containerd.image.name":"localhost/swarm-agent:{VERSION}",
"org.opencontainers.image.ref.name":"{VERSION}"}}}}]}}"#
    );
    write(&layout.join("index.json"), &index)?;
    write(
        &layout.join("oci-layout"),
        r#"{"imageLayoutVersion":"1.0.0"}"#,
    )?;
    let archive = stage
        .out
        .join(format!("swarm-agent-{VERSION}-linux-{ARCH}.oci.tar"));
    process::run(tar(&archive, &layout).args(["oci-layout", "index.json", "blobs"]))?;
    Ok(archive)
}

/// Adds the layer. Returns its descriptor's fields, and its digest before compression.
fn layer(stage: &Stage, layout: &Path) -> anyhow::Result<(String, String)> {
    let root = stage.scratch.join("layer");
    for binary in tree::binaries_in(&stage.tree) {
        copy(&binary, &root.join("usr/bin"))?;
        let libraries = process::output(process::command("ldd").arg(&binary))?;
        for library in libraries.split_whitespace().map(Path::new) {
            if let Some(directory) = library
                .parent()
                .and_then(|path| path.strip_prefix("/").ok())
            {
                copy(library, &root.join(directory))?;
            }
        }
    }
    let page = stage.tree.join(tree::PAGE);
    copy(&page.join("."), &root.join(tree::PAGE))?;
    for licence in ["copyright", "LICENSE-APACHE", "LICENSE-MIT", notices::FILE] {
        copy(
            &stage.tree.join(tree::MANUAL).join(licence),
            &root.join(tree::MANUAL),
        )?;
    }
    for package in ["libc6", "libgcc-s1"] {
        let directory = Path::new("usr/share/doc").join(package);
        let licence = Path::new("/").join(&directory).join("copyright");
        if licence.exists() {
            copy(&licence, &root.join(directory))?;
        }
    }
    // Those two files refer to the texts of the GPL and the LGPL in this directory.
    let texts = Path::new("/usr/share/common-licenses");
    if texts.exists() {
        copy(texts, &root.join("usr/share"))?;
    }
    normalise_modes(&root)?;
    let file = stage.scratch.join("layer.tar");
    process::run(tar(&file, &root).arg("."))?;
    let diff_id = sha256(&file)?;
    let descriptor = match stage.compression {
        Compression::Fast => add(layout, &file, &diff_id, "layer.v1.tar")?,
        Compression::Small => {
            process::run(process::command("gzip").arg("-9n").arg(&file))?;
            let file = file.with_extension("tar.gz");
            add(layout, &file, &sha256(&file)?, "layer.v1.tar+gzip")?
        }
    };
    Ok((descriptor, diff_id))
}

fn add_json(layout: &Path, json: &str, kind: &str) -> anyhow::Result<String> {
    let file = layout.join("blob");
    write(&file, json)?;
    add(layout, &file, &sha256(&file)?, kind)
}

/// Moves a file among the blobs. Returns the fields of its descriptor.
fn add(layout: &Path, file: &Path, digest: &str, kind: &str) -> anyhow::Result<String> {
    let size = fs::metadata(file)?.len();
    fs::rename(file, layout.join("blobs/sha256").join(digest))?;
    Ok(format!(
        r#""mediaType":"{MEDIA_TYPE}.{kind}","digest":"sha256:{digest}","size":{size}"#
    ))
}

fn sha256(file: &Path) -> anyhow::Result<String> {
    let line = process::output(process::command("sha256sum").arg(file))?;
    let digest = line.split_whitespace().next();
    Ok(digest.context("sha256sum printed nothing")?.to_owned())
}
