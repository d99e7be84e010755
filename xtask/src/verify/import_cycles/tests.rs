use super::*;

fn load(files: &[(&str, &str)]) -> anyhow::Result<Modules> {
    let read = |path: &Path| {
        let file = files.iter().find(|(name, _)| Path::new(name) == path);
        file.map(|(_, text)| (*text).to_owned())
    };
    parse::modules(Path::new("lib.rs"), &read)
}

/// The first line of each cycle. A file replaces a later one of the same name.
fn found(files: &[(&str, &str)]) -> Vec<String> {
    let cycles = cycles(&load(&[files, &LAYERED].concat()).unwrap());
    let titles = cycles.iter().filter_map(|cycle| cycle.lines().next());
    titles
        .map(|title| title.replace("import cycle among ", ""))
        .collect()
}

/// The directory `high` imports the file `low`.
const LAYERED: [(&str, &str); 4] = [
    ("lib.rs", "mod high; mod low;"),
    ("high/mod.rs", "pub mod part; pub struct High;"),
    (
        "high/part.rs",
        "use super::High;\nuse crate::low::Low;\npub struct Part;",
    ),
    ("low.rs", "pub struct Low;"),
];
const NONE: [&str; 0] = [];

#[test]
fn a_cycle_is_named_with_its_importing_lines() {
    assert_eq!(found(&[]), NONE);
    let low = "use crate::high::{\nHigh,\npart,\n};\nfn f(_: part::Part, _: crate::high::High) {}";
    let modules = load(&[&[("low.rs", low)], &LAYERED[..]].concat()).unwrap();
    let expected = "import cycle among high, low
  high imports low
    high/part.rs:2: crate::low::Low
  low imports high
    low.rs:2: crate::high::High
    low.rs:3: crate::high::part
    low.rs:5: part::Part
    and 1 more";
    assert_eq!(cycles(&modules), [expected]);
}

#[test]
fn every_form_of_path_is_an_import() {
    for low in [
        "use super::high::part::Part as Other;",
        "use crate::high::{self};",
        "use crate::high::*;",
        "fn f() { use crate::high::High; }",
        "fn f() -> Vec<crate::high::High> {}",
        "fn f() { m!(field: (crate::high::High)); }",
        "macro_rules! m { () => { $crate::high::High }; }",
        "mod inline { use super::super::high; }",
        "#[cfg(not(test))] use crate::high;",
    ] {
        assert_eq!(found(&[("low.rs", low)]), ["high, low"], "{low}");
    }
}

#[test]
fn tests_comments_and_other_crates_are_no_imports() {
    for low in [
        "#[cfg(test)] mod tests { use crate::high::High; }",
        "#[cfg(test)] mod tests;",
        "#[cfg(all(test, unix))] use crate::high::High;",
        "impl Low { #[cfg(test)] fn f(_: crate::high::High) {} }",
        "/// [`crate::high::High`]\nconst A: &str = \"crate::high::High\";",
        "use high::High; use other::high::part;",
    ] {
        assert_eq!(found(&[("low.rs", low)]), NONE, "{low}");
    }
}

#[test]
fn files_may_import_each_other_also_with_tests_in_a_directory() {
    let low = ("low.rs", "use crate::high::High;");
    let tests = ("high/part.rs", "#![cfg(test)]");
    for submodule in ["", "#[cfg(test)] mod tests;", "mod part;", "mod inline {}"] {
        let high = format!("use crate::low::Low; {submodule}");
        assert_eq!(found(&[low, tests, ("high/mod.rs", &high)]), NONE, "{high}");
    }
}

#[test]
fn re_exports_are_followed() {
    for export in [
        "pub use high::High as Name;",
        "use self::high::part::Part as Name;",
        "pub use high::*; pub use low::*; pub use crate::High as Name;",
    ] {
        let root = format!("mod high; mod low; {export}");
        let files = [("lib.rs", &*root), ("low.rs", "use crate::Name;")];
        assert_eq!(found(&files), ["high, low"], "{export}");
    }
}

#[test]
fn an_item_of_the_parent_belongs_to_no_sibling() {
    let root = "mod high; mod low; pub use high::*; pub use low::*; struct Own; fn high() {}";
    let low = "use crate::{Own, *}; fn f() { crate::high(); Vec::new(); }";
    assert_eq!(found(&[("lib.rs", root), ("low.rs", low)]), NONE);
}

#[test]
fn a_longer_cycle_is_found_at_any_depth_without_its_bystanders() {
    let files = [
        (
            "high/mod.rs",
            "mod a; mod b; #[path = \"x.rs\"] mod c; mod part;",
        ),
        ("high/a.rs", "mod inner;"),
        ("high/a/inner.rs", "use crate::high::{b, part};"),
        ("high/b.rs", "use crate::high; fn f() { high::c::g() }"),
        ("high/x.rs", "use super::a;"),
    ];
    assert_eq!(found(&files), ["high::a, high::b, high::c"]);
}

#[test]
fn a_missing_or_invalid_file_is_an_error() {
    let error = |root| load(&[("lib.rs", root)]).unwrap_err().to_string();
    assert_eq!(error("mod gone;"), "cannot read gone/mod.rs");
    assert_eq!(error("fn"), "cannot parse lib.rs");
}
