//! What an entry of an archive says about its file, applied as dockerd does it.

use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{PermissionsExt as _, lchown};
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, XattrFlags, lsetxattr, utimensat};
use rustix::io::Errno;
use tar::Entry;

/// The keys of PAX records with extended attributes begin so.
pub(super) const XATTR_PREFIX: &str = "SCHILY.xattr.";

pub(super) struct Attributes {
    owner: (u32, u32),
    mode: u32,
    modified: Timespec,
    accessed: Option<Timespec>,
    /// Names and values.
    extended: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Attributes {
    /// `owner` replaces the entry's user and group.
    pub(super) fn of(
        entry: &mut Entry<'_, impl Read>,
        owner: Option<(u32, u32)>,
    ) -> io::Result<Self> {
        let header = entry.header();
        // Some clients leave fields blank, which Docker reads as 0.
        let id =
            |field: io::Result<u64>| u32::try_from(field.unwrap_or(0)).map_err(io::Error::other);
        let mut attributes = Self {
            owner: match owner {
                Some(owner) => owner,
                None => (id(header.uid())?, id(header.gid())?),
            },
            mode: header.mode()?,
            modified: Timespec {
                tv_sec: header.mtime().unwrap_or(0).try_into().unwrap_or(0),
                tv_nsec: 0,
            },
            accessed: None,
            extended: Vec::new(),
        };
        // The library cannot parse a record whose value has a newline.
        for record in entry.pax_extensions()?.into_iter().flatten().flatten() {
            attributes.add(record.key_bytes(), record.value_bytes());
        }
        Ok(attributes)
    }

    fn add(&mut self, key: &[u8], value: &[u8]) {
        if let Some(name) = key.strip_prefix(XATTR_PREFIX.as_bytes()) {
            self.extended.push((name.to_vec(), value.to_vec()));
        } else if key == b"mtime" {
            self.modified = pax_time(value).unwrap_or(self.modified);
        } else if key == b"atime" {
            self.accessed = pax_time(value);
        }
    }

    /// The owner comes first, because its change clears set-user-ID, set-group-ID and capabilities.
    pub(super) fn apply(&self, path: &Path) -> io::Result<()> {
        lchown(path, Some(self.owner.0), Some(self.owner.1))?;
        for (name, value) in &self.extended {
            match lsetxattr(path, OsStr::from_bytes(name), value, XattrFlags::empty()) {
                // Such as the attributes of macOS, or any on a share.
                Ok(()) | Err(Errno::NOTSUP | Errno::PERM) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
        if !fs::symlink_metadata(path)?.is_symlink() {
            fs::set_permissions(path, Permissions::from_mode(self.mode))?;
        }
        apply_times(path, &self.times())
    }

    pub(super) fn times(&self) -> Timestamps {
        Timestamps {
            last_access: self.accessed.unwrap_or(self.modified).max(self.modified),
            last_modification: self.modified,
        }
    }
}

pub(super) fn apply_times(path: &Path, times: &Timestamps) -> io::Result<()> {
    Ok(utimensat(CWD, path, times, AtFlags::SYMLINK_NOFOLLOW)?)
}

/// Seconds with an optional fraction. `None` for a time before 1970.
fn pax_time(value: &[u8]) -> Option<Timespec> {
    let text = str::from_utf8(value).ok()?;
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let nanoseconds: u32 = format!("{fraction:0<9.9}").parse().ok()?;
    Some(Timespec {
        tv_sec: seconds.parse::<u64>().ok()?.try_into().ok()?,
        tv_nsec: nanoseconds.into(),
    })
}
