//! Replaces several files together. All new contents are first written to one file, `next`, which
//! is created atomically. While it exists, it takes precedence over the files it contains. Then the
//! files are replaced one by one, and `next` is deleted. A crash can therefore never leave a key
//! with a certificate that it does not belong to. A reader may read while the files are being
//! replaced, so it repeats its reads until no file has changed between two of them.

use std::{
    fs,
    io::{self, Read as _},
    os::unix::fs::MetadataExt as _,
    path::Path,
};

use swarm_disk::Survives;

use super::CredentialsError;

/// Name of the file with the new contents.
const STAGED: &str = "next";
/// Maximal number of attempts to read the files. There are never as many changes in a row.
const MAX_READS: usize = 1000;
/// The first line of that file.
const HEADER: &str = "swarm-files 1";

/// Replaces files in `dir` (name, text, mode). Either all are replaced or none.
pub(super) fn replace_together(
    dir: &Path,
    files: &[(&str, &str, u32)],
) -> Result<(), CredentialsError> {
    finish(dir)?;
    let path = dir.join(STAGED);
    swarm_disk::replace(&path, print(files).as_bytes(), 0o640, Survives::PowerCut)
        .map_err(|source| CredentialsError { path, source })?;
    finish(dir)
}

/// Completes a replacement, if one was interrupted.
pub(super) fn finish(dir: &Path) -> Result<(), CredentialsError> {
    let path = dir.join(STAGED);
    let Some(staged) = read(&path)? else {
        return Ok(());
    };
    for (name, mode, text) in parse(&staged.text).map_err(|source| damaged(&path, source))? {
        let file = dir.join(name);
        swarm_disk::replace(&file, text.as_bytes(), mode, Survives::PowerCut)
            .map_err(|source| CredentialsError { path: file, source })?;
    }
    let removed = fs::remove_file(&path).and_then(|()| swarm_disk::sync_parent(&path));
    removed.map_err(|source| CredentialsError { path, source })
}

/// Reads files in `dir` that belong together. `None` for a file that does not exist.
pub(super) fn read_together<const N: usize>(
    dir: &Path,
    names: [&str; N],
) -> Result<[Option<String>; N], CredentialsError> {
    let read =
        || -> Result<_, CredentialsError> { Ok((read(&dir.join(STAGED))?, read_all(dir, names)?)) };
    let mut snapshot = read()?;
    for _ in 0..MAX_READS {
        let again = read()?;
        if again == snapshot {
            let (staged, files) = snapshot;
            let staged = staged.map_or_else(String::new, |staged| staged.text);
            return overlaid(&staged, names, files)
                .map_err(|source| damaged(&dir.join(STAGED), source));
        }
        snapshot = again;
    }
    Err(CredentialsError {
        path: dir.to_owned(),
        source: io::Error::new(
            io::ErrorKind::ResourceBusy,
            "cannot read a consistent set of files: they keep being replaced",
        ),
    })
}

/// Replaces the files' contents by those in `next`.
fn overlaid<const N: usize>(
    staged: &str,
    names: [&str; N],
    files: [Option<Snapshot>; N],
) -> io::Result<[Option<String>; N]> {
    let mut texts = files.map(|file| file.map(|file| file.text));
    if staged.is_empty() {
        return Ok(texts);
    }
    for (name, _mode, text) in parse(staged)? {
        for (_, held) in names.iter().zip(&mut texts).filter(|(of, _)| **of == name) {
            *held = Some(text.to_owned());
        }
    }
    Ok(texts)
}

/// A file as it was read. A replaced file has another inode or time of change, even if its text is
/// the same.
#[derive(PartialEq, Eq)]
pub(super) struct Snapshot {
    pub(super) text: String,
    inode: u64,
    changed: (i64, i64),
}

fn read_all<const N: usize>(
    dir: &Path,
    names: [&str; N],
) -> Result<[Option<Snapshot>; N], CredentialsError> {
    let mut found = [const { None }; N];
    for (name, snapshot) in names.iter().zip(&mut found) {
        *snapshot = read(&dir.join(name))?;
    }
    Ok(found)
}

