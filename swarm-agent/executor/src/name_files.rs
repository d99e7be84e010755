//! Writes `/etc/hosts` and `/etc/resolv.conf` of a standalone container. As in Docker, what its
//! processes write there lasts until its next start. A copy of the generated text beside each file
//! shows what they have changed.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::Read as _,
    path::{Path, PathBuf},
};

use crate::{Error, container_dir::write_file};

/// A file that the container has made larger is left as it is.
const MAX_BYTES: u64 = 16 << 20;

/// Makes the content of an edited file from the former generated text, the present content, and
/// the new generated text.
pub(crate) type Merge = fn(&[u8], &[u8], &[u8]) -> Vec<u8>;

fn generated_copy(file: &Path) -> PathBuf {
    file.with_extension("generated")
}

/// Discards the container's edits.
pub(crate) fn replace(file: &Path, text: &str) -> Result<(), Error> {
    write_file(file, text.as_bytes())?;
    write_file(&generated_copy(file), text.as_bytes())
}

/// Keeps the container's edits.
pub(crate) fn update(file: &Path, text: &str, merge: Merge) -> Result<(), Error> {
    // A run that 0.3.0 has started has no copy.
    let Ok(former) = fs::read(generated_copy(file)) else {
        return replace(file, text);
    };
    if former == text.as_bytes() {
        return Ok(());
    }
    let mut present = Vec::new();
    let read = File::open(file).and_then(|it| it.take(MAX_BYTES).read_to_end(&mut present));
    let length = read.map_err(Error::file("read", file))?;
    if present == former {
        return replace(file, text);
    }
    let merged = merge(&former, &present, text.as_bytes());
    if merged != present && (length as u64) < MAX_BYTES {
        write_file(file, &merged)?;
    }
    write_file(&generated_copy(file), text.as_bytes())
}

/// For `resolv.conf`: a VPN client that has named its own server must not get ours back.
pub(crate) fn keep_whole(_former: &[u8], present: &[u8], _new: &[u8]) -> Vec<u8> {
    present.to_vec()
}

/// For `hosts`: removes and appends the lines in which the generated texts differ.
pub(crate) fn merge_lines(former: &[u8], present: &[u8], new: &[u8]) -> Vec<u8> {
    let before: BTreeSet<_> = lines(former).collect();
    let after: BTreeSet<_> = lines(new).collect();
    let kept = lines(present).filter(|line| after.contains(line) || !before.contains(line));
    let added = lines(new).filter(|line| !before.contains(line));
    let mut merged = Vec::new();
    for line in kept.chain(added) {
        merged.extend_from_slice(line);
        merged.push(b'\n');
    }
    merged
}

fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let all = text.split_inclusive(|byte| *byte == b'\n');
    all.map(|line| line.strip_suffix(b"\n").unwrap_or(line))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edits_last_until_the_file_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("hosts");
        let cases: [(&[u8], Merge, &[u8]); 5] = [
            (b"a\nb\n", keep_whole, b"c\na\n"),
            (b"own", keep_whole, b"own"),
            (b"a\nb\n", merge_lines, b"c\na\n"),
            (b"own\na\nb\n\xff", merge_lines, b"own\na\n\xff\nc\n"),
            (b"", merge_lines, b"c\n"),
        ];
        for (edited, merge, expected) in cases {
            replace(&file, "a\nb\n").unwrap();
            assert_eq!(fs::read(&file).unwrap(), b"a\nb\n");
            fs::write(&file, edited).unwrap();
            for _ in 0..2 {
                update(&file, "c\na\n", merge).unwrap();
                assert_eq!(fs::read(&file).unwrap(), expected);
            }
        }
    }
}
