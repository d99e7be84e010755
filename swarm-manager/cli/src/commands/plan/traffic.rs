//! The connections that a deployment would end, judged as by `policy check`: those of the traffic
//! matrix, and those that rules by DNS name have counted.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::network::NetworkResource;
use swarm_api::swarm::extensions::plan::{Plan, PlanAction};
use swarm_api::swarm::service::Service;
use swarm_api::traffic::matrix::{Edge, MAX_SINCE, Matrix, PATH, PartyKind};
use swarm_api::traffic::{POLICY, PolicyTraffic, Report};
use swarm_model::labels::policy::check::{End, Member, Swarm};
use swarm_model::labels::policy::{Party, Policy, Ports, Verdict, has_domains};
use swarm_model::types::{Protocol, STACK_IMAGE_LABEL};

use super::{Objects, step};
use crate::app::App;
use crate::commands::common::policy_members::member;

/// The services by name.
type Members = BTreeMap<String, Member>;

pub(super) async fn add_denials(app: &App, objects: &Objects<'_>, plan: &mut Plan) {
    let (before, after) = members(objects, plan);
    let is_same = |(name, old): (&String, &Member)| {
        after.get(name).is_some_and(|new| {
            (&old.service, &old.networks, old.node_network)
                == (&new.service, &new.networks, new.node_network)
                && targets(old).eq(targets(new))
        })
    };
    if before.iter().all(is_same) {
        return;
    }
    match app.client.get(PATH, &[]).await {
        Ok(matrix) => judge(&matrix, &before, &after, plan),
        Err(error) => plan.notes.push(format!("traffic was not checked: {error}")),
    }

    let mut changed = before.iter().filter(|service| !is_same(*service));
    if !changed.any(|(_, old)| has_domains(&old.service.labels)) {
        return;
    }
    match app.client.get::<Report<PolicyTraffic>>(POLICY, &[]).await {
        Ok(report) => {
            let rows = report.rows.iter().map(|of_node| &of_node.row);
            let lost = rows.filter_map(|row| Some((&row.source, lost_name(row, &before, &after)?)));
            for (service, warning) in lost.collect::<BTreeSet<_>>() {
                if let Some(step) = step(plan, service) {
                    step.warnings.push(warning);
                }
            }
        }
        Err(error) => (plan.notes).push(format!("rules by DNS name were not checked: {error}")),
    }
}

/// The warning about traffic that a rule by DNS name has allowed, if the new rules deny it.
fn lost_name(row: &PolicyTraffic, before: &Members, after: &Members) -> Option<String> {
    let egress = |members: &Members| Policy::egress(&members.get(&row.source)?.service.labels);
    let (old, new) = (egress(before)?, egress(after)?);
    let (pattern, _) = old.domains().find(|(_, rule)| rule.name == row.rule)?;

    let ports = Ports::parse(&row.ports()).unwrap_or(Ports::All);
    let verdict = new.judge(Party::Named(&pattern.typical_name()), ports);
    let would = if pattern.exact().is_some() {
        "would"
    } else {
        "may"
    };
    let (_, rule) = row.rule.split_once('=')?;
    (verdict == Verdict::Denied)
        .then(|| format!("{would} lose access to {rule}, which it has used"))
}

fn targets(member: &Member) -> impl Iterator<Item = (Protocol, u16)> {
    member.ports.iter().map(|it| (it.protocol, it.target_port))
}

fn members(objects: &Objects<'_>, plan: &Plan) -> (Members, Members) {
    let new = objects.new_networks.iter().map(|it| NetworkResource {
        name: it.name.clone(),
        labels: Some(it.labels.clone()),
        internal: it.internal,
        ..NetworkResource::default()
    });
    let networks: Vec<_> = objects.networks.iter().cloned().chain(new).collect();
    let entry = |service: &Service| {
        let mut member = member(service, &networks);
        member.service.labels.remove(STACK_IMAGE_LABEL);
        (service.spec.name.clone(), member)
    };
    let before: Members = objects.services.iter().copied().map(entry).collect();
    let mut after = before.clone();
    for removed in (plan.steps.iter()).filter(|it| it.action == PlanAction::Remove) {
        after.remove(&removed.name);
    }
    after.extend(objects.new_specs.iter().map(|spec| {
        let mut service = Service {
            spec: (*spec).clone(),
            ..Service::default()
        };
        service.endpoint.ports = spec.endpoint_spec.clone().unwrap_or_default().ports;
        entry(&service)
    }));
    (before, after)
}

