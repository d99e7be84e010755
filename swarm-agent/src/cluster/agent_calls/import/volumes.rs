//! Copies a volume between the engines, as far as [`swarm_model::import::Verdict`] allows.

use std::{collections::BTreeMap, io, path::PathBuf, sync::Arc};

use anyhow::{Context as _, bail, ensure};
use swarm_agent_executor::{NewVolume, Status, Volume, rules::uses_volume};
use swarm_api::volume::{ANONYMOUS, Volume as DockerVolume, VolumeCreate};
use swarm_model::{
    import::{Side, Verdict, aside_prefix},
    labels::table::{IMPORT_FROM, IMPORT_REPLACED},
    types::{VolumeDriver, is_plugin_named},
};
use tokio::task::spawn_blocking;

use super::{
    Importer, Progress,
    copy::{Copies, exchange, has_record},
};

type Map = BTreeMap<String, String>;

/// The two names of a volume. They differ if Docker's is anonymous.
#[derive(Clone, Copy, Debug)]
pub(super) struct Names<'a> {
    pub(super) docker: &'a str,
    pub(super) own: &'a str,
}

impl<'a> Names<'a> {
    pub(super) fn same(name: &'a str) -> Self {
        Self {
            docker: name,
            own: name,
        }
    }

    fn of(self, side: Side) -> &'a str {
        match side {
            Side::Docker => self.docker,
            Side::Own => self.own,
        }
    }
}

/// What the engines have of one volume.
#[derive(Debug)]
pub(super) struct Pair {
    pub(super) docker: Option<DockerVolume>,
    pub(super) own: Option<Volume>,
}

impl Pair {
    pub(super) fn driver(&self) -> VolumeDriver {
        let docker = self.docker.as_ref().map(|it| it.driver.clone().into());
        let own = || Some(self.own.as_ref()?.driver.clone());
        docker.or_else(own).unwrap_or_default()
    }

    pub(super) fn is_global(&self) -> bool {
        let docker = self.docker.as_ref().map(|it| it.scope == "global");
        docker.unwrap_or_else(|| self.own.as_ref().is_some_and(|it| it.is_global))
    }

    pub(super) fn options(&self) -> Map {
        let docker = self
            .docker
            .as_ref()
            .map(|it| it.options.clone().unwrap_or_default());
        let own = || Some(self.own.as_ref()?.options.clone());
        docker.or_else(own).unwrap_or_default()
    }

    /// Otherwise both engines mount the same files, or a plugin has them.
    pub(super) fn has_files(&self) -> bool {
        self.driver().makes_directory(&self.options())
    }

    /// Whether both engines have the name, and ours does not stand for Docker's.
    pub(super) fn clashes(&self) -> bool {
        let own = self.own.as_ref().filter(|_| self.docker.is_some());
        own.is_some_and(|it| {
            // An engine may have found the volume in its plugin, and not know the options.
            let is_unknown =
                !it.driver.is_local() && (it.options.is_empty() || self.options().is_empty());
            !is_plugin_named(it.driver.name(), self.driver().name())
                || (it.options != self.options() && !is_unknown)
                || (self.has_files() && !is_copy(it))
        })
    }

    fn has(&self, side: Side) -> bool {
        match side {
            Side::Docker => self.docker.is_some(),
            Side::Own => self.own.is_some(),
        }
    }

    fn labels(&self, side: Side) -> Map {
        let labels = match side {
            Side::Docker => self.docker.as_ref().and_then(|it| it.labels.clone()),
            Side::Own => self.own.as_ref().map(|it| it.labels.clone()),
        };
        labels.unwrap_or_default()
    }
}

fn is_copy(own: &Volume) -> bool {
    own.labels.contains_key(IMPORT_FROM) || has_record(own)
}

impl Importer {
    pub(super) async fn pair(&self, names: Names<'_>) -> anyhow::Result<Pair> {
        let mut own = self.executor.volumes().await?.into_iter();
        let local = own.find(|volume| volume.name == names.own);
        Ok(Pair {
            docker: self.dockerd.volume(names.docker).await?,
            own: local.or_else(|| self.executor.plugin_volumes()?.recorded(names.own)),
        })
    }

    pub(super) fn copies(&self, pair: &Pair) -> Copies {
        Copies {
            docker: pair.docker.as_ref().map(|it| PathBuf::from(&it.mountpoint)),
            own: pair.own.as_ref().map(|it| it.mountpoint.clone()),
            temporary: self.options.state_dir.clone(),
        }
    }

