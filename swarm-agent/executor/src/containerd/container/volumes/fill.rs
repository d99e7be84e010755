//! Fills an empty volume from a container's image.

use swarm_model::types::{Mount, VolumeMount};

use crate::containerd::container::rootfs::Root;
use crate::{Error, Volume};

/// The operation in an error of filling a volume.
pub(in crate::containerd::container) const COPY: &str = "copy the image's content to";

/// Gives the part of a volume that a container sees what the image has there, if it is empty.
pub(in crate::containerd::container) fn fill(
    volume: &Volume,
    mount: &Mount,
    wanted: &VolumeMount,
    image: &Root,
) -> Result<(), Error> {
    let data = Root::open(&volume.mountpoint)?;
    let part = Some(wanted.subpath.as_str()).filter(|part| !part.is_empty());
    let filled = || {
        let source = (!wanted.no_copy).then(|| image.directory(&mount.target));
        let source = source.transpose()?.flatten();
        let seen = data.directory(part.unwrap_or("."))?;
        seen.map_or(Ok(()), |seen| volume.fill(&seen, source.as_ref()))
    };
    filled().map_err(Error::file(COPY, &volume.mountpoint))
}
