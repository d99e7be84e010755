//! Reads the messages in which the programs explain their steps (`aya-log`).

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::mpsc::{Receiver, Sender, channel};

use aya::maps::MapInfo;
use aya::programs::loaded_programs;
use aya_log::EbpfLogger;
use swarm_abi::maps::{Step, names};

use crate::bpf::bpffs;
use crate::error::{DataPathError, failed};

/// The log of this host's programs.
pub struct Explanations {
    logger: EbpfLogger<Collector>,
    messages: Receiver<String>,
    /// Messages whose step has not been read yet, by its time.
    early: BTreeMap<u64, Vec<String>>,
}

impl Explanations {
    /// Finds the log through any program that writes to it.
    pub fn open(bpffs: &Path) -> Result<Self, DataPathError> {
        let map = MapInfo::from_pin(bpffs::pin_of(bpffs, names::LOGS));
        let map = map.map_err(failed(names::LOGS, "open"))?.id();
        let mut programs = loaded_programs().flatten();
        let writer = programs
            .find(|program| matches!(program.map_ids(), Ok(Some(ids)) if ids.contains(&map)));
        let writer = writer.ok_or(aya_log::Error::ProgramNotFound)?;
        let (sender, messages) = channel();
        let mut logger = EbpfLogger::init_from_id_with_logger(writer.id(), Collector(sender))?;
        logger.flush(); // an earlier trace may have left the ring full
        Ok(Self {
            logger,
            messages,
            early: BTreeMap::new(),
        })
    }

    /// The messages of a step. Must be called for every step, or messages pile up.
    pub fn of(&mut self, step: &Step) -> Vec<String> {
        self.logger.flush();
        for message in self.messages.try_iter() {
            let parts: Vec<&str> = message.trim_end().splitn(4, ' ').collect();
            if let [time_ns, first, second, text] = parts[..]
                && let Ok(time_ns) = time_ns.parse()
            {
                self.early
                    .entry(time_ns)
                    .or_default()
                    .push(text.replacen('#', first, 1).replacen('#', second, 1));
            }
        }
        self.early.remove(&step.time_ns).unwrap_or_default()
    }
}

impl fmt::Debug for Explanations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reasons").finish_non_exhaustive()
    }
}

struct Collector(Sender<String>);

impl log::Log for Collector {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        let _outlived_by_its_receiver = self.0.send(record.args().to_string());
    }

    fn flush(&self) {}
}
