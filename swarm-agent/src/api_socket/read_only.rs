//! The read-only socket, `read-only/swarm.sock` in the run directory.
//!
//! Any user may connect to the socket, so that a proxy whose container has it mounted need not run
//! as root. On the host, its directory admits only those who may use the main socket.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::{
        fs::{FileTypeExt as _, PermissionsExt as _, chown},
        net::UnixListener,
    },
};

use super::keeper::{self, Place, Reply};
use crate::config::Options;

/// Takes the socket from its keeper, or makes a new one. It has a keeper with systemd too, because an
/// upgrade cannot add a socket to a unit without replacing the main one.
pub(super) fn open(options: &Options, group: u32) -> io::Result<UnixListener> {
    let place = Place {
        directory: options.run_dir.join("read-only"),
        control: options.run_dir.join("read-only-keeper.sock"),
    };
    fs::create_dir_all(&place.directory)?;
    chown(&place.directory, Some(0), Some(group))?;
    fs::set_permissions(&place.directory, Permissions::from_mode(0o750))?;
    let path = place.directory.join("swarm.sock");
    let is_there = fs::symlink_metadata(&path).is_ok_and(|file| file.file_type().is_socket());
    if is_there && let Reply::Socket(listener, attached) = keeper::request_socket(&place)? {
        keeper::supervise(&place, &listener, Some(attached))?;
        return Ok(listener);
    }
    // A container may have the whole directory mounted, and could put a link in the socket's place
    // before its mode is set.
    let new = options.run_dir.join("read-only.new");
    swarm_disk::remove(&new)?;
    let listener = UnixListener::bind(&new)?;
    fs::set_permissions(&new, Permissions::from_mode(0o666))?;
    fs::rename(&new, &path)?;
    keeper::supervise(&place, &listener, None)?;
    Ok(listener)
}
