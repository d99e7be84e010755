//! Refuses import cycles among sibling modules of which one is a directory. Plain files may import
//! each other. Test code does not count, nor does a directory that holds only tests.
//!
//! `parse` reads a crate's modules and the paths that they name, `resolve` follows each path
//! through re-exports, and this file finds the cycles.

mod parse;
mod resolve;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use self::parse::{ModulePath, Modules};
use crate::{crates, workspace};

/// How many importing lines are printed for each pair of modules.
const LINES_SHOWN: usize = 3;

/// For each module, the siblings that it imports, with the importing lines.
type Graph<'a> = BTreeMap<&'a [String], BTreeMap<&'a [String], Vec<String>>>;

/// Prints every cycle of the workspace. Returns whether there is none.
pub(super) fn check() -> anyhow::Result<bool> {
    let read = |file: &Path| fs::read_to_string(workspace::root().join(file)).ok();
    let mut is_acyclic = true;
    for package in crates::all()? {
        for root in crate_roots(&package.directory) {
            let root = root.strip_prefix(workspace::root())?;
            for cycle in cycles(&parse::modules(root, &read)?) {
                println!("{}: {cycle}", root.display());
                is_acyclic = false;
            }
        }
    }
    Ok(is_acyclic)
}

/// The root files of a package's library and binaries.
fn crate_roots(package: &Path) -> Vec<PathBuf> {
    let src = package.join("src");
    let binaries = fs::read_dir(src.join("bin"))
        .into_iter()
        .flatten()
        .flatten();
    let binaries = binaries.flat_map(|entry| [entry.path(), entry.path().join("main.rs")]);
    let roots = ["lib.rs", "main.rs"].map(|name| src.join(name));
    let is_source =
        |path: &PathBuf| path.is_file() && path.extension().is_some_and(|it| it == "rs");
    roots
        .into_iter()
        .chain(binaries)
        .filter(is_source)
        .collect()
}

/// A description of each group of siblings that import each other and include a directory.
fn cycles(modules: &Modules) -> Vec<String> {
    let graph = sibling_imports(modules);
    let reach: BTreeMap<_, _> = graph
        .keys()
        .map(|module| (*module, reachable(&graph, module)))
        .collect();
    let component = |(module, reached): (&&[String], &BTreeSet<&[String]>)| {
        let leads_back =
            |other: &&&[String]| reach.get(**other).is_some_and(|it| it.contains(module));
        let members = reached.iter().filter(leads_back);
        members.map(|member| member.to_vec()).collect()
    };
    let components: BTreeSet<Vec<ModulePath>> = reach.iter().map(component).collect();
    components
        .iter()
        .filter(|members| members.iter().any(|member| modules[member].is_directory))
        .map(|members| describe(&graph, members))
        .collect()
}

/// Attributes each import to the two siblings below which its ends lie. An import between a module
/// and its own ancestor has no such pair.
fn sibling_imports(modules: &Modules) -> Graph<'_> {
    let mut graph = Graph::new();
    for (from, module) in modules {
        for reference in &module.references {
            for to in resolve::imported(modules, from, reference) {
                let Some(depth) = from.iter().zip(to).position(|(one, other)| one != other) else {
                    continue;
                };
                let imports = graph.entry(&from[..=depth]).or_default();
                let lines = imports.entry(&to[..=depth]).or_default();
                let line = format!("{}:{}: {reference}", module.file.display(), reference.line);
                if !lines.contains(&line) {
                    lines.push(line);
                }
            }
        }
    }
    graph
}

/// The modules that `start` imports, directly or not. It is among them only if it is in a cycle.
fn reachable<'a>(graph: &Graph<'a>, start: &'a [String]) -> BTreeSet<&'a [String]> {
    let (mut seen, mut pending) = (BTreeSet::new(), vec![start]);
    while let Some(module) = pending.pop() {
        let imported = graph.get(module).into_iter().flat_map(BTreeMap::keys);
        pending.extend(imported.filter(|next| seen.insert(**next)));
    }
    seen
}

fn describe(graph: &Graph<'_>, members: &[ModulePath]) -> String {
    let names: Vec<_> = members.iter().map(|member| member.join("::")).collect();
    let mut text = vec![format!("import cycle among {}", names.join(", "))];
    for from in members {
        let imports = graph[from.as_slice()].iter();
        for (to, lines) in imports.filter(|(to, _)| members.contains(&to.to_vec())) {
            text.push(format!("  {} imports {}", from.join("::"), to.join("::")));
            let shown = lines.iter().take(LINES_SHOWN);
            text.extend(shown.map(|line| format!("    {line}")));
            if lines.len() > LINES_SHOWN {
                text.push(format!("    and {} more", lines.len() - LINES_SHOWN));
            }
        }
    }
    text.join("\n")
}
