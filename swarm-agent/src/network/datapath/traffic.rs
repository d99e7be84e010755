//! Records the traffic matrix of this node. The data plane's thread reads the maps; replies are
//! made from the history on other threads, so that they delay no plan.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use swarm_agent_core::{
    datapath::{EdgeReader, EdgeReading, IdleEdges, LastUses, LocalFacts},
    findings::{DENIAL_WINDOW, denials},
};
use swarm_agent_datapath::{DataPath, DataPathError};
use swarm_model::{
    agent_call::ReplyItem,
    assignments::Assignments,
    id::NodeId,
    matrix::{EdgeKey, History, MatrixQuery, Totals, VerdictPackets},
    types::Denial,
};

/// The names of standalone containers that the recorder has not taken yet, by identifier.
pub(super) type NewNames = Arc<Mutex<BTreeMap<String, String>>>;

/// Lives as long as the maps are loaded.
pub(super) struct Recorder {
    start: Instant,
    reader: EdgeReader,
    names: NewNames,
    history: Arc<Mutex<History>>,
}

/// The history, with all that the programs had counted when it was requested.
#[derive(Debug)]
pub(crate) struct Traffic {
    history: Arc<Mutex<History>>,
    standing: Vec<(EdgeKey, VerdictPackets)>,
    pub(crate) last_uses: LastUses,
}

impl Recorder {
    pub(super) fn start(datapath: &DataPath, names: NewNames) -> Result<Self, DataPathError> {
        Ok(Self {
            start: Instant::now(),
            reader: EdgeReader::new(datapath.edges()?),
            names,
            history: Arc::default(),
        })
    }

    pub(super) fn follow(&mut self, assignments: &Assignments, own: &NodeId) {
        self.reader.follow(assignments, own);
    }

    pub(super) fn traffic(&mut self, datapath: &DataPath) -> Result<Traffic, DataPathError> {
        self.read(datapath)?;
        Ok(Traffic {
            history: Arc::clone(&self.history),
            standing: self.reader.standing_verdicts(),
            last_uses: self.reader.last_uses().clone(),
        })
    }

    /// Ends a sample, and frees the idle edges.
    pub(super) fn sample(
        &mut self,
        datapath: &mut DataPath,
        facts: &LocalFacts,
    ) -> Result<(), DataPathError> {
        let now = self.read(datapath)?;
        self.history.lock().close_sample();
        let idle = self.reader.idle(facts, now);
        if idle == IdleEdges::default() {
            return Ok(());
        }
        let mut removed = EdgeReading::default();
        let result = datapath.remove_edges(&idle, &mut removed);
        self.history.lock().add(self.reader.forget(&removed), now);
        result
    }

    /// The connections of services that policies have denied lately.
    pub(super) fn denials(&self) -> Vec<Denial> {
        denials(&self.history.lock().edges(DENIAL_WINDOW, Vec::new()).1)
    }

    /// Returns the moment of the reading.
    fn read(&mut self, datapath: &DataPath) -> Result<Duration, DataPathError> {
        let (reading, now) = (datapath.edges()?, self.start.elapsed());
        let names = std::mem::take(&mut *self.names.lock());
        for (id, name) in &names {
            self.reader.name_container(id, name);
        }
        let added = self.reader.advance(reading, now);
        let mut history = self.history.lock();
        history.set_hostname(self.reader.hostname());
        history.add(added, now);
        Ok(now)
    }
}

impl Traffic {
    /// The counters for metrics. Blocks while a reply is made.
    pub(super) fn totals(&self) -> Totals {
        self.history.lock().totals()
    }

    /// The reply to a manager. Blocks: it adds up an hour of samples.
    pub(crate) fn reply(self, query: &MatrixQuery) -> Vec<ReplyItem> {
        let since = Duration::from_secs(query.since_s.into());
        let history = self.history.lock();
        let (coverage, rows): (_, Vec<_>) = if let Some(filter) = &query.samples_of {
            let (coverage, samples) = history.samples(since, filter);
            let items = samples.into_iter().map(ReplyItem::EdgeSample);
            (coverage, items.collect())
        } else {
            let (coverage, edges) = history.edges(since, self.standing);
            let items = edges.into_iter().map(Box::new).map(ReplyItem::Edge);
            (coverage, items.collect())
        };
        let first = std::iter::once(ReplyItem::Coverage(coverage));
        first.chain(rows).collect()
    }
}
