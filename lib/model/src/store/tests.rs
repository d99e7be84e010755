//! The guard of the store's imports. Its other tests need a leader, and are in
//! `swarm-manager-core`.

use alloc::{collections::BTreeSet, string::String, vec::Vec};

/// The modules of this crate that a source file imports outside its tests.
fn imports(source: &str) -> BTreeSet<String> {
    let product = source.split("#[cfg(test)]").next().unwrap().lines();
    let code: String = product
        .filter(|line| !line.trim_start().starts_with("//"))
        .collect();
    let mut found = BTreeSet::new();
    for path in code.split("crate::").skip(1) {
        let Some(group) = path.strip_prefix('{') else {
            found.insert(path.chars().take_while(|c| c.is_alphanumeric()).collect());
            continue;
        };
        let mut depth = 0;
        let mut names = String::new();
        for c in group.chars() {
            match c {
                '{' => depth += 1,
                '}' if depth == 0 => break,
                '}' => depth -= 1,
                c if depth == 0 => names.push(c),
                _ => {}
            }
        }
        let names = names
            .split(',')
            .map(|name| name.split("::").next().unwrap());
        found.extend(names.map(|name| String::from(name.trim())));
    }
    found.remove("");
    found
}

/// Managers of different releases must make the same decisions when they apply the log.
#[test]
fn the_store_imports_only_data_types() {
    let files = [
        include_str!("mod.rs"),
        include_str!("change.rs"),
        include_str!("draft.rs"),
        include_str!("file_versions.rs"),
        include_str!("index.rs"),
        include_str!("references.rs"),
        include_str!("releases.rs"),
        include_str!("size.rs"),
        include_str!("start_cycles.rs"),
        include_str!("table.rs"),
    ];
    let all: BTreeSet<String> = files.into_iter().flat_map(imports).collect();
    assert_eq!(Vec::from_iter(&all), ["id", "time", "types"]);
}
