//! The survey of a small volume, and the inotify watches that report its next change.

use std::{collections::BTreeMap, fs, io, os::fd::AsFd as _, path::Path};

use nix::{
    errno::Errno,
    sys::inotify::{AddWatchFlags, InitFlags, Inotify, InotifyEvent, WatchDescriptor},
};
use parking_lot::Mutex;
use swarm_agent_copier as copier;
use swarm_model::types::Watch;
use tokio::io::{Interest, unix::AsyncFd};

use super::{Jobs, error::JobError};

/// A watch ends with its first event, so a busy volume causes few.
const EVENTS: AddWatchFlags = AddWatchFlags::IN_MODIFY
    .union(AddWatchFlags::IN_ATTRIB)
    .union(AddWatchFlags::IN_CREATE)
    .union(AddWatchFlags::IN_DELETE)
    .union(AddWatchFlags::IN_MOVE)
    .union(AddWatchFlags::IN_DELETE_SELF)
    .union(AddWatchFlags::IN_ONESHOT)
    .union(AddWatchFlags::IN_ONLYDIR)
    .union(AddWatchFlags::IN_DONT_FOLLOW);

/// The watched directories of all volumes.
#[derive(Debug)]
pub(crate) struct Watches {
    /// Without an instance every survey fails, and no volume counts as quiet.
    inotify: Result<Inotify, Errno>,
    volumes: Mutex<BTreeMap<WatchDescriptor, String>>,
}

impl Watches {
    pub(crate) fn new() -> Self {
        Self {
            inotify: Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC),
            volumes: Mutex::default(),
        }
    }

    /// Calls `changed` with the name of each volume that changes. Returns only with an error.
    pub(crate) async fn follow(&self, changed: impl Fn(String)) -> io::Result<()> {
        let inotify = self.inotify()?;
        #[expect(
            deprecated,
            reason = "the successor is unsafe; the descriptor is borrowed for longer than it is polled"
        )]
        let descriptor = AsyncFd::with_interest(inotify.as_fd(), Interest::READABLE)?;

        loop {
            let read = descriptor.async_io(Interest::READABLE, |_| Ok(inotify.read_events()?));
            for event in read.await? {
                self.volumes_of(&event).into_iter().for_each(&changed);
            }
        }
    }

    fn inotify(&self) -> io::Result<&Inotify> {
        self.inotify.as_ref().map_err(|errno| (*errno).into())
    }

    /// Any watch may have ended if the kernel has dropped events.
    fn volumes_of(&self, event: &InotifyEvent) -> Vec<String> {
        let mut volumes = self.volumes.lock();
        if event.mask.contains(AddWatchFlags::IN_Q_OVERFLOW) {
            return std::mem::take(&mut *volumes).into_values().collect();
        }
        Vec::from_iter(volumes.remove(&event.wd))
    }

    fn add(&self, volume: &str, directory: &Path) -> io::Result<()> {
        // The lock comes first, or the event could be read before its volume is known.
        let mut volumes = self.volumes.lock();
        let descriptor = self.inotify()?.add_watch(directory, EVENTS)?;
        volumes.insert(descriptor, volume.to_owned());
        Ok(())
    }

    /// Watches each directory before it lists it. Returns false as soon as a limit is exceeded.
    fn add_tree(&self, volume: &str, root: &Path) -> io::Result<bool> {
        let mut unlisted = vec![root.to_owned()];
        let mut files = 0;
        let mut bytes = 0;

        while let Some(directory) = unlisted.pop() {
            self.add(volume, &directory)?;
            for entry in fs::read_dir(&directory)? {
                let entry = entry?;
                let metadata = match entry.metadata() {
                    // The directory's watch reports the removal.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                    metadata => metadata?,
                };

                files += 1;
                if metadata.is_dir() {
                    unlisted.push(entry.path());
                } else {
                    bytes = metadata.len().saturating_add(bytes);
                }
                if files > Watch::MAX_FILES || bytes > Watch::MAX_BYTES {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}

impl Jobs {
    /// Returns the fingerprint of a volume, unless that is too large. Blocks.
    pub(super) fn survey(&self, name: &str) -> Result<Option<u64>, JobError> {
        let volume = self.volume(name)?;
        if !self.watches.add_tree(name, &volume.mountpoint)? {
            return Ok(None);
        }

        let fingerprint = copier::fingerprint(&volume.mountpoint, volume.directory())?;
        Ok(Some(fingerprint.files))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::{sync::mpsc, time::timeout};

    use super::*;

    #[tokio::test]
    async fn a_write_in_a_subdirectory_is_reported_after_each_survey() {
        let volume = tempfile::tempdir().unwrap();
        let file = volume.path().join("certificates/acme.json");
        fs::create_dir(file.parent().unwrap()).unwrap();
        let watches = Watches::new();
        let (sender, mut changed) = mpsc::unbounded_channel();

        let writes = async {
            for content in ["first", "second"] {
                assert!(watches.add_tree("acme", volume.path()).unwrap());
                fs::write(&file, content).unwrap();
                assert_eq!(changed.recv().await.unwrap(), "acme");
            }
        };
        tokio::select! {
            failure = watches.follow(|name| sender.send(name).unwrap()) => panic!("{failure:?}"),
            done = timeout(Duration::from_secs(30), writes) => done.unwrap(),
        }
    }

    #[test]
    fn a_volume_is_small_up_to_16_mib_and_256_files() {
        let volume = tempfile::tempdir().unwrap();
        let watches = Watches::new();
        let is_small = || watches.add_tree("data", volume.path()).unwrap();
        let create = |name: u64| fs::File::create(volume.path().join(name.to_string())).unwrap();

        for name in 1..Watch::MAX_FILES {
            create(name);
        }
        create(0).set_len(Watch::MAX_BYTES).unwrap();
        assert!(is_small());

        create(0).set_len(Watch::MAX_BYTES + 1).unwrap();
        assert!(!is_small());

        create(0);
        create(Watch::MAX_FILES);
        assert!(!is_small());
    }
}
