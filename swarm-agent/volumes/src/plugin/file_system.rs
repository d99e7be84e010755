//! The file system that a plugin has mounted.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::mount::{MsFlags, mount};
use swarm_executor_base::Error;
use swarm_executor_base::sys::dir_tree::descriptor_path;
use swarm_executor_base::sys::file_system::{COPY_TIMEOUT, FileSystem, RESPONSE_TIMEOUT};
use swarm_model::types::VolumeDriver;

use super::{PluginVolumes, error_of};
use crate::Volume;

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

    /// Does `work` in the volume, one at a time. It goes on if this future is dropped.
    pub async fn work_in<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Volume) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let (own, Volume { name, driver, .. }) = (self.clone(), &self.volume);
        let files = FileSystem::named(name, self.path());
        let done = files.call(COPY_TIMEOUT, move || {
            let done = work(&own.volume);
            // The runtime asks next, and could not be killed while it waits for the reply.
            let _replies = (
                own.directory.metadata(),
                rustix::fs::fstatfs(&own.directory),
            );
            done.map_err(io::Error::other)
        });
        done.await
            .flatten()
            .map_err(|error| failed(driver.name(), name, &error))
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
        let opened = FileSystem::at(path)
            .call(RESPONSE_TIMEOUT, move || File::open(directory))
            .await;
        let opened = opened.map_err(|error| failed(plugin, name, &error))?;
        let directory = opened.map_err(|error| {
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
}

fn failed(plugin: &str, name: &str, error: &io::Error) -> Error {
    error_of("mount", name, format!("plugin {plugin}: {error}"))
}
