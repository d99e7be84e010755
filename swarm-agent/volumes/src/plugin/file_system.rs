//! The file system that a plugin has mounted. A system call on one that has frozen cannot be
//! cancelled, so each has a thread that can be left behind. It is not one of the runtime, whose end
//! would wait for it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::mount::{MsFlags, mount};
use swarm_executor_base::Error;
use swarm_executor_base::sys::{dir_tree::descriptor_path, keyed_lock::KeyedLock};
use swarm_model::types::VolumeDriver;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::{PluginVolumes, error_of};
use crate::Volume;

/// How long the file system may take to respond.
const TIMEOUT: Duration = Duration::from_secs(30);
const PROBE_PERIOD: Duration = Duration::from_secs(1);

/// The directory that a plugin has mounted.
#[derive(Clone, Debug)]
pub struct Source {
    directory: Arc<File>,
    /// Its mount point leads to `directory`, even if the plugin has unmounted that.
    volume: Volume,
}

impl Source {
    /// Valid as long as this is.
    pub fn path(&self) -> &Path {
        &self.volume.mountpoint
    }

    /// Binds it on a directory, and returns that as a volume. The file system is not asked.
    pub fn bind(&self, point: PathBuf) -> Result<Volume, Error> {
        const NONE: Option<&str> = None;
        let (source, tree) = (Some(self.path()), MsFlags::MS_REC);
        let bound = mount(source, &point, NONE, MsFlags::MS_BIND | tree, NONE);
        // Or the end of this mount would also unmount what the plugin has below its own.
        bound
            .and_then(|()| mount(NONE, &point, NONE, MsFlags::MS_SLAVE | tree, NONE))
            .map_err(|errno| Error::file("mount a volume on", &point)(errno.into()))?;
        Ok(Volume::unnamed(point, &BTreeMap::new()))
    }
}

impl PluginVolumes {
    pub(super) async fn open_source(
        &self,
        plugin: &str,
        name: &str,
        path: &Path,
    ) -> Result<Source, Error> {
        // With the dot it fails for anything else, and never waits for the writer of a FIFO.
        let directory = path.join(".");
        let opening = detached(&self.0.probes, name, move || File::open(directory));
        let opened = timeout(TIMEOUT, opening).await;
        let opened = opened.map_err(|_| frozen(plugin, name))?;
        let directory = opened.flatten().map_err(|error| {
            let reason = format!("plugin {plugin}: cannot open {}: {error}", path.display());
            error_of("mount", name, reason)
        })?;
        let volume = Volume {
            name: name.to_owned(),
            driver: VolumeDriver::Plugin(plugin.to_owned()),
            mountpoint: descriptor_path(&directory),
            ..self.recorded(name).unwrap_or_default()
        };
        let directory = Arc::new(directory);
        Ok(Source { directory, volume })
    }

    /// Does `work` in a volume, one at a time. It goes on if this future is dropped.
    pub async fn work_in<T: Send + 'static>(
        &self,
        source: &Source,
        work: impl FnOnce(&Volume) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let (own, Volume { name, driver, .. }) = (source.clone(), &source.volume);
        let done = detached(&self.0.work, name, move || {
            let done = work(&own.volume);
            // The runtime asks next, and could not be killed while it waits for the reply.
            let _replies = (
                own.directory.metadata(),
                rustix::fs::fstatfs(&own.directory),
            );
            done.map_err(io::Error::other)
        });
        let plugin = driver.name();
        let failed = |error| error_of("mount", name, format!("plugin {plugin}: {error}"));
        done.await.flatten().map_err(failed)
    }

    /// Returns when the file system of a volume, which is at `path`, has ceased to respond.
    pub async fn until_frozen(&self, plugin: &str, name: &str, path: &Path) -> Error {
        loop {
            sleep(PROBE_PERIOD).await;
            let path = path.to_owned();
            // The kernel does not cache this call.
            let probe = detached(&self.0.probes, name, move || {
                rustix::fs::statfs(&path).is_ok()
            });
            if timeout(TIMEOUT, probe).await.is_err() {
                return frozen(plugin, name);
            }
        }
    }
}

fn frozen(plugin: &str, name: &str) -> Error {
    let reason = format!("plugin {plugin}: its file system has not responded for {TIMEOUT:?}");
    error_of("mount", name, reason)
}

/// The thread holds the volume's lock, so repeated starts on a frozen one add no threads.
async fn detached<T: Send + 'static>(
    locks: &KeyedLock,
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let alone = locks.lock(name).await;
    let (sender, done) = oneshot::channel();
    std::thread::Builder::new().spawn(move || {
        drop(sender.send(work()));
        drop(alone);
    })?;
    done.await.map_err(io::Error::other)
}
