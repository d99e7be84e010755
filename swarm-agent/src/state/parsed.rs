//! The content of a state file, which is parsed again only when the file has changed.

use std::{
    fs::{File, Metadata},
    os::unix::fs::MetadataExt as _,
    path::Path,
};

use parking_lot::Mutex;

#[derive(Debug, Default)]
pub(super) struct Parsed<T>(Mutex<Option<Known<T>>>);

#[derive(Debug)]
struct Known<T> {
    /// While it is open, no later file gets its inode number.
    _file: File,
    stamp: Stamp,
    content: T,
}

/// The inode, the length and the time of the last change.
type Stamp = (u64, u64, i64, i64);

fn stamp(file: &Metadata) -> Stamp {
    (file.ino(), file.len(), file.ctime(), file.ctime_nsec())
}

impl<T: Clone> Parsed<T> {
    /// The result of `parse` for the file that is at `path` now.
    pub(super) fn of<E>(
        &self,
        path: &Path,
        parse: impl FnOnce() -> Result<Option<T>, E>,
    ) -> Result<Option<T>, E> {
        let opened = File::open(path).and_then(|file| Ok((stamp(&file.metadata()?), file)));
        let mut known = self.0.lock();
        if let (Some(known), Ok((stamp, _))) = (&*known, &opened)
            && known.stamp == *stamp
        {
            return Ok(Some(known.content.clone()));
        }

        // If the file is replaced meanwhile, newer content gets a stamp that never matches again.
        *known = None;
        let content = parse()?;
        if let (Some(content), Ok((stamp, file))) = (&content, opened) {
            *known = Some(Known {
                _file: file,
                stamp,
                content: content.clone(),
            });
        }
        Ok(content)
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, fs, io};

    use super::*;

    #[test]
    fn a_file_is_parsed_once_for_each_replacement() {
        let directory = tempfile::tempdir().unwrap();
        let (path, new) = (directory.path().join("file"), directory.path().join("new"));
        let (parsed, count) = (Parsed::default(), Cell::new(0));
        let read = || {
            let parse = || {
                count.set(count.get() + 1);
                io::Result::Ok(fs::read_to_string(&path).ok())
            };
            parsed.of(&path, parse).unwrap()
        };
        for number in 1..10 {
            fs::write(&new, number.to_string()).unwrap();
            fs::rename(&new, &path).unwrap();
            assert_eq!([read(), read()], [(); 2].map(|()| Some(number.to_string())));
            assert_eq!(count.get(), number);
        }
        fs::remove_file(&path).unwrap();
        assert_eq!(read(), None);
    }
}
