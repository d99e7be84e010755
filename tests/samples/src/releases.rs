//! The directory `tests/releases`: what each release wrote to disk, for the tests that read it with
//! today's code.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

use serde::Serialize;
use serde_json::Value;

/// Set by `cargo xtask release-files`, which has the tests write the files of the present version
/// first.
const WRITE: &str = "SWARM_WRITE_RELEASE_FILES";

/// `tests/releases/VERSION/PART` of every release since the first that has this part, the oldest
/// first. What a release wrote is never written again.
pub fn releases(
    part: &str,
    write: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<Vec<PathBuf>> {
    let found = released(part, write)?;
    if found.is_empty() {
        return Err(io::Error::other("there are no files of any release"));
    }
    Ok(found)
}

/// The same for a part that no release may have yet. The last directory is `present`, an empty one
/// that gets what today's code writes.
pub fn releases_and_present(
    part: &str,
    present: &Path,
    write: impl Fn(&Path) -> io::Result<()>,
) -> io::Result<Vec<PathBuf>> {
    let mut found = released(part, &write)?;
    write(present)?;
    found.push(present.to_owned());
    Ok(found)
}

fn released(part: &str, write: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<Vec<PathBuf>> {
    let all = Path::new(env!("CARGO_MANIFEST_DIR")).join("../releases");
    if env::var_os(WRITE).is_some() {
        let new = all.join(env!("CARGO_PKG_VERSION"));
        fs::create_dir_all(&new)?;
        let new = new.join(part);
        fs::create_dir(&new).map_err(|error| named(&new, &error))?;
        write(&new)?;
    }
    let mut found = Vec::new();
    for release in fs::read_dir(&all).map_err(|error| named(&all, &error))? {
        let path = release?.path();
        if path.is_dir() {
            found.push(path.join(part));
        }
    }
    found.sort();
    Ok(found.into_iter().skip_while(|it| !it.exists()).collect())
}

fn named(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// What of a value that a release wrote is missing from, or different in, the same value as today's
/// code writes it. Fields that came later do not matter.
pub fn lost(then: &Value, now: &Value) -> Option<String> {
    match (then, now) {
        (Value::Object(then), Value::Object(now)) => then.iter().find_map(|(name, value)| {
            let rest = match now.get(name) {
                Some(now) => lost(value, now)?,
                None => String::new(),
            };
            Some(format!("/{name}{rest}"))
        }),
        (Value::Array(then), Value::Array(now)) if then.len() == now.len() => {
            let mut pairs = then.iter().zip(now);
            pairs.find_map(|(then, now)| lost(then, now))
        }
        (then, now) => (then != now).then(|| format!(": {then} became {now}")),
    }
}

/// What of a release's JSON file is [`lost`] in the value that today's code has read from it.
pub fn lost_from(file: &Path, read: &impl Serialize) -> io::Result<Option<String>> {
    let text = fs::read(file).map_err(|error| named(file, &error))?;
    let (then, now) = (serde_json::from_slice(&text)?, serde_json::to_value(read)?);
    Ok(lost(&then, &now))
}

/// Copies a release's files into a directory, for code that sets aside what it cannot read.
pub fn copy_release(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from).map_err(|error| named(from, &error))? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            copy_release(&entry.path(), &to.join(entry.file_name()))?;
        } else {
            fs::copy(entry.path(), to.join(entry.file_name()))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_is_missing_or_different_is_lost_and_what_came_later_is_not() {
        let then = json!({"id": 1, "ports": [{"number": 80}]});
        for (now, expected) in [
            (
                json!({"id": 1, "ports": [{"number": 80, "name": ""}]}),
                None,
            ),
            (json!({"id": 1}), Some("/ports")),
            (
                json!({"id": 1, "ports": [{"number": 81}]}),
                Some("/ports/number: 80 became 81"),
            ),
        ] {
            assert_eq!(lost(&then, &now).as_deref(), expected);
        }
    }
}
