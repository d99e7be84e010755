//! The link that gives the API socket Docker's path, which clients and applications expect.

use std::{fs, io, os::unix::fs::symlink, path::Path};

use tracing::{info, warn};

/// Makes `link` lead to `socket`, unless something else is there. A dockerd that starts later
/// replaces the link with its own socket.
pub(crate) fn provide(link: &Path, socket: &Path) {
    let made = std::path::absolute(socket).and_then(|socket| match symlink(&socket, link) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            Ok(fs::read_link(link).is_ok_and(|target| target == socket))
        }
        made => made.map(|()| true),
    });
    let link = link.display();
    match made {
        Ok(true) => info!(%link, "the Engine API is also at Docker's path"),
        Ok(false) => info!(%link, "Docker's path belongs to another engine, and stays as it is"),
        Err(error) => warn!(%link, %error, "cannot link Docker's path to the API socket"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_link_is_made_where_no_other_engine_has_the_path() {
        let directory = tempfile::tempdir().unwrap();
        let [free, taken, socket] = ["free", "taken", "ours"].map(|it| directory.path().join(it));
        fs::write(&taken, "dockerd").unwrap();
        for link in [&free, &free, &taken] {
            provide(link, &socket);
        }
        assert_eq!(fs::read_link(free).unwrap(), socket);
        assert_eq!(fs::read_to_string(taken).unwrap(), "dockerd");
    }
}
