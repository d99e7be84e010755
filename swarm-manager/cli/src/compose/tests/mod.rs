//! Stack files from their text to the requests.

mod accepted;
mod limits;
mod merging;
mod refused;
mod restrictions;
mod translated;
mod uploaded;

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::{Document, Loader, Plan, Variables, from_bytes};
use crate::values::input;

fn variables() -> Variables {
    let pairs = [("HOME", "/home/u"), ("SET", "outer")];
    pairs.map(|(k, v)| (k.to_owned(), v.to_owned())).into()
}

fn planned(text: &str) -> Result<(Plan, Vec<String>), String> {
    from_bytes(text.as_bytes(), variables())
}

/// A file whose service `web` has these fields, from line 4 on.
fn web(fields: &str) -> String {
    let fields = fields.replace('\n', "\n    ");
    let rest = "secrets: {s: {external: true}}\nconfigs: {c: {external: true}}\nnetworks: {n: }\nvolumes: {v: }";
    format!("services:\n  web:\n    image: a\n    {fields}\n{rest}\n")
}

/// The request for a service with these fields.
fn requested(fields: &str) -> Value {
    json!(planned(&web(fields)).unwrap().0.services[0].spec)
}

fn container(fields: &str) -> Value {
    requested(fields)["TaskTemplate"]["ContainerSpec"].take()
}

/// Writes files to a directory, and loads the first `count` of them. Errors name them relative to
/// it.
fn load_in(directory: &Path, count: usize, files: &[(&str, &str)]) -> Result<Document, String> {
    for (name, text) in files {
        let path = directory.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    let path = |(name, _): &(&str, &str)| directory.join(name).display().to_string();
    let first: Vec<String> = files[..count].iter().map(path).collect();
    let loaded = Loader::new(variables(), true, input::bytes).load(&first, &mut std::io::empty());
    loaded.map_err(|error| error.replace(&format!("{}/", directory.display()), ""))
}

fn load(count: usize, files: &[(&str, &str)]) -> Result<Document, String> {
    load_in(tempfile::tempdir().unwrap().path(), count, files)
}

proptest::proptest! {
    #[test]
    fn no_text_panics(text in "(services: |ports: |- |a|&a |\\*a|<<: |!reset |[\\[\\]{}\"#,$:\n 8é]){0,30}") {
        drop(planned(&text));
        drop(planned(&web(&text)));
    }
}
