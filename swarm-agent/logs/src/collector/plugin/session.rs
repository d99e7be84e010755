//! Begins and ends the streams of one container's run. It has one at a time.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use swarm_agent_plugin::{Error, Kind, Plugin};
use swarm_executor_base::sys::random::random;
use tokio::runtime;

use super::config::Config;
use super::fifo::{self, Writer};
use crate::collector::protocol::Failure;

pub(super) const START_TIMEOUT: Duration = Duration::from_secs(10);
/// With the 8 seconds for the last lines, it stays below the 12 after which containerd kills a shim.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Session {
    config: Config,
    /// Not held during a call.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    stream: Option<Stream>,
    has_ended: bool,
}

#[derive(Clone)]
struct Stream {
    plugin: Plugin,
    /// The FIFO's path for the plugin.
    file: String,
    on_host: PathBuf,
    /// As with dockerd, the plugin sees the stream's end only after `StopLogging`.
    fifo: Arc<File>,
}

impl Session {
    pub(super) fn new(config: Config) -> Self {
        Self {
            config,
            state: Mutex::default(),
        }
    }

    /// Ends the earlier stream, and begins one with a new FIFO: a plugin refuses a path that it
    /// already has.
    pub(super) fn start(&self) -> Result<Writer, Failure> {
        self.stop();
        let failed = |error: Error| Failure::Temporary(error.to_string());
        let plugin = block_on(self.config.location.get(Kind::Log))?.map_err(failed)?;
        let stream = self.add_stream(plugin)?;
        let request = json!({"File": stream.file, "Info": self.config.info});
        if let Err(error) = stream.call("LogDriver.StartLogging", &request, START_TIMEOUT)? {
            // After any other error the plugin may have the stream, and gets `StopLogging`.
            if error.is_absent() || matches!(error, Error::Failed { .. }) {
                self.remove_stream();
            }
            return Err(failed(error));
        }
        Ok(Writer::new(stream.fifo))
    }

    /// Ends the stream, and lets no other begin.
    pub(super) fn end(&self) {
        self.state().has_ended = true;
        self.stop();
    }

    fn stop(&self) {
        let Some(stream) = self.state().stream.clone() else {
            return;
        };
        // A plugin that fails this call still sees the end of the FIFO.
        let request = json!({"File": stream.file});
        drop(stream.call("LogDriver.StopLogging", &request, STOP_TIMEOUT));
        self.remove_stream();
    }

    fn add_stream(&self, plugin: Plugin) -> io::Result<Stream> {
        let name = hex::encode(random::<32>()?);
        let (inside, outside) = self.config.location.log_directory();
        let (file, on_host) = (inside.join(&name), outside.join(&name));
        let mut state = self.state();
        if state.has_ended {
            return Err(io::Error::other("the container has ended"));
        }
        let opened = fifo::create(&on_host).and_then(|()| fifo::open(&on_host));
        let opened = opened.map_err(|error| {
            drop(fs::remove_file(&on_host));
            let (name, path) = (plugin.name(), on_host.display());
            io::Error::other(format!("plugin {name}: cannot create {path}: {error}"))
        })?;
        let stream = Stream {
            plugin,
            file: file.display().to_string(),
            on_host,
            fifo: Arc::new(opened),
        };
        Ok(state.stream.insert(stream).clone())
    }

    fn remove_stream(&self) {
        if let Some(stream) = self.state().stream.take() {
            // It is gone if a managed plugin has restarted.
            drop(fs::remove_file(stream.on_host));
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Stream {
    fn call(
        &self,
        method: &'static str,
        request: &Value,
        timeout: Duration,
    ) -> io::Result<Result<IgnoredAny, Error>> {
        block_on(self.plugin.call(method, request, timeout))
    }
}

/// Calls are rare, so the shim keeps no runtime between them.
fn block_on<T>(work: impl Future<Output = T>) -> io::Result<T> {
    let mut builder = runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build()?;
    let output = runtime.block_on(work);
    // A lookup of a host name may outlast the call's timeout.
    runtime.shutdown_background();
    Ok(output)
}