/// Reads a file. `None` if there is none.
pub(super) fn read(path: &Path) -> Result<Option<Snapshot>, CredentialsError> {
    let open = || -> io::Result<Snapshot> {
        let mut file = fs::File::open(path)?;
        let metadata = file.metadata()?;
        let mut text = String::new();
        file.read_to_string(&mut text)?;
        Ok(Snapshot {
            text,
            inode: metadata.ino(),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
        })
    };
    match open() {
        Ok(snapshot) => Ok(Some(snapshot)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(CredentialsError {
            path: path.to_owned(),
            source,
        }),
    }
}

fn damaged(path: &Path, source: io::Error) -> CredentialsError {
    CredentialsError {
        path: path.to_owned(),
        source,
    }
}

/// Formats the files: for each one a line with its name, mode and length, followed by its text.
fn print(files: &[(&str, &str, u32)]) -> String {
    let files = files.iter().map(|(name, content, mode)| {
        let length = content.len();
        format!("{name} {mode:o} {length}\n{content}")
    });
    std::iter::once(format!("{HEADER}\n"))
        .chain(files)
        .collect()
}

fn parse(text: &str) -> io::Result<Vec<(&str, u32, &str)>> {
    let invalid = || io::Error::new(io::ErrorKind::InvalidData, "is damaged");
    let mut rest = text
        .strip_prefix(HEADER)
        .and_then(|rest| rest.strip_prefix('\n'))
        .ok_or_else(invalid)?;
    let mut files = Vec::new();
    while !rest.is_empty() {
        let (line, after) = rest.split_once('\n').ok_or_else(invalid)?;
        let mut words = line.split(' ');
        let (Some(name), Some(mode), Some(length), None) =
            (words.next(), words.next(), words.next(), words.next())
        else {
            return Err(invalid());
        };
        let mode = u32::from_str_radix(mode, 8).map_err(|_| invalid())?;
        let length: usize = length.parse().map_err(|_| invalid())?;
        if name.is_empty() || name.contains('/') {
            return Err(invalid());
        }
        let (content, after) = after.split_at_checked(length).ok_or_else(invalid)?;
        files.push((name, mode, content));
        rest = after;
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: [(&str, &str, u32); 2] = [("a", "old a\n", 0o640), ("b", "old b", 0o644)];
    const NEW: [(&str, &str, u32); 2] = [("a", "new a", 0o640), ("b", "", 0o644)];

    fn files(dir: &Path) -> (String, String) {
        let [a, b] = read_together(dir, ["a", "b"]).unwrap();
        (a.unwrap(), b.unwrap())
    }

    /// After a crash at any step, a reader gets either all old or all new files. The same is true
    /// for the next writer.
    #[test]
    fn files_change_together_despite_a_crash_at_any_step() {
        let old = ("old a\n".to_owned(), "old b".to_owned());
        let new = ("new a".to_owned(), String::new());
        for steps in 0..=3 {
            let dir = tempfile::tempdir().unwrap();
            let dir = dir.path();
            replace_together(dir, &OLD).unwrap();
            assert_eq!(files(dir), old);
            fs::write(dir.join("next.new"), "half").unwrap();
            if steps > 0 {
                swarm_disk::replace(
                    &dir.join(STAGED),
                    print(&NEW).as_bytes(),
                    0o640,
                    Survives::PowerCut,
                )
                .unwrap();
            }
            for (name, text, mode) in NEW.iter().take(steps.max(1) - 1) {
                swarm_disk::replace(&dir.join(name), text.as_bytes(), *mode, Survives::PowerCut)
                    .unwrap();
            }
            let expected = if steps == 0 { &old } else { &new };
            assert_eq!(&files(dir), expected, "after {steps} steps");
            finish(dir).unwrap();
            assert_eq!(&files(dir), expected, "after {steps} steps");
            assert!(!dir.join(STAGED).exists());
        }
    }

    #[test]
    fn the_error_names_a_damaged_file() {
        let dir = tempfile::tempdir().unwrap();
        for text in [
            "",
            "x",
            "swarm-files 1\na 640 9\nshort",
            "swarm-files 1\n../a 640 0\n",
        ] {
            fs::write(dir.path().join(STAGED), text).unwrap();
            let error = finish(dir.path()).unwrap_err().to_string();
            assert!(error.ends_with("next: is damaged"), "{error}");
        }
    }
}
