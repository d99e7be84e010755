//! The user that the manager runs as. Whoever shares it can read the CA's key and every secret, so
//! it is never one that containers or other daemons use, such as `nobody`.

use std::{
    fs, io,
    ops::Range,
    os::unix::{
        fs::{MetadataExt as _, lchown},
        process::CommandExt as _,
    },
    path::Path,
    process::Command,
};

use nix::{
    errno::Errno,
    sys::prctl,
    unistd::{Gid, Group, Uid, User, setgid, setgroups, setuid},
};
use rustix::thread::{CapabilitySet, CapabilitySets, capabilities, set_capabilities};

/// The user that the package makes.
const DEFAULT_NAME: &str = "swarm-manager";
/// Numbers that neither distributions nor systemd give out (systemd's `UIDS-GIDS.md`).
const UNASSIGNED: Range<u32> = 61_000..61_184;

/// A user and its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ManagerUser {
    pub(super) uid: u32,
    pub(super) gid: u32,
}

impl ManagerUser {
    /// The user with this name or number, or the default one; `None` if there is no such user.
    pub(super) fn find(named: Option<&str>) -> Option<Self> {
        let both = |id| Self { uid: id, gid: id };
        let known = User::from_name(named.unwrap_or(DEFAULT_NAME))
            .ok()
            .flatten();
        let known = known.map(|user| Self {
            uid: user.uid.as_raw(),
            gid: user.gid.as_raw(),
        });
        known.or_else(|| match named {
            Some(number) => number.parse().ok().map(both),
            None => UNASSIGNED.clone().find(|id| is_unused(*id)).map(both),
        })
    }

    /// Has a command run as this user, unable to gain privileges.
    pub(super) fn run_as(self, command: &mut Command) {
        #[expect(
            unsafe_code,
            reason = "the standard library has no other way to call prctl and capset"
        )]
        // SAFETY: only system calls, which allocate nothing and take no lock.
        unsafe {
            command.pre_exec(move || self.switch_to());
        }
    }

    /// The binary may be in a directory that only root can enter, so `CAP_DAC_OVERRIDE` is kept
    /// for the path lookup of `execve`. That call then drops it: the user is not root, and the
    /// inheritable and ambient sets are empty (capabilities(7)).
    fn switch_to(self) -> io::Result<()> {
        prctl::set_no_new_privs()?;
        prctl::set_keepcaps(true)?;
        match setgroups(&[]) {
            Ok(()) | Err(Errno::EPERM) => {} // a user namespace may forbid it
            Err(error) => return Err(error.into()),
        }
        setgid(Gid::from_raw(self.gid))?;
        setuid(Uid::from_raw(self.uid))?;
        if self.uid == 0 {
            return Ok(());
        }
        let kept = capabilities(None)?.permitted & CapabilitySet::DAC_OVERRIDE;
        let sets = CapabilitySets {
            effective: kept,
            permitted: kept,
            inheritable: CapabilitySet::empty(),
        };
        Ok(set_capabilities(None, sets)?)
    }

    /// Makes a directory and all that is in it this user's. Links are not followed, and the
    /// directory comes first, so that its former owner can no longer change what is below.
    pub(super) fn take_over(self, path: &Path) -> io::Result<()> {
        let found = match fs::symlink_metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            found => found?,
        };
        if (found.uid(), found.gid()) != (self.uid, self.gid) {
            lchown(path, Some(self.uid), Some(self.gid))?;
        }
        if found.is_dir() {
            for entry in fs::read_dir(path)? {
                self.take_over(&entry?.path())?;
            }
        }
        Ok(())
    }
}

fn is_unused(id: u32) -> bool {
    matches!(User::from_uid(Uid::from_raw(id)), Ok(None))
        && matches!(Group::from_gid(Gid::from_raw(id)), Ok(None))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_named_or_numbered_and_the_default_is_shared_with_no_other() {
        let found = |named| ManagerUser::find(named).map(|user| (user.uid, user.gid));
        assert_eq!(found(Some("root")), Some((0, 0)));
        assert_eq!(found(Some("4242")), Some((4242, 4242)));
        assert_eq!(found(Some("no-such-user")), None);
        let (uid, _) = found(None).unwrap();
        let name = User::from_uid(uid.into()).unwrap().map(|user| user.name);
        assert!(name.is_none_or(|name| name == DEFAULT_NAME));
    }

    #[test]
    #[ignore = "needs root"]
    fn state_changes_its_owner_without_following_links() {
        let dir = tempfile::tempdir().unwrap();
        let (state, outside) = (dir.path().join("state"), dir.path().join("outside"));
        fs::create_dir_all(state.join("snapshots")).unwrap();
        fs::write(state.join("snapshots/1"), "").unwrap();
        fs::write(&outside, "").unwrap();
        std::os::unix::fs::symlink(&outside, state.join("link")).unwrap();
        let owner = |path: &Path| fs::metadata(path).unwrap().uid();
        let before = owner(&outside);
        let user = ManagerUser::find(Some("4242")).unwrap();
        user.take_over(&state).unwrap();
        assert_eq!(owner(&state.join("snapshots/1")), 4242);
        assert_eq!(owner(&outside), before);
    }
}
