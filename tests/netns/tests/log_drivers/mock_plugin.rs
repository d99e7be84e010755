//! A log plugin that reads a container's FIFO only when the test does, so it stalls otherwise.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{ErrorKind, Read as _},
    os::{fd::AsFd as _, unix::fs::OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use anyhow::{Context as _, ensure};
use nix::{
    fcntl::OFlag,
    poll::{PollFd, PollFlags, poll},
};
use serde_json::{Value, json};
use swarm_testkit::{
    plugin::{Call, MockPlugin, Reply},
    wait,
};

use super::DEADLINE;

pub(super) struct LogPlugin {
    pub(super) mock: MockPlugin,
    streams: Arc<Mutex<Vec<Stream>>>,
}

pub(super) struct Stream {
    /// The body of `StartLogging`.
    pub(super) request: Value,
    pub(super) path: PathBuf,
    fifo: File,
    bytes: Vec<u8>,
}

/// The fields of a protobuf message by their numbers. A varint is turned into decimal text.
pub(super) type Fields = BTreeMap<u64, Vec<u8>>;

impl LogPlugin {
    /// `root` is the plugin's root directory. The option `start` is `refuse` or `hang`, and with
    /// `stop=hang` it never replies to `StopLogging`.
    pub(super) fn serve(socket: &Path, root: &str) -> Self {
        let streams = Arc::new(Mutex::new(Vec::new()));
        let (opened, root) = (Arc::clone(&streams), root.to_owned());
        let hanging = Mutex::new(Vec::new());
        let script = move |call: &Call| {
            let (file, options) = (&call.body["File"], &call.body["Info"]["Config"]);
            match call.method.as_str() {
                "LogDriver.Capabilities" => return Reply::Json(json!({"Cap": {"ReadLogs": true}})),
                "LogDriver.StopLogging" if hanging.lock().unwrap().contains(file) => {
                    return Reply::Hang;
                }
                "LogDriver.StartLogging" if options["start"] == "hang" => return Reply::Hang,
                "LogDriver.StartLogging" if options["start"] == "refuse" => {
                    return Reply::Json(json!({"Err": "url is required"}));
                }
                "LogDriver.StartLogging" => {
                    if options["stop"] == "hang" {
                        hanging.lock().unwrap().push(file.clone());
                    }
                    let stream = Stream::open(&root, &call.body);
                    opened.lock().unwrap().push(stream);
                }
                _ => {}
            }
            Reply::Json(json!({}))
        };
        let mock = MockPlugin::serve(socket, &["LogDriver"], script);
        Self { mock, streams }
    }

    /// Waits for a new stream of a container whose name begins so.
    pub(super) fn stream(&self, name: &str) -> Stream {
        let found = wait::until(&format!("a stream of {name}"), DEADLINE, || {
            let mut streams = self.streams.lock().unwrap();
            let position = streams.iter().position(|it| {
                let own = it.request["Info"]["ContainerName"].as_str().unwrap();
                own.starts_with(&format!("/{name}"))
            });
            Ok(streams.remove(position.context("no StartLogging")?))
        });
        found.unwrap()
    }

    /// Waits until a stream was stopped and its FIFO is gone.
    pub(super) fn until_stopped(&self, stream: &Stream) {
        let stop = Call {
            method: "LogDriver.StopLogging".to_owned(),
            body: json!({"File": stream.request["File"]}),
        };
        let is_stopped = || self.mock.calls().contains(&stop) && !stream.path.exists();
        wait::until_true("StopLogging", DEADLINE, is_stopped).unwrap();
    }
}

/// Closes the FIFOs at once, as the plugin's death does.
impl Drop for LogPlugin {
    fn drop(&mut self) {
        if let Ok(mut streams) = self.streams.lock() {
            streams.clear();
        }
    }
}

impl Stream {
    fn open(root: &str, request: &Value) -> Self {
        let path = PathBuf::from(format!("{root}{}", request["File"].as_str().unwrap()));
        let mut options = File::options();
        options.read(true).custom_flags(OFlag::O_NONBLOCK.bits());
        Self {
            request: request.clone(),
            fifo: options.open(&path).unwrap(),
            path,
            bytes: Vec::new(),
        }
    }

    /// Reads until it has so many entries in all.
    pub(super) fn entries(&mut self, count: usize) -> Vec<Fields> {
        let read = wait::until(&format!("{count} log entries"), DEADLINE, || {
            while self.read() {}
            let entries = entries(&self.bytes);
            ensure!(entries.len() >= count, "there are {}", entries.len());
            Ok(entries)
        });
        read.unwrap()
    }

    pub(super) fn lines(&mut self, count: usize) -> Vec<String> {
        self.entries(count).iter().map(|it| text(it, 3)).collect()
    }

    pub(super) fn has_ended(&mut self) -> bool {
        self.fifo.read_to_end(&mut self.bytes).is_ok()
    }

    /// Returns whether more may follow at once.
    fn read(&mut self) -> bool {
        let read = self.fifo.read_to_end(&mut self.bytes);
        let mut readable = [PollFd::new(self.fifo.as_fd(), PollFlags::POLLIN)];
        read.is_err_and(|it| it.kind() == ErrorKind::WouldBlock)
            && poll(&mut readable, 50_u8) == Ok(1)
    }
}

pub(super) fn text(fields: &Fields, number: u64) -> String {
    String::from_utf8(fields.get(&number).cloned().unwrap_or_default()).unwrap()
}

fn entries(mut bytes: &[u8]) -> Vec<Fields> {
    let mut entries = Vec::new();
    while let Some((length, rest)) = bytes.split_first_chunk()
        && let Ok(length) = usize::try_from(u32::from_be_bytes(*length))
        && let Some((message, rest)) = rest.split_at_checked(length)
    {
        entries.push(fields(message));
        bytes = rest;
    }
    entries
}

pub(super) fn fields(mut bytes: &[u8]) -> Fields {
    let mut fields = Fields::new();
    while !bytes.is_empty() {
        let (key, number) = (varint(&mut bytes), varint(&mut bytes));
        let value = if key % 8 == 0 {
            number.to_string().into_bytes()
        } else {
            let length = usize::try_from(number).unwrap();
            bytes.split_off(..length).unwrap().to_vec()
        };
        fields.insert(key / 8, value);
    }
    fields
}

fn varint(bytes: &mut &[u8]) -> u64 {
    let last = bytes.iter().position(|byte| *byte < 0x80).unwrap();
    let groups = bytes.split_off(..=last).unwrap().iter().rev();
    groups.fold(0, |sum, byte| (sum << 7) | u64::from(byte & 0x7f))
}
