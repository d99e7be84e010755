//! The files of the bans: one for each shard, so that a single ban does not rewrite a long list.

use std::{collections::BTreeMap, fs};

use swarm_model::{bans::SHARDS, types::BanShard};

use super::{StateDir, StateError, make_dir, remove, write_json};

/// A list of bans, by the numbers of its shards.
pub(crate) type BanList = BTreeMap<u8, BanShard>;

/// Whose list it is.
#[derive(Clone, Copy, Debug)]
pub(crate) enum BanScope {
    /// The host's own. It stays when the host joins or leaves a swarm.
    Host,
    /// A copy of the swarm's, for a start without managers.
    Swarm,
    /// Bans for the swarm that were added without a quorum.
    Pending,
}

impl BanScope {
    const fn directory(self) -> &'static str {
        match self {
            Self::Host => "bans",
            Self::Swarm => "swarm-bans",
            Self::Pending => "pending-bans",
        }
    }
}

impl StateDir {
    /// The saved bans. A damaged shard is set aside.
    pub(crate) fn bans(&self, scope: BanScope) -> Result<BanList, StateError> {
        let consequence = match scope {
            BanScope::Host | BanScope::Pending => {
                "its bans are not enforced until they are added again"
            }
            BanScope::Swarm => "its bans are not enforced until a manager has sent them again",
        };
        let mut list = BanList::new();
        for number in 0..SHARDS {
            let name = format!("{}/{number}.json", scope.directory());
            let shard: Option<BanShard> = self.rebuildable(&name, consequence)?;
            list.extend(shard.map(|shard| (number, shard)));
        }
        Ok(list)
    }

    /// Replaces the file of a shard.
    pub(crate) fn save_bans(&self, scope: BanScope, shard: &BanShard) -> Result<(), StateError> {
        let directory = self.root.join(scope.directory());
        make_dir(&directory, 0o700)?;
        write_json(&directory.join(format!("{}.json", shard.number)), shard)
    }

    /// Removes the files of a list.
    pub(crate) fn forget_bans(&self, scope: BanScope) -> Result<(), StateError> {
        let directory = self.root.join(scope.directory());
        remove(&directory, |path| fs::remove_dir_all(path))
    }
}

#[cfg(test)]
mod tests {
    use std::{io, path::Path};

    use swarm_model::{time::Timestamp, types::Ban};
    use swarm_samples::{copy_release, releases_and_present};

    use super::*;

    #[test]
    fn the_bans_of_every_release_keep_their_ranges_and_ends() {
        let lists = [
            (BanScope::Host, 3, "203.0.113.0/24", Ban::FOREVER),
            (BanScope::Swarm, 5, "2001:db8::/48", Timestamp(7)),
        ];
        let lists = lists.map(|(scope, number, range, until)| {
            let range = range.parse().unwrap();
            let shard = BanShard {
                number,
                bans: vec![Ban { range, until }],
                ..BanShard::default()
            };
            (scope, shard)
        });
        let write = |directory: &Path| {
            let state = StateDir::at(directory);
            let mut lists = lists.iter();
            let saved = lists.try_for_each(|(scope, shard)| state.save_bans(*scope, shard));
            saved.map_err(io::Error::other)
        };
        let present = tempfile::tempdir().unwrap();
        for release in releases_and_present("bans", present.path(), write).unwrap() {
            let copy = tempfile::tempdir().unwrap();
            copy_release(&release, copy.path()).unwrap();
            for (scope, shard) in &lists {
                let read = StateDir::at(copy.path()).bans(*scope).unwrap();
                assert_eq!(read, BanList::from([(shard.number, shard.clone())]));
            }
        }
    }
}
