//! The network and IPAM plugin `plugins/network.py` on a host of a lab.

use std::{
    fs::{self, File},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::{Child, Stdio},
};

use anyhow::Context as _;
use serde_json::Value;
use swarm_testkit::{lab::Host, plugin::Call, wait};

use crate::CONVERGE_TIMEOUT;

/// A running plugin. Dropping it kills it and removes its socket.
#[derive(Debug)]
pub struct NetworkPlugin {
    process: Child,
    socket: PathBuf,
    calls: PathBuf,
}

impl NetworkPlugin {
    /// Starts it under a name, with options of `network.py`, and waits until it listens.
    pub fn start(host: &Host, name: &str, options: &[&str]) -> anyhow::Result<Self> {
        let file = |ending: &str| host.plugin_dir().join(format!("{name}.{ending}"));
        let (socket, calls, log) = (file("sock"), file("calls"), file("log"));
        File::create(&calls)?;
        let process = (host.netns().command("python-with-docker-plugin"))
            .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("plugins/network.py"))
            .args([&socket, &calls])
            .args(options)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&log)?)
            .spawn()
            .context("cannot start python-with-docker-plugin")?;
        let plugin = Self {
            process,
            socket,
            calls,
        };
        let connect = || Ok(UnixStream::connect(&plugin.socket)?);
        wait::until("the plugin to listen", CONVERGE_TIMEOUT, connect)
            .with_context(|| fs::read_to_string(log).unwrap_or_default())?;
        Ok(plugin)
    }

    pub fn socket(&self) -> &Path {
        &self.socket
    }

    /// The calls that it has got, without `Plugin.Activate`.
    pub fn calls(&self) -> Vec<Call> {
        let text = fs::read_to_string(&self.calls).unwrap_or_default();
        let call = |line: &str| {
            let mut call: Value = serde_json::from_str(line).ok()?;
            Some(Call {
                method: call["method"].as_str()?.to_owned(),
                body: call["body"].take(),
            })
        };
        text.lines().filter_map(call).collect()
    }
}

impl Drop for NetworkPlugin {
    fn drop(&mut self) {
        // It may have ended, and the lab may have removed the socket.
        drop(self.process.kill().and_then(|()| self.process.wait()));
        drop(fs::remove_file(&self.socket));
    }
}
