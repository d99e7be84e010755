//! Leads a network test: one call to each node, whose steps all nodes take together. A node keeps
//! its probes' interfaces as long as its call lasts, so a cancelled test leaves nothing behind.

use std::{collections::BTreeSet, time::Duration};

use futures::future::join_all;
use parking_lot::Mutex;
use swarm_manager_core::network_test::{Member, NetworkTest, Outcome, report};
use swarm_model::{
    agent_call::{
        AgentRequest, CallFailure, CallInput, NetworkProblem, NetworkTestReport, ReplyItem,
    },
    error::{Code, ControlError},
    id::{NodeId, Random as _},
    time::Timestamp,
};
use swarm_proto::Wire as _;
use tokio::time::{Instant, sleep, timeout};

use super::relay::{Accepted, Relay, begin, next_part};
use crate::{
    clock::{SystemRandom, now},
    daemon::Running,
};

/// How long a node may take to prepare, and to clean up.
const SETUP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long it may take to send its probes. By itself it gives up after 27 s.
const PROBE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long an agent is waited for that does not listen yet, as after a join or an election.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(2);
const LISTEN_POLL: Duration = Duration::from_millis(10);

/// What the tests of one leader share.
#[derive(Debug)]
pub(super) struct NetworkTests {
    /// The last number that a node has got. It starts anywhere, because the tests of an earlier
    /// leader may still run.
    cursor: Mutex<u16>,
    /// The nodes whose own test runs.
    requesters: Mutex<BTreeSet<NodeId>>,
    /// The end of the last test of all nodes, and what it has found.
    last: Mutex<(Timestamp, Vec<NetworkProblem>)>,
}

impl Relay {
    pub(crate) fn last_network_test(&self) -> (Timestamp, Vec<NetworkProblem>) {
        self.tests.last.lock().clone()
    }
}

impl Default for NetworkTests {
    fn default() -> Self {
        let mut cursor = [0; 2];
        SystemRandom.fill(&mut cursor);
        Self {
            cursor: Mutex::new(u16::from_ne_bytes(cursor)),
            requesters: Mutex::default(),
            last: Mutex::default(),
        }
    }
}

/// An entry of [`NetworkTests::requesters`], until it is dropped.
struct Requester<'a>(&'a NetworkTests, &'a NodeId);

impl Drop for Requester<'_> {
    fn drop(&mut self) {
        self.0.requesters.lock().remove(self.1);
    }
}

/// Tests all nodes.
pub(super) async fn of_swarm(running: &Running) -> NetworkTestReport {
    let test = {
        let store = running.raft.store().read();
        let mut cursor = running.agents.tests.cursor.lock();
        NetworkTest::of_swarm(&store, &mut cursor, &mut SystemRandom)
    };
    let report = run(running, &test, None).await;
    *running.agents.tests.last.lock() = (now(), report.problems.clone());
    report
}

/// Tests the caller's node against a few others. Every node may ask for that, but once at a time.
pub(super) async fn of_node(
    running: &Running,
    node: &NodeId,
) -> Result<NetworkTestReport, ControlError> {
    let tests = &running.agents.tests;
    if !tests.requesters.lock().insert(node.clone()) {
        let text = format!("a network test of node {node} is running already");
        return Err(ControlError::new(Code::FailedPrecondition, text));
    }
    let _requester = Requester(tests, node);
    let test = {
        let store = running.raft.store().read();
        NetworkTest::of_node(&store, node, &mut tests.cursor.lock(), &mut SystemRandom)
    };
    Ok(run(running, &test, Some(node)).await)
}

/// `new` is a node that has just joined. No other is waited for then, so that a dead one does not
/// delay the join.
async fn run(running: &Running, test: &NetworkTest, new: Option<&NodeId>) -> NetworkTestReport {
    let calls = test.members.iter().map(|member| {
        let is_awaited = new.is_none_or(|new| *new == member.node);
        within(SETUP_TIMEOUT, prepare(running, member, is_awaited))
    });
    let calls = join_all(calls).await;
    let members = test.members.iter().zip(&calls);
    let failed = members.filter(|(_, call)| call.is_err());
    let absent: Vec<u16> = failed.map(|(it, _)| it.request.number).collect();
    let start = CallInput::StartProbes { absent };
    let calls = join_all(calls.into_iter().map(|call| probe(call, &start))).await;
    report(test, &join_all(calls.into_iter().map(finish)).await)
}

type Call = Result<Accepted, CallFailure>;

/// Returns when a node replies to probes.
async fn prepare(running: &Running, member: &Member, is_awaited: bool) -> Call {
    let request = AgentRequest::Probe(member.request.clone()).to_wire();
    let give_up = Instant::now() + LISTEN_TIMEOUT;
    let mut call = loop {
        match begin(running, &member.node, Some(request.clone())).await {
            Err(CallFailure::NotConnected) if is_awaited && Instant::now() < give_up => {
                sleep(LISTEN_POLL).await;
            }
            begun => break begun?,
        }
    };
    next_item(&mut call).await?;
    Ok(call)
}

/// Returns when a node has sent its probes.
async fn probe(call: Call, start: &CallInput) -> Call {
    let mut call = call?;
    within(PROBE_TIMEOUT, step(&mut call, start)).await?;
    Ok(call)
}

/// Returns when a node has cleaned up.
async fn finish(call: Call) -> Outcome {
    let mut call = call?;
    let item = within(SETUP_TIMEOUT, step(&mut call, &CallInput::EndProbes)).await?;
    let ReplyItem::Probes(seen) = item else {
        return Err(invalid_reply());
    };
    Ok(seen)
}

async fn step(call: &mut Accepted, input: &CallInput) -> Result<ReplyItem, CallFailure> {
    drop(call.input.send(Ok(input.to_wire())).await); // the reply shows that the agent has gone
    next_item(call).await
}

async fn next_item(call: &mut Accepted) -> Result<ReplyItem, CallFailure> {
    let mut part = next_part(&mut call.upload).await?;
    if let Some(failure) = part.failure {
        return Err(CallFailure::from_wire(failure).unwrap_or_else(|_| invalid_reply()));
    }
    let item = part.items.pop().ok_or_else(invalid_reply)?;
    ReplyItem::from_wire(item).map_err(|_| invalid_reply())
}

fn invalid_reply() -> CallFailure {
    CallFailure::Error("its reply is invalid".to_owned())
}

async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, CallFailure>>,
) -> Result<T, CallFailure> {
    let done = timeout(limit, work).await;
    done.unwrap_or(Err(CallFailure::Timeout))
}
