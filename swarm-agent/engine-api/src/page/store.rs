//! The files of a page that stays on across restarts of the agent.
//!
//! | file | content |
//! |---|---|
//! | `page.json` | the [`Settings`], with the certificate's key |
//! | `page-sessions.json` | the sessions, with the digests of their secrets |

use std::{
    collections::BTreeSet,
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use swarm_disk::Survives;
use tracing::warn;

use super::{certificate::Pem, sessions::SavedSession};

const SETTINGS: &str = "page.json";
const SESSIONS: &str = "page-sessions.json";

/// All that opens the port again as it was.
#[derive(Serialize, Deserialize)]
pub(super) struct Settings {
    pub(super) listen: SocketAddr,
    /// `HOST[:PORT]` of a link that names none. If empty, it follows from `listen`.
    pub(super) address: String,
    /// The names under which the page replies.
    pub(super) hosts: BTreeSet<String>,
    pub(super) certificate: Option<Pem>,
}

/// The files of one opening of the port. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Store {
    directory: PathBuf,
    /// Whether sessions are saved. Its lock orders the writes.
    is_persistent: Arc<Mutex<bool>>,
}

impl Store {
    pub(super) fn new(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            is_persistent: Arc::default(),
        }
    }

    /// `None` if the page was not set to stay on. A damaged file is set aside.
    pub(super) async fn load(&self) -> io::Result<Option<(Settings, Vec<SavedSession>)>> {
        self.locked(|directory, is_persistent| {
            let Some(settings) = read(&directory.join(SETTINGS), "the page stays off")? else {
                return Ok(None);
            };
            let sessions = read(&directory.join(SESSIONS), "the page's sessions have ended")?;
            *is_persistent = true;
            Ok(Some((settings, sessions.unwrap_or_default())))
        })
        .await
    }

    pub(super) async fn save(&self, settings: Settings) -> io::Result<()> {
        self.locked(move |directory, is_persistent| {
            write(&directory.join(SETTINGS), &settings)?;
            *is_persistent = true;
            Ok(())
        })
        .await
    }

    /// `current` is called under the lock, so an older list never replaces a newer one. If the list
    /// cannot be written the file is removed, or a restart would undo a logout.
    pub(super) async fn save_sessions(
        &self,
        current: impl FnOnce() -> Vec<SavedSession> + Send + 'static,
    ) {
        let saved = self.locked(move |directory, is_persistent| {
            let path = directory.join(SESSIONS);
            if !*is_persistent {
                return Ok(());
            }
            write(&path, &current()).or_else(|error| remove(&path).and(Err(error)))
        });
        if let Err(error) = saved.await {
            warn!(%error, "cannot save the page's sessions; a restart of the agent ends them");
        }
    }

    pub(super) async fn clear(&self) -> io::Result<()> {
        self.locked(|directory, is_persistent| {
            *is_persistent = false;
            remove(&directory.join(SESSIONS))?;
            remove(&directory.join(SETTINGS))
        })
        .await
    }

    async fn locked<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path, &mut bool) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let store = self.clone();
        let thread = tokio::task::spawn_blocking(move || {
            work(&store.directory, &mut store.is_persistent.lock())
        });
        thread.await?
    }
}

fn read<T: DeserializeOwned>(path: &Path, consequence: &str) -> io::Result<Option<T>> {
    let content = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        content => content?,
    };
    let parsed = serde_json::from_slice(&content);
    let set_aside = |error: &serde_json::Error| swarm_disk::set_aside(path, error, consequence);
    Ok(parsed.inspect_err(set_aside).ok())
}

fn write(path: &Path, value: &impl Serialize) -> io::Result<()> {
    swarm_disk::replace(path, &serde_json::to_vec(value)?, 0o600, Survives::PowerCut)
}

fn remove(path: &Path) -> io::Result<()> {
    swarm_disk::remove(path)?;
    swarm_disk::sync_parent(path)
}

#[cfg(test)]
mod tests {
    use swarm_samples::{copy_release, distinct_samples, lost_from, releases_and_present};

    use super::*;

    fn write_release(directory: &Path) -> io::Result<()> {
        let settings: Settings = distinct_samples().unwrap().remove(0);
        let sessions: Vec<SavedSession> = distinct_samples().unwrap();
        write(&directory.join(SETTINGS), &settings)?;
        write(&directory.join(SESSIONS), &sessions)
    }

    #[tokio::test]
    async fn the_page_of_every_release_keeps_its_port_and_its_sessions() {
        let present = tempfile::tempdir().unwrap();
        for release in releases_and_present("page", present.path(), write_release).unwrap() {
            let copy = tempfile::tempdir().unwrap();
            copy_release(&release, copy.path()).unwrap();
            let (settings, sessions) = Store::new(copy.path()).load().await.unwrap().unwrap();
            assert_eq!(lost_from(&release.join(SETTINGS), &settings).unwrap(), None);
            assert_eq!(lost_from(&release.join(SESSIONS), &sessions).unwrap(), None);
        }
    }
}
