//! The flow table of a fixture, read and written as the agent does.

use anyhow::{Context as _, Result, ensure};
use swarm_abi::conntrack::table::Kind;
use swarm_abi::flow::{FlowEntry, outer_sport_be};
use swarm_abi::maps::{FLOW_FORWARD, Flow, FlowKey};

use crate::fixture::Fixture;

fn part(name: &str) -> Result<(Kind, bool)> {
    Kind::of_name(name).with_context(|| format!("{name} holds no flows"))
}

impl Fixture {
    /// The flows in one of [`swarm_abi::maps::names::FLOWS`].
    pub fn flows(&self, name: &str) -> Result<Vec<Flow>> {
        let ((kind, is_established), mut all) = (part(name)?, Vec::new());
        self.flows
            .open()?
            .for_each(kind, is_established, |flow| all.push(*flow))?;
        Ok(all)
    }

    /// The flow of that kind with a forward key.
    pub fn flow(&self, name: &str, key: &FlowKey) -> Result<Flow> {
        self.flows
            .open()?
            .get(part(name)?.0, key)?
            .context("no such flow")
    }

    /// Writes a flow, in place of any that has one of its keys.
    pub fn put_flow(&self, name: &str, mut flow: Flow) -> Result<()> {
        let ((kind, is_established), table) = (part(name)?, self.flows.open()?);
        flow.flags =
            flow.flags & !Flow::ESTABLISHED | if is_established { Flow::ESTABLISHED } else { 0 };
        table.remove(kind, &flow.forward().key, |_| true)?;
        if !table.insert(kind, &flow)? {
            let reply_key = |flow: &Flow| flow.reply().map(|it| it.key);
            let mut rivals = Vec::new();
            for is_established in [false, true] {
                table.for_each(kind, is_established, |other| {
                    rivals.extend(
                        (reply_key(other) == reply_key(&flow)).then(|| other.forward().key),
                    );
                })?;
            }
            for rival in rivals {
                table.remove(kind, &rival, |_| true)?;
            }
            ensure!(table.insert(kind, &flow)?, "the table has no room");
        }
        Ok(())
    }

    /// The same for the flow of which this is either direction.
    pub fn put_direction(&self, name: &str, half: FlowEntry) -> Result<()> {
        let FlowEntry { key, value } = if half.key.direction == FLOW_FORWARD {
            half
        } else {
            half.reversed()
        };
        let mut flow = Flow::default();
        flow.begin(part(name)?.0, &key);
        flow.outer_sport_be = outer_sport_be(key.tuple().hash());
        if !value.is_forwarded() {
            flow.translate(&value);
        }
        self.put_flow(name, flow)
    }

    /// Removes all flows in one of [`swarm_abi::maps::names::FLOWS`].
    pub fn remove_flows(&self, name: &str) -> Result<()> {
        let table = self.flows.open()?;
        for flow in self.flows(name)? {
            table.remove(part(name)?.0, &flow.forward().key, |_| true)?;
        }
        Ok(())
    }
}
