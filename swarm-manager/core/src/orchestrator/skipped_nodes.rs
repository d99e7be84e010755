//! Says which nodes a global service skips for its [devices](swarm_model::devices). It has no
//! pending task there that could say so.

use alloc::{format, vec::Vec};

use swarm_model::{
    constraint::Constraint,
    devices::{HostAccess, Refusal},
    store::Draft,
    types::{Controller, Decision, Service},
};

pub(super) fn record(draft: &mut Draft<'_>, service: &Service) {
    if !service.spec.mode.is_per_node() {
        return;
    }
    let access = HostAccess::of(&service.spec.task.container);
    let is_plain = access.is_empty() && service.latest_decision(Controller::Devices).is_none();
    if is_plain {
        return;
    }
    let constraints = Constraint::parse_all(&service.spec.task.placement.constraints);
    let (mut skipped, mut is_offered) = (Vec::new(), false);
    for node in draft.nodes() {
        let fits = constraints.iter().all(|it| it.matches(node));
        let Some(host) = node.description.as_ref().filter(|_| fits) else {
            continue;
        };
        let reason = match access.refusal_of(node) {
            Some(Refusal::Privileged) => "privileged tasks not allowed",
            Some(Refusal::NotAllowed(_)) => "device not allowed",
            Some(Refusal::Missing(_)) => "missing device",
            None => {
                is_offered = true;
                continue;
            }
        };
        skipped.push(format!("{} ({reason})", host.hostname));
    }
    skipped.sort();
    let (by, nodes) = (Controller::Devices, skipped.join(", "));
    if skipped.is_empty() {
        draft.settle(&service.id, Decision::done(by, "offered", "skips no node"));
    } else if is_offered {
        let decision = Decision::waiting(by, "skip", format!("skips {nodes}"));
        draft.decide(&service.id, decision);
    } else {
        let decision = Decision::failed(by, "skip", format!("skips every node: {nodes}"));
        draft.decide(&service.id, decision);
    }
}