    pub(super) async fn copy_volume(
        &self,
        names: Names<'_>,
        to: Side,
        is_last: bool,
        progress: Progress,
    ) -> anyhow::Result<()> {
        let lock = Arc::new(Arc::clone(&self.copying).lock_owned().await);
        let pair = self.pair(names).await?;
        ensure!(pair.has(to.other()), "there is no local volume to copy");
        ensure!(!pair.clashes(), "both engines have a volume of this name");
        if !pair.has_files() {
            return self.create_copy(names, to, &pair).await;
        }
        self.check_unused(names, to).await?;
        if is_last {
            self.check_unused(names, to.other()).await?;
        }
        let copies = self.copies(&pair);
        let compared = copies.clone();
        let before = spawn_blocking(move || compared.compare()).await??;
        match before.verdict(to) {
            Verdict::Keep => return Ok(()),
            Verdict::Conflict => bail!("it has changed in both engines since the last copy"),
            Verdict::SetAside | Verdict::Unrecorded => {
                self.set_aside(names.of(to), to, &copies).await?;
            }
            Verdict::Copy if pair.has(to) => {}
            Verdict::Copy => {
                if to == Side::Docker {
                    // Without a record, a volume that began here would clash with its own copy.
                    copies.begin(to, &before)?;
                }
                self.create_copy(names, to, &pair).await?;
            }
        }
        let copies = self.copies(&self.pair(names).await?);
        let (copied, held) = (copies.clone(), Arc::clone(&lock));
        let passed = spawn_blocking(move || {
            let _lock = held;
            let mut report = |bytes| progress.send(bytes).map_err(io::Error::other);
            copied.pass(to, &before, is_last, &mut report)
        });
        let passed = passed.await?;
        if let Err(error) = self.check_unused(names, to).await {
            // The record would take what that container has written for a part of the copy.
            copies.begin(to, &before)?;
            return Err(error);
        }
        Ok(passed?)
    }

    pub(super) async fn discard_changes(&self, name: &str) -> anyhow::Result<()> {
        let lock = Arc::clone(&self.copying).lock_owned().await;
        let pair = self.pair(Names::same(name)).await?;
        if pair.has_files() && pair.own.as_ref().is_some_and(is_copy) {
            let copies = self.copies(&pair);
            spawn_blocking(move || {
                let _lock = lock;
                copies.discard()
            })
            .await??;
        }
        Ok(())
    }

    /// A destination that exists stays as it is.
    async fn create_copy(&self, names: Names<'_>, to: Side, pair: &Pair) -> anyhow::Result<()> {
        let mut labels = pair.labels(to.other());
        if to == Side::Own {
            labels.insert(IMPORT_FROM.to_owned(), "docker".to_owned());
        }
        if names.docker != names.own {
            labels.remove(ANONYMOUS); // or `volume prune` would remove it
        }
        let driver = pair.driver();
        let created = self.create(names.of(to), to, &driver, labels, pair.options());
        created.await.map(drop)
    }

    /// Returns its data directory.
    async fn create(
        &self,
        name: &str,
        side: Side,
        driver: &VolumeDriver,
        labels: Map,
        options: Map,
    ) -> anyhow::Result<PathBuf> {
        if side == Side::Own {
            let (labels, options) = (&labels, &options);
            let created = match driver {
                VolumeDriver::Local => self.executor.create_volume(name, labels, options).await?,
                VolumeDriver::Plugin(plugin) => {
                    let plugins = self.executor.plugin_volumes().context("no plugins")?;
                    let new = NewVolume {
                        plugin,
                        name,
                        labels,
                        options,
                        task: None,
                    };
                    plugins.create(new).await?.0
                }
            };
            return Ok(created.mountpoint);
        }
        let request = VolumeCreate {
            name: name.to_owned(),
            driver: driver.name().to_owned(),
            driver_opts: options,
            labels,
            ..VolumeCreate::default()
        };
        Ok(self
            .dockerd
            .create_volume(&request)
            .await?
            .mountpoint
            .into())
    }

    /// Gives the content of a volume to a new one of the same engine.
    async fn set_aside(&self, name: &str, side: Side, copies: &Copies) -> anyhow::Result<()> {
        let mut number = 1_u64;
        let aside = loop {
            let aside = format!("{}{number}", aside_prefix(name));
            if !self.pair(Names::same(&aside)).await?.has(side) {
                break aside;
            }
            number += 1;
        };
        let labels = [(IMPORT_REPLACED.to_owned(), name.to_owned())].into();
        let created = self.create(&aside, side, &VolumeDriver::Local, labels, Map::new());
        let data = created.await?;
        let exchanged = exchange(copies.data(side)?, &data);
        exchanged.with_context(|| format!("cannot set its content aside as {aside}"))?;
        tracing::warn!(
            volume = name,
            engine = ?side,
            kept_as = aside,
            "the import replaces a volume that may have data of its own; its content is kept"
        );
        Ok(())
    }

    async fn check_unused(&self, names: Names<'_>, side: Side) -> anyhow::Result<()> {
        let volume = names.of(side);
        let user = if side == Side::Docker {
            let mut running = self.dockerd.containers().await?.into_iter();
            let user = running.find(|it| it.volumes.values().any(|name| name == volume));
            user.map(|it| format!("Docker's container {}", it.name))
        } else {
            let all = self.executor.list().await?.into_iter();
            let mut running = all.filter(|it| matches!(it.status, Status::Running { .. }));
            let user = running.find(|it| uses_volume(&it.spec, volume));
            user.map(|it| format!("the container {}", it.name))
        };
        user.map_or(Ok(()), |user| bail!("{user} runs with it"))
    }
}
