//! A volume plugin whose volumes are directories, and which fails when a test says so.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::PathBuf,
    sync::{Arc, Mutex},
};

use anyhow::ensure;
use serde_json::{Value, json};
use swarm_testkit::{
    lab::Host,
    plugin::{Call, MockPlugin, Reply},
    wait,
};
use swarm_tests_netns::CONVERGE_TIMEOUT;

pub(crate) type Fault = fn() -> Reply;

#[derive(Debug, Default)]
struct State {
    root: PathBuf,
    options: BTreeMap<String, Value>,
    mounts: BTreeSet<String>,
    faults: BTreeMap<&'static str, Fault>,
    calls: Vec<String>,
}

impl State {
    fn data(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    fn reply(&mut self, call: &Call) -> Reply {
        let method = call.method.trim_start_matches("VolumeDriver.");
        self.calls.push(method.to_owned());
        let text = |key: &str| call.body[key].as_str().unwrap_or_default().to_owned();
        let (name, id) = (text("Name"), text("ID"));
        let fault = self.faults.get(method).map(|fault| fault());
        // Only a refusal says that nothing was mounted.
        if method == "Mount" && !matches!(fault, Some(Reply::Status(..))) {
            assert!(self.mounts.insert(id.clone()), "{id} is mounted twice");
        }
        fault.unwrap_or_else(|| self.serve(method, name, &id, &call.body["Opts"]))
    }

    fn serve(&mut self, method: &str, name: String, id: &str, options: &Value) -> Reply {
        let data = self.data(&name);
        Reply::Json(match method {
            "Capabilities" => json!({"Capabilities": {"Scope": "global"}}),
            "List" => {
                let all = self.options.keys().map(|name| json!({"Name": name}));
                json!({"Volumes": all.collect::<Vec<_>>()})
            }
            "Create" => {
                fs::create_dir_all(data).unwrap();
                self.options.insert(name, options.clone());
                json!({"Err": ""})
            }
            _ if !self.options.contains_key(&name) => return refuse(),
            "Get" => json!({"Volume": {"Name": name, "Status": {"options": self.options[&name]}}}),
            "Mount" | "Path" => json!({"Mountpoint": data}),
            "Unmount" if self.mounts.remove(id) => json!({}),
            "Remove" => {
                fs::remove_dir_all(data).unwrap();
                self.options.remove(&name);
                json!({})
            }
            _ => return refuse(),
        })
    }
}

pub(crate) fn refuse() -> Reply {
    Reply::Status(500, json!({"Err": "it is not there"}).to_string())
}

/// The plugin `mock` of a host.
pub(crate) struct Mock {
    pub(crate) socket: PathBuf,
    state: Arc<Mutex<State>>,
    server: Option<MockPlugin>,
}

impl Mock {
    pub(crate) fn on(host: &Host) -> Self {
        let state = State {
            root: host.state_dir().with_file_name("mock"),
            ..State::default()
        };
        let mut mock = Self {
            socket: host.plugin_dir().join("mock.sock"),
            state: Arc::new(Mutex::new(state)),
            server: None,
        };
        mock.restart();
        mock
    }

    /// Breaks off its calls, and keeps its volumes and mounts.
    pub(crate) fn stop(&mut self) {
        self.server = None;
    }

    /// Also ends its faults.
    pub(crate) fn restart(&mut self) {
        self.stop();
        self.state.lock().unwrap().faults.clear();
        let state = Arc::clone(&self.state);
        let reply = move |call: &Call| state.lock().unwrap().reply(call);
        self.server = Some(MockPlugin::serve(&self.socket, &["VolumeDriver"], reply));
    }

    pub(crate) fn fail(&self, method: &'static str, reply: Fault) {
        self.state.lock().unwrap().faults.insert(method, reply);
    }

    pub(crate) fn data(&self, name: &str) -> PathBuf {
        self.state.lock().unwrap().data(name)
    }

    /// The methods that were called since the last look.
    pub(crate) fn take_calls(&self) -> String {
        std::mem::take(&mut self.state.lock().unwrap().calls).join(" ")
    }

    /// Waits until it has so many mounts and volumes.
    #[track_caller]
    pub(crate) fn until_has(&self, mounts: usize, volumes: usize) {
        wait::until("the plugin's mounts and volumes", CONVERGE_TIMEOUT, || {
            let state = self.state.lock().unwrap();
            let counts = (state.mounts.len(), state.options.len());
            ensure!(counts == (mounts, volumes), "{state:?}");
            Ok(())
        })
        .unwrap();
    }
}
