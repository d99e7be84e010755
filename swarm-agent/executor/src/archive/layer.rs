//! Packs the upper directory of an overlay file system as a layer of an image. Blocks.
//!
//! | the kernel's mark (Documentation/filesystems/overlayfs.rst) | in the layer |
//! |---|---|
//! | a whiteout `NAME` | the file `.wh.NAME` |
//! | an opaque directory | the file `.wh..wh..opq` in it |
//! | `redirect` or `metacopy`, which refer to a lower directory | cannot be expressed |

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io::{self, Write};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::lgetxattr;

use super::enter;
use super::pack::{Mounts, Packer, children};
use super::tree::{OPAQUE, WHITEOUT, in_own_thread};

/// The namespaces of the marks. An overlay with `userxattr` uses the second.
const MARKS: [&str; 2] = ["trusted.overlay", "user.overlay"];

/// Whether an upper directory had all that its container has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Packed {
    Whole,
    /// The archive is useless.
    NeedsLower,
}

/// Overlay file systems mark a deleted file by a character device without a number.
pub(crate) fn is_whiteout(metadata: &Metadata) -> bool {
    metadata.file_type().is_char_device() && metadata.rdev() == 0
}

/// Whether a directory hides the entries of those below it. A link at the path's end is not followed.
pub(crate) fn is_opaque(directory: &Path) -> bool {
    MARKS.iter().any(|namespace| {
        let mut value = [0];
        lgetxattr(directory, format!("{namespace}.opaque"), &mut value).is_ok() && value == *b"y"
    })
}

fn needs_lower(path: &Path) -> bool {
    let has = |name: String| lgetxattr(path, name, &mut [0_u8; 0]).is_ok();
    MARKS.iter().any(|namespace| {
        has(format!("{namespace}.redirect")) || has(format!("{namespace}.metacopy"))
    })
}

/// `omitted` has relative paths. The container may change the directory meanwhile.
pub(crate) fn pack_upper(
    upper: &Path,
    omitted: &BTreeSet<PathBuf>,
    out: impl Write + Send,
) -> io::Result<Packed> {
    in_own_thread(|| {
        enter(&File::open(upper)?)?;
        let mut packer = Packer::new(out, Mounts::Included);
        let mut waiting = children(Path::new("/"), Path::new(""))?;
        while let Some((path, name)) = waiting.pop() {
            if needs_lower(&path) {
                return Ok(Packed::NeedsLower);
            }
            if omitted.contains(&name) {
                continue;
            }
            match add(&mut packer, &path, &name) {
                Ok(inner) => waiting.extend(inner),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        packer.finish().map(|()| Packed::Whole)
    })
}

fn add(
    packer: &mut Packer<impl Write>,
    path: &Path,
    name: &Path,
) -> io::Result<Vec<(PathBuf, PathBuf)>> {
    let metadata = fs::symlink_metadata(path)?;
    if is_whiteout(&metadata) {
        let mut marker = OsString::from(WHITEOUT);
        marker.push(name.file_name().unwrap_or_default());
        packer.add_empty(&name.with_file_name(marker))?;
        return Ok(Vec::new());
    }

    let inner = packer.add(path, name)?;
    if metadata.is_dir() && is_opaque(path) {
        packer.add_empty(&name.join(OPAQUE))?;
    }
    Ok(inner)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use nix::sys::stat::{Mode, SFlag, mknod};
    use rustix::fs::{XattrFlags, setxattr};

    use super::*;

    fn names(upper: &Path, omitted: &[&str]) -> Option<Vec<String>> {
        let (mut bytes, omitted) = (Vec::new(), omitted.iter().map(PathBuf::from).collect());
        let packed = pack_upper(upper, &omitted, &mut bytes).unwrap();
        let mut archive = tar::Archive::new(bytes.as_slice());
        let entries = archive.entries().unwrap();
        let names = entries.map(|it| it.unwrap().path().unwrap().display().to_string());
        (packed == Packed::Whole).then(|| names.collect())
    }

    #[test]
    #[ignore = "needs root"]
    fn the_marks_of_an_overlay_become_those_of_a_layer() {
        let top = tempfile::tempdir().unwrap();
        let upper = top.path();
        for directory in ["again", "init", "var"] {
            fs::create_dir(upper.join(directory)).unwrap();
        }
        fs::write(upper.join("again/new"), "x").unwrap();
        symlink("/etc", upper.join("link")).unwrap();
        mknod(&upper.join("var/gone"), SFlag::S_IFCHR, Mode::empty(), 0).unwrap();
        let mark = |path: &str, name: &str, value: &[u8]| {
            setxattr(upper.join(path), name, value, XattrFlags::empty()).unwrap();
        };
        mark("again", "trusted.overlay.opaque", b"y");

        let expected = [
            "again/",
            "again/.wh..wh..opq",
            "again/new",
            "link",
            "var/",
            "var/.wh.gone",
        ];
        assert_eq!(names(upper, &["init"]).unwrap(), expected);

        mark("again/new", "trusted.overlay.metacopy", b"");
        assert_eq!(names(upper, &[]), None);
    }
}