/// Whether the edge's source reaches its port on a network, and at all. `None` if an end is a
/// standalone container, or the source does not exist.
fn reach(matrix: &Matrix, edge: &Edge, members: &Members) -> Option<[bool; 2]> {
    let end = |key: &String| {
        let party = matrix.parties.iter().find(|it| it.key == *key)?;
        match party.kind {
            PartyKind::Service => Some(members.get(&party.name).cloned().map(End::Service)),
            PartyKind::Outside => Some(Some(End::Outside(None))),
            PartyKind::Node => Some(Some(End::Node(None))),
            PartyKind::Container | PartyKind::Multicast | PartyKind::Unknown => None,
        }
    };
    let ports = match edge.protocol.as_str() {
        "tcp" if !edge.is_other_ports => Ports::single(Protocol::Tcp, edge.port),
        "udp" if !edge.is_other_ports => Ports::single(Protocol::Udp, edge.port),
        "icmp" => Ports::Icmp,
        _ => Ports::All,
    };
    let (from, Some(to)) = (end(&edge.source)??, end(&edge.destination)?) else {
        return Some([false; 2]);
    };
    let mut unpublished = to.clone();
    if let End::Service(member) = &mut unpublished {
        member.ports.clear();
    }
    let is_open = |to| {
        Swarm::default()
            .ways(&from, &to, ports)
            .iter()
            .any(|it| it.is_open)
    };
    Some([unpublished, to].map(is_open))
}

fn judge(matrix: &Matrix, before: &Members, after: &Members, plan: &mut Plan) {
    let mut denied = BTreeMap::<_, u64>::new();
    for edge in &matrix.edges {
        let was_used = edge.connections > 0 || (edge.sent_bytes > 0 && edge.dropped == 0);
        let reached = reach(matrix, edge, before).zip(reach(matrix, edge, after));
        if reached.is_some_and(|(old, new)| was_used && (old[0] && !new[0] || old[1] && !new[1])) {
            *denied.entry((&edge.source, &edge.destination)).or_default() += edge.connections;
        }
    }
    let period = match matrix.window {
        MAX_SINCE.. => "hour".to_owned(),
        seconds @ ..120 => format!("{seconds} seconds"),
        seconds => format!("{} minutes", seconds / 60),
    };
    for ((source, destination), connections) in denied {
        let used = match connections {
            0 => format!("sent data in the last {period}"),
            1 => format!("connected once in the last {period}"),
            count => format!("connected {count} times in the last {period}"),
        };
        let [from, to] = [source, destination].map(|key| key.strip_prefix("service:"));
        // A rule for an address may admit an end that is no service.
        let would = if from.and(to).is_some() {
            "would"
        } else {
            "may"
        };
        let (from, to) = (from.unwrap_or(source), to.unwrap_or(destination));
        if let Some(step) = step(plan, to).filter(|it| it.action != PlanAction::Keep) {
            let verb = if step.action == PlanAction::Remove {
                "cut off"
            } else {
                "deny"
            };
            (step.warnings).push(format!("{would} {verb} {from}, which {used}"));
        } else if let Some(step) = step(plan, from) {
            (step.warnings).push(format!("{would} lose access to {to}, to which it {used}"));
        }
    }
    plan.notes.push(format!(
        "traffic of the last {period} was checked, but no rule for an address and no standalone container"
    ));
    (plan.notes).extend(
        matrix
            .warning
            .iter()
            .flat_map(|it| it.lines())
            .map(str::to_owned),
    );
}

#[cfg(test)]
mod tests {
    use swarm_model::labels::policy::EGRESS;

    use super::*;

    fn web(rules: &str) -> Members {
        let mut member = Member::default();
        member.service.labels = [(EGRESS.into(), rules.into())].into();
        [("web".to_owned(), member)].into()
    }

    #[test]
    fn a_used_rule_by_name_is_lost_unless_another_covers_it() {
        for (old, new, expected) in [
            ("a.test:443", "b.test:443", Some("would")),
            ("a.test:443", "a.test:80", Some("would")),
            ("*.a.test", "b.a.test", Some("may")),
            ("a.test:443", "a.test:443,b.test", None),
            ("a.test", "*.test:443", None),
            ("*.a.test", "*.test", None),
            ("a.test:443", "outside:443", None),
        ] {
            let row = PolicyTraffic {
                source: "web".into(),
                protocol: "tcp".into(),
                port: 443,
                rule: format!("{EGRESS}={old}"),
                ..PolicyTraffic::default()
            };
            let expected =
                expected.map(|verb| format!("{verb} lose access to {old}, which it has used"));
            assert_eq!(lost_name(&row, &web(old), &web(new)), expected, "{new}");
        }
    }
}
