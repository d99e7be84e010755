//! The notices of the crates that the binaries and the eBPF object link, and of the web page's
//! libraries: every licence file that one ships, or the standard text from `packaging/licences`
//! for one that ships none.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use serde_json::Value;

use crate::{crates, process, setup::page, workspace};

pub(super) const FILE: &str = "THIRD-PARTY-NOTICES";

/// The crates that are shipped, with their targets.
const SHIPPED: [(&str, &str); 3] = [
    ("swarm-agent", "host-tuple"),
    ("swarm-manager", "host-tuple"),
    ("swarm-ebpf", workspace::EBPF_TARGET),
];

/// A heading, the directory of the source, and the SPDX expression of the licence.
type Library = (String, PathBuf, String);

/// The content of [`FILE`]. A text that several libraries share stands once.
pub(super) fn text() -> anyhow::Result<String> {
    let linked = linked()?;
    let platforms = SHIPPED.map(|(_, target)| ["--filter-platform", target]);
    let metadata = crates::metadata(platforms.as_flattened())?;
    let mut libraries = of_page()?;
    for package in crates::items(&metadata["packages"]) {
        let field = |name: &str| crates::text(&package[name]);
        let name = format!("{} v{}", field("name"), field("version"));
        if !linked.contains(&name) || package["source"].is_null() {
            continue;
        }
        let mut heading = format!("{name} ({}) {}", field("license"), field("repository"));
        for author in crates::items(&package["authors"]) {
            write!(heading, "\n    by {}", crates::text(author))?;
        }
        let manifest = Path::new(field("manifest_path"));
        libraries.push((
            heading,
            manifest.with_file_name(""),
            field("license").to_owned(),
        ));
    }
    let mut users: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (heading, directory, licence) in libraries {
        let texts = texts_of(&directory, &licence);
        for text in texts.with_context(|| format!("the licence of {heading}"))? {
            users.entry(text).or_default().insert(heading.clone());
        }
    }
    let mut notices = fs::read_to_string(workspace::root().join("packaging/licences/preamble"))?;
    for (text, headings) in users {
        let headings = Vec::from_iter(headings).join("\n");
        writeln!(
            notices,
            "\n{}\n{headings}\n\n{}",
            "=".repeat(80),
            text.trim_end()
        )?;
    }
    Ok(notices)
}

/// `NAME vVERSION` of the crates that are linked. Macros and build scripts are not.
fn linked() -> anyhow::Result<BTreeSet<String>> {
    let mut linked = BTreeSet::new();
    for (package, target) in SHIPPED {
        let mut tree = process::cargo();
        tree.args(["tree", "--edges=normal,no-proc-macro", "--prefix=none"]);
        let listed = process::output(tree.args(["--package", package, "--target", target]))?;
        linked.extend(
            listed
                .lines()
                .map(|line| line.split(' ').take(2).collect::<Vec<_>>().join(" ")),
        );
    }
    Ok(linked)
}

/// The npm packages that the page's lock file has for more than development.
fn of_page() -> anyhow::Result<Vec<Library>> {
    let lock: Value =
        serde_json::from_slice(&fs::read(page::directory().join("package-lock.json"))?)?;
    let packages = lock["packages"].as_object().into_iter().flatten();
    let bundled = packages.filter(|(_, package)| package["dev"] != true);
    let libraries = bundled.filter_map(|(path, package)| {
        let (_, name) = path.rsplit_once("node_modules/")?;
        let [version, licence] = ["version", "license"].map(|it| crates::text(&package[it]));
        let heading = format!("{name} v{version} ({licence}), from npm");
        Some((heading, page::directory().join(path), licence.to_owned()))
    });
    Ok(libraries.collect())
}

fn texts_of(directory: &Path, licence: &str) -> anyhow::Result<Vec<String>> {
    let shipped = files_below(directory).with_context(|| directory.display().to_string())?;
    if !shipped.is_empty() {
        return Ok(shipped);
    }
    let words = licence.split([' ', '/', '(', ')']);
    let licences = words.filter(|word| !["", "OR", "AND"].contains(word));
    licences.map(standard_text).collect()
}

/// Also those in subdirectories, where a crate such as ring has the code of others.
fn files_below(directory: &Path) -> anyhow::Result<Vec<String>> {
    let mut texts = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        if entry.file_type()?.is_dir() {
            texts.extend(files_below(&entry.path())?);
        } else if ["LICEN", "COPYING", "COPYRIGHT", "NOTICE"]
            .iter()
            .any(|it| name.starts_with(it))
        {
            texts.push(String::from_utf8_lossy(&fs::read(entry.path())?).into_owned());
        }
    }
    Ok(texts)
}

fn standard_text(licence: &str) -> anyhow::Result<String> {
    let path = match licence {
        "Apache-2.0" => "LICENSE-APACHE".to_owned(),
        other => format!("packaging/licences/{other}"),
    };
    fs::read_to_string(workspace::root().join(&path))
        .with_context(|| format!("the library ships no text of {licence}: add {path}"))
}
