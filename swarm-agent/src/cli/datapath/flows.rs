//! `swarm-agent datapath flows`: the connections that pass this node.

use std::{collections::BTreeMap, fmt::Write as _};

use swarm_agent_datapath::{
    DataPathError,
    inspect::connections::{Address, Connection, Kind, State},
    maps::tables::Published,
};
use swarm_api::traffic::{Changes, Connection as Row};

use super::{Seen, goes_on, put, signals};
use crate::{config::Options, inspect::names::ServiceOn};

/// The services of published ports, by protocol and port.
pub(super) type Ports = BTreeMap<(u8, u16), ServiceOn>;

/// Which service each published port belongs to.
pub(super) fn ports(seen: &Seen) -> Result<Ports, DataPathError> {
    let numbers = seen.directory.numbers(&seen.observer)?;
    let published = seen.observer.entries::<Published>()?;
    let named = published.into_iter().filter_map(|(key, value)| {
        let on = numbers.get(&value.service)?.clone();
        Some(((key.proto, u16::from_be(key.port_be)), on))
    });
    Ok(named.collect())
}

impl Seen {
    /// The service that a connection asks for.
    pub(super) fn service<'a>(
        &'a self,
        one: &Connection,
        ports: &'a Ports,
    ) -> Option<&'a ServiceOn> {
        match one.kind {
            Kind::Vip => self.directory.service(one.original.vni, one.original.addr),
            Kind::Published => ports.get(&(one.proto, one.original.port)),
            Kind::Outbound => None,
        }
    }

    fn end(&self, end: Address) -> String {
        let name = self.directory.name(end.vni, end.addr);
        let name = name.map_or_else(String::new, |name| format!(" {name}"));
        format!("{}:{}{name}", end.addr, end.port)
    }
}

/// The connections of one service or of all, in the order of what they ask for.
pub(super) fn rows(seen: &Seen, service: Option<&str>) -> Result<Vec<Row>, DataPathError> {
    let ports = ports(seen)?;
    let mut rows = Vec::new();
    for one in seen.observer.connections()? {
        let on = seen.service(&one, &ports);
        if service.is_some_and(|wanted| on.is_none_or(|on| on.service != wanted)) {
            continue;
        }
        let mut asks_for = seen.end(one.original);
        if let (Kind::Published, Some(on)) = (one.kind, on) {
            let _infallible = write!(asks_for, " {}", on.service);
        }
        rows.push(Row {
            service: on.map(|on| on.service.clone()),
            protocol: protocol(one.proto).to_owned(),
            client: seen.end(one.client),
            asks_for,
            served_by: seen.end(one.translated),
            state: state(one.state).to_owned(),
            idle: one.idle.as_secs(),
        });
    }
    Ok(rows)
}

/// Prints the connections. `follow`: then those that begin or change, until interrupted.
pub(super) fn run(options: &Options, service: Option<&str>, follow: bool) -> anyhow::Result<()> {
    let ended = signals()?;
    let mut header = row(
        ["PROTOCOL", "CLIENT", "ASKS FOR", "SERVED BY", "STATE"],
        "IDLE",
    );
    let mut changes = Changes::default();
    loop {
        let mut rows = rows(&Seen::of(options)?, service)?;
        changes.retain(&mut rows, |one| ("", one));
        put(std::mem::take(&mut header) + &lines(&rows))?;
        if !follow || !goes_on(&ended)? {
            return Ok(());
        }
    }
}

/// A line for each connection.
fn lines(rows: &[Row]) -> String {
    let mut text = String::new();
    for one in rows {
        let cells = [
            &one.protocol,
            &one.client,
            &one.asks_for,
            &one.served_by,
            &one.state,
        ];
        text.push_str(&row(cells.map(String::as_str), &format!("{} s", one.idle)));
    }
    text
}

fn row([protocol, client, asked, served, state]: [&str; 5], idle: &str) -> String {
    format!("{protocol:<8} {client:<34} {asked:<34} {served:<34} {state:<8} {idle:>7}\n")
}

pub(super) fn protocol(number: u8) -> &'static str {
    match number {
        1 => "icmp",
        6 => "tcp",
        17 => "udp",
        _ => "other",
    }
}

fn state(state: State) -> &'static str {
    match state {
        State::Opening => "opening",
        State::Open => "open",
        State::Closing => "closing",
    }
}
