//! A file's metadata, as the stream carries it: atime and mtime, mode, owner, group and device
//! number, then the name and value of each extended attribute.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;

use rustix::fs::{AtFlags, CWD, FallocateFlags, FileType, Timespec, Timestamps, XattrFlags};
use rustix::io::Errno;

use crate::frame::{Fields, MAX_BATCH_BYTES, invalid, put_fields};
use crate::walk::descriptor_path;

/// The longest list of attribute names, and the longest value (xattr(7)).
const XATTR_BYTES: usize = 64 * 1024;
const ATIME_BYTES: usize = 16;
/// Prefixes of attributes that belong to the place of a file: its SELinux label, a property of
/// btrfs, and the second name under which XFS lists each ACL.
const OF_PLACE: [&[u8]; 3] = [b"security.selinux", b"btrfs.", b"trusted.SGI_ACL_"];
/// Marks a file without holes, whose zeros are reserved space. No file system has this namespace,
/// so a receiver of 0.4.0 skips the mark.
const ALLOCATED: &[u8] = b"swarm.allocated";

/// Encodes the attributes of a file, whose metadata was read before its content.
pub(crate) fn read(file: &File, it: &Metadata) -> io::Result<Vec<u8>> {
    let (mut out, path) = (Vec::new(), descriptor_path(file));
    let times = [it.atime(), it.atime_nsec(), it.mtime(), it.mtime_nsec()];
    put_fields(&mut out, &times.map(i64::cast_unsigned), &[]);
    put_fields(
        &mut out,
        &[it.mode(), it.uid(), it.gid()].map(u64::from),
        &[],
    );
    put_fields(&mut out, &[it.rdev()], &[]);
    if it.is_file() && it.len() > 0 && !has_holes(it) {
        put_fields(&mut out, &[], &[ALLOCATED, b""]);
    }
    for name in xattr_names(&path)? {
        let mut value = vec![0_u8; XATTR_BYTES];
        match rustix::fs::getxattr(&path, &name, &mut value[..]) {
            Ok(length) => put_fields(&mut out, &[], &[&name, &value[..length]]),
            Err(Errno::NODATA) => {}
            Err(errno) => return Err(errno.into()),
        }
        if out.len() > MAX_BATCH_BYTES / 2 {
            return Err(io::Error::other("extended attributes exceed 1 MiB"));
        }
    }
    Ok(out)
}

/// Leaves out the atime: a file that was only read has not changed.
pub(crate) fn digest(attributes: &[u8], link_target: &[u8]) -> blake3::Hash {
    let mut fields = Vec::new();
    let rest = attributes.get(ATIME_BYTES..).unwrap_or_default();
    put_fields(&mut fields, &[], &[rest, link_target]);
    blake3::hash(&fields)
}

pub(crate) struct Attributes<'a> {
    times: Timestamps,
    mode: u32,
    owner: (u32, u32),
    pub(crate) device: u64,
    xattrs: &'a [u8],
}

impl<'a> Attributes<'a> {
    pub(crate) fn decode(encoded: &'a [u8]) -> io::Result<Self> {
        let mut fields = Fields(encoded);
        let mut time = || -> io::Result<Timespec> {
            Ok(Timespec {
                tv_sec: fields.number()?.cast_signed(),
                tv_nsec: fields.number()?.cast_signed(),
            })
        };
        let times = Timestamps {
            last_access: time()?,
            last_modification: time()?,
        };
        let mut small = || u32::try_from(fields.number()?).map_err(|_| invalid("bad attribute"));
        Ok(Self {
            times,
            mode: small()?,
            owner: (small()?, small()?),
            device: fields.number()?,
            xattrs: fields.0,
        })
    }

    pub(crate) fn file_type(&self) -> FileType {
        FileType::from_raw_mode(self.mode)
    }

    pub(crate) fn apply(&self, file: &File) -> io::Result<()> {
        let (path, present) = (descriptor_path(file), file.metadata()?);
        if (present.uid(), present.gid()) != self.owner {
            chown(&path, Some(self.owner.0), Some(self.owner.1))?;
        }
        // Also a new file has some, if its directory has a default ACL.
        for name in xattr_names(&path)? {
            match rustix::fs::removexattr(&path, &name) {
                Ok(()) | Err(Errno::NODATA) => {}
                // A file on NFSv4 always has an ACL.
                Err(_) if name == b"system.nfs4_acl" => {}
                Err(errno) => return Err(refused("remove", &name, errno)),
            }
        }
        // After the change of owner, which clears set-user-ID and file capabilities.
        if !present.is_symlink() {
            fs::set_permissions(&path, Permissions::from_mode(self.mode & 0o7777))?;
        }
        let mut xattrs = Fields(self.xattrs);
        while !xattrs.0.is_empty() {
            let (name, value) = (xattrs.string()?, xattrs.string()?);
            if name == ALLOCATED {
                allocate(file, &present)?;
            } else if !is_of_place(name) {
                rustix::fs::setxattr(&path, name, value, XattrFlags::empty())
                    .map_err(|errno| refused("store", name, errno))?;
            }
        }
        Ok(rustix::fs::utimensat(
            CWD,
            &path,
            &self.times,
            AtFlags::empty(),
        )?)
    }
}

fn is_of_place(name: &[u8]) -> bool {
    OF_PLACE.iter().any(|prefix| name.starts_with(prefix))
}

fn has_holes(file: &Metadata) -> bool {
    file.blocks().saturating_mul(512) < file.len()
}

/// Reserves the space of the zeros, which the receiver does not write.
fn allocate(file: &File, present: &Metadata) -> io::Result<()> {
    if !present.is_file() || !has_holes(present) {
        return Ok(());
    }
    match rustix::fs::fallocate(file, FallocateFlags::KEEP_SIZE, 0, present.len()) {
        // A copy-on-write file system cannot promise space.
        Ok(()) | Err(Errno::NOTSUP) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}

fn refused(verb: &str, name: &[u8], errno: Errno) -> io::Error {
    let name = String::from_utf8_lossy(name);
    let text = format!("the file system cannot {verb} the extended attribute {name}: {errno}");
    io::Error::new(errno.kind(), text)
}

/// Sorted, because file systems list them in different orders.
fn xattr_names(path: &Path) -> io::Result<Vec<Vec<u8>>> {
    if let Ok(0) | Err(Errno::NOTSUP) = rustix::fs::listxattr_query(path) {
        return Ok(Vec::new());
    }
    let mut list = vec![0_u8; XATTR_BYTES];
    let length = rustix::fs::listxattr(path, &mut list[..])?;
    let names = list[..length].split(|byte| *byte == 0);
    let names = names.filter(|name| !name.is_empty() && !is_of_place(name));
    let mut names: Vec<_> = names.map(<[u8]>::to_vec).collect();
    names.sort_unstable();
    Ok(names)
}
