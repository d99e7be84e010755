//! The thresholds from which a node reports its certificate and denied connections.

use alloc::{format, vec::Vec};
use core::time::Duration;

use swarm_abi::hdr::ipproto;
use swarm_model::{
    ca::Validity,
    matrix::{Counts, EdgeRow, PartyKind},
    time::Timestamp,
    types::{Denial, HostFindings},
};

/// How long a denial is reported after its last packet.
pub const DENIAL_WINDOW: Duration = Duration::from_mins(1);

/// The end of a certificate in the last tenth of its life. Its renewal is due before 80 %.
pub fn overdue_certificate(validity: Validity, now: Timestamp) -> Option<Timestamp> {
    let life = validity.not_after.since(validity.not_before);
    (validity.not_after.since(now) < life / 10).then_some(validity.not_after)
}

/// The connections of services that a policy has denied, unless it has admitted them since. Denied
/// clients from outside are what a policy is for.
pub fn denials(edges: &[EdgeRow]) -> Vec<Denial> {
    let has = |counts: &Counts, verdict: &str| {
        (counts.verdicts.iter()).any(|it| it.verdict == verdict && it.packets > 0)
    };
    let is_denied = |row: &&EdgeRow| {
        let is_admitted = has(&row.recent, "allowed") && !has(&row.recent, "denied");
        row.key.source.kind == PartyKind::Service && has(&row.counts, "denied") && !is_admitted
    };
    let denial = |EdgeRow { key, .. }: &EdgeRow| {
        let (name, protocol) = (&key.destination.name, key.protocol_name());
        let destination = match key.protocol {
            _ if key.is_other_ports => name.clone(),
            ipproto::TCP | ipproto::UDP => format!("{name}:{}/{protocol}", key.port),
            _ => format!("{name}:{protocol}"),
        };
        let source = key.source.name.clone();
        Denial {
            source,
            destination,
            ..Denial::default()
        }
    };
    bounded(edges.iter().filter(is_denied).map(denial).collect())
}

/// As many denials as a node reports.
pub fn bounded(mut all: Vec<Denial>) -> Vec<Denial> {
    all.sort();
    all.dedup();
    // A service that scans ports must not hide the others.
    if all.len() > HostFindings::MAX {
        all.dedup_by(|one, other| one.source == other.source);
    }
    all.truncate(HostFindings::MAX);
    all
}
