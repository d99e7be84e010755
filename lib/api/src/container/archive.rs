//! `/containers/{id}/archive` and `/changes`: how files in a container are described to `docker cp`
//! and `docker diff`.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};
use swarm_derive::docker;
use swarm_model::time::Timestamp;

use crate::{HttpError, container::Container, json::rfc3339};

/// The header that contains a [`PathStat`].
pub const STAT_HEADER: &str = "x-docker-container-path-stat";

/// The kinds of files in `st_mode`, with the bits that Go's `os.FileMode` has for them.
const KINDS: [(u32, u32); 6] = [
    (0o040_000, 1 << 31),             // directory
    (0o120_000, 1 << 27),             // link
    (0o060_000, 1 << 26),             // block device
    (0o020_000, (1 << 26) | 1 << 21), // character device
    (0o010_000, 1 << 25),             // named pipe
    (0o140_000, 1 << 24),             // socket
];
/// The part of `st_mode` that has the kind.
const KIND: u32 = 0o170_000;
/// Set-user-ID, set-group-ID and the sticky bit.
const SPECIAL: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];

/// What is at a path in a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathStat {
    /// The last part of the path.
    pub name: String,
    /// Size in bytes.
    pub size: u64,
    /// Kind and permissions, as Go's `os.FileMode` has them.
    pub mode: u32,
    /// When the content was changed.
    pub mtime: String,
    /// Where a link leads. Empty for everything else.
    #[serde(rename = "linkTarget")]
    pub link_target: String,
}

impl PathStat {
    /// Describes a file. `mode` is its `st_mode`.
    pub fn new(path: &str, size: u64, mode: u32, changed_at: Timestamp, target: String) -> Self {
        let kind = KINDS.iter().find(|(kind, _)| mode & KIND == *kind);
        let special = SPECIAL.iter().filter(|(bit, _)| mode & bit != 0);
        let bits = special.chain(kind).map(|(_, bits)| bits);
        Self {
            name: base_name(path).to_owned(),
            size,
            mode: bits.fold(mode & 0o777, |mode, bits| mode | bits),
            mtime: rfc3339(changed_at),
            link_target: target,
        }
    }

    /// The value of [`STAT_HEADER`].
    pub fn header(&self) -> String {
        let json = serde_json::to_vec(self).unwrap_or_default();
        STANDARD.encode(json)
    }

    /// Parses the value of the header.
    pub fn from_header(header: &[u8]) -> Option<Self> {
        serde_json::from_slice(&STANDARD.decode(header).ok()?).ok()
    }

    /// Whether it is a directory.
    pub const fn is_dir(&self) -> bool {
        self.mode & KINDS[0].1 != 0
    }

    /// Whether it is a symbolic link.
    pub const fn is_symlink(&self) -> bool {
        self.mode & KINDS[1].1 != 0
    }

    /// Whether it is a device, a named pipe or a socket.
    pub fn is_special(&self) -> bool {
        KINDS[2..].iter().any(|(_, bits)| self.mode & bits != 0)
    }
}

/// A file that a container has changed: an entry of `/containers/{id}/changes`.
#[docker]
pub struct PathChange {
    /// The file or directory.
    pub path: String,
    /// 0 for a change, 1 for a new file, 2 for one that was deleted.
    pub kind: u8,
}

/// The last part of a path: `b` of `/a/b/`, and `/` of `/`.
pub fn base_name(path: &str) -> &str {
    let name = path.trim_end_matches('/').rsplit('/').next();
    name.filter(|name| !name.is_empty()).unwrap_or("/")
}

/// The error for a path with nothing there.
pub fn no_such_path(path: &str, container: &Container) -> HttpError {
    let id: String = container.id.chars().take(12).collect();
    let text = format!("Could not find the file {path} in container {id}");
    HttpError::new(404, text)
}

/// The parameters of a copy into a container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopyOptions {
    /// `copyUIDGID`: the files get the container's user.
    pub copy_uid_gid: bool,
    /// `noOverwriteDirNonDir`: a directory and a file must not replace each other.
    pub no_overwrite_dir_non_dir: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_described_as_gos_clients_expect() {
        let of = |path, mode| PathStat::new(path, 0, mode, Timestamp::default(), String::new());
        for (path, mode, name, expected) in [
            ("/etc/hosts", 0o100_644, "hosts", 0o644),
            ("/etc/", 0o040_755, "etc", (1 << 31) | 0o755),
            ("/tmp", 0o041_777, "tmp", (1 << 31) | (1 << 20) | 0o777),
            ("/", 0o040_755, "/", (1 << 31) | 0o755),
            ("/data/.", 0o040_755, ".", (1 << 31) | 0o755),
            ("bin/su", 0o104_755, "su", (1 << 23) | 0o755),
            (
                "/dev/null",
                0o020_666,
                "null",
                (1 << 26) | (1 << 21) | 0o666,
            ),
        ] {
            let stat = of(path, mode);
            assert_eq!((stat.name.as_str(), stat.mode), (name, expected), "{path}");
        }
        let header = STANDARD.decode(of("/x", 0o100_600).header()).unwrap();
        let text =
            r#"{"name":"x","size":0,"mode":384,"mtime":"0001-01-01T00:00:00Z","linkTarget":""}"#;
        assert_eq!(String::from_utf8(header).unwrap(), text);
    }
}
