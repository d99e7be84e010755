//! Both ends together, on real directories.

mod file_systems;
mod hostile;
mod passes;
mod random;

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use tempfile::{TempDir, tempdir};

use crate::sender::send_at;
use crate::{Pass, Summary, receive};

/// A source `from`, a destination `to`, and the last pass between them.
struct Pair {
    top: TempDir,
    base: Option<u64>,
}

impl Pair {
    fn new() -> Self {
        let top = tempdir().unwrap();
        for name in ["from", "to"] {
            fs::create_dir(top.path().join(name)).unwrap();
        }
        Self { top, base: None }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.top.path().join(name)
    }

    fn from(&self, name: impl AsRef<Path>) -> PathBuf {
        self.path("from").join(name)
    }

    fn to(&self, name: impl AsRef<Path>) -> PathBuf {
        self.path("to").join(name)
    }

    /// The stream of a pass that is so late that every file settles.
    fn send(&self, is_last: bool) -> (Summary, Vec<u8>) {
        let (mut stream, base) = (Vec::new(), self.base);
        let later = SystemTime::now() + Duration::from_mins(1);
        let pass = Pass { base, is_last };
        let sent = send_at(
            later,
            &self.from(""),
            &self.path("index"),
            pass,
            &mut stream,
        );
        self.wait_for_next_timestamp();
        (sent.unwrap(), stream)
    }

    fn receive(&self, mut stream: &[u8]) -> io::Result<Summary> {
        receive(&self.to(""), &mut stream, &mut |_| Ok(()))
    }

    fn pass(&mut self, is_last: bool) -> Summary {
        let (sent, stream) = self.send(is_last);
        assert_eq!(self.receive(&stream).unwrap(), sent);
        self.base = Some(sent.id);
        sent
    }

    fn assert_equal(&self) {
        assert_eq!(listing(&self.to("")), listing(&self.from("")));
    }

    /// Takes the place of the seconds that a real pass demands of a settled file.
    fn wait_for_next_timestamp(&self) {
        let touch = || {
            let clock = File::create(self.path("clock")).unwrap();
            clock.metadata().unwrap().modified().unwrap()
        };
        let (first, deadline) = (touch(), Instant::now() + Duration::from_secs(30));
        while touch() == first {
            assert!(Instant::now() < deadline, "the file system's clock stands");
        }
    }
}

/// All that a container could tell about the files.
fn listing(root: &Path) -> Vec<String> {
    let (mut lines, mut paths, mut inodes) = (Vec::new(), vec![PathBuf::from(".")], Vec::new());
    while let Some(path) = paths.pop() {
        let full = root.join(&path);
        let it = fs::symlink_metadata(&full).unwrap();
        if it.is_dir() {
            let entries = fs::read_dir(&full).unwrap();
            let mut names: Vec<_> = entries.map(|it| it.unwrap().file_name()).collect();
            names.sort();
            paths.extend(names.iter().map(|name| path.join(name)));
        }
        inodes.push(it.ino());
        let first_name = inodes.iter().position(|inode| *inode == it.ino());
        let content = it
            .is_file()
            .then(|| blake3::hash(&fs::read(&full).unwrap()));
        let xattrs = ["user.a", "trusted.a", "system.posix_acl_access"].map(|name| {
            let mut value = [0_u8; 99];
            let length = rustix::fs::lgetxattr(&full, name, &mut value[..]).ok()?;
            Some(value[..length].to_vec())
        });
        let facts = (it.mode(), it.uid(), it.gid(), it.rdev(), it.modified().ok());
        let target = fs::read_link(&full).ok();
        let line = (path, facts, first_name, xattrs, content, target);
        lines.push(format!("{line:?}"));
    }
    lines
}
