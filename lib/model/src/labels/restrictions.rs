//! The labels that restrict a service's traffic: its allow lists and its policy. Only a user's request
//! opens a port, so a deployment and an automatic rollback keep some that their specifications lack.

use alloc::{collections::BTreeSet, format, string::String, vec::Vec};

use super::{policy, traffic};
use crate::types::{Labels, ServiceSpec};

/// The label with the names of the restrictions that a stack's service has got by hand.
pub const BY_HAND: &str = "swarm.stack.by-hand";

/// The origin of a service's update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    /// A client that has edited the stored specification.
    Editor,
    /// A deployment by our client.
    Deployment,
    /// A deployment by a client that drops the address of a loopback port, as Docker's does.
    DeploymentWithoutAddresses,
}

/// The names in [`BY_HAND`].
pub fn by_hand(labels: &Labels) -> BTreeSet<&str> {
    let names = labels.get(BY_HAND).map_or("", String::as_str);
    swarm_go::value::list(names).collect()
}

/// `LABEL=VALUE` of the labels that protect traffic or data, and that `new` lacks.
pub fn lost(old: &Labels, new: &Labels) -> impl Iterator<Item = String> {
    let protects = |name: &str| is_restriction(name) || name.starts_with("swarm.volume.");
    let lost = (old.iter()).filter(move |(name, _)| protects(name) && !new.contains_key(*name));
    lost.map(|(name, value)| format!("{name}={value}"))
}

fn is_restriction(name: &str) -> bool {
    policy::is_label(name) || traffic::is_allow_list(name)
}

/// Gives a specification a label, if that restricts something there. Returns whether it does.
fn try_to_set(spec: &mut ServiceSpec, name: &str, value: &str) -> bool {
    let labels = &mut spec.annotations.labels;
    let earlier = labels.insert(name.into(), value.into());
    if traffic::check(spec).is_ok() && policy::check_service(spec).is_ok() {
        return true;
    }

    let labels = &mut spec.annotations.labels;
    labels.remove(name);
    labels.extend(earlier.map(|value| (name.into(), value)));
    false
}

/// Completes the update of a stack's service, and returns the labels that it keeps although `wanted`
/// lacks them. A label that a file has is the file's from then on.
pub fn carry_over(current: &ServiceSpec, wanted: &mut ServiceSpec, sender: Sender) -> Vec<String> {
    if current.annotations.stack().is_empty() {
        return Vec::new();
    }
    let stored = &current.annotations.labels;
    let mut by_hand: BTreeSet<String> = by_hand(stored).into_iter().map(String::from).collect();
    let sent = &wanted.annotations.labels;

    let mut kept = Vec::new();
    if sender == Sender::Editor {
        let added = sent.keys().filter(|name| !stored.contains_key(*name));
        by_hand.extend(added.filter(|name| is_restriction(name)).cloned());
    } else {
        by_hand.retain(|name| !sent.contains_key(name));
        let may_be_in_file = |name: &str, value: &str| {
            sender == Sender::DeploymentWithoutAddresses
                && traffic::is_allow_list(name)
                && value == traffic::LOOPBACK
        };
        let lacking = stored.iter().filter(|(name, _)| !sent.contains_key(*name));
        let lacking: Vec<_> = lacking
            .filter(|(name, value)| by_hand.contains(*name) || may_be_in_file(name, value))
            .collect();
        for (name, value) in lacking {
            kept.extend(try_to_set(wanted, name, value).then(|| name.clone()));
        }
    }

    let labels = &mut wanted.annotations.labels;
    by_hand.retain(|name| labels.contains_key(name));
    labels.remove(BY_HAND);
    if !by_hand.is_empty() {
        labels.insert(BY_HAND.into(), Vec::from_iter(by_hand).join(","));
    }
    kept
}

/// Gives the specification of an automatic rollback the restrictions that the failed one has added or
/// narrowed, and returns their names.
pub fn keep_through_rollback(failed: &ServiceSpec, restored: &mut ServiceSpec) -> Vec<String> {
    let (before, now) = (
        restored.annotations.labels.clone(),
        &failed.annotations.labels,
    );
    let is_policy_tighter = policy::tightened(&before, now).is_some();

    // Earlier labels would open what the failed specification closes by others.
    let still_needed = traffic::dropped_lists(&before, failed);
    let still_needed = [still_needed, policy::dropped_rules(&before, now)];
    restored.annotations.labels.retain(|name, _| {
        let is_replaced =
            traffic::is_allow_list(name) || (is_policy_tighter && policy::is_label(name));
        !is_replaced
            || now.contains_key(name)
            || still_needed.iter().any(|all| all.contains_key(name))
    });

    let is_tighter = |name: &str, value: &str| match before.get(name) {
        Some(earlier) if earlier == value => false,
        _ if policy::is_label(name) => is_policy_tighter,
        Some(earlier) => traffic::is_allow_list(name) && !traffic::admits_all_of(value, earlier),
        None => traffic::is_allow_list(name),
    };
    let tighter = now.iter().filter(|(name, value)| is_tighter(name, value));
    let kept = tighter.filter(|(name, value)| try_to_set(restored, name, value));
    let kept: Vec<String> = kept.map(|(name, _)| name.clone()).collect();

    let labels = &mut restored.annotations.labels;
    let of_failed = by_hand(now).into_iter();
    let mut names = by_hand(&before);
    names.extend(of_failed.filter(|name| kept.iter().any(|kept| kept == name)));
    if !names.is_empty() {
        labels.insert(BY_HAND.into(), Vec::from_iter(names).join(","));
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixtures::port,
        types::{EndpointSpec, STACK_LABEL},
    };

    /// A stack's service with the port 81, and labels without their `swarm.`.
    fn spec(labels: &str) -> ServiceSpec {
        let mut spec = ServiceSpec::replicated("db", "db", 1);
        let pairs = labels.split(' ').filter_map(|pair| pair.split_once('='));
        let pairs = pairs.map(|(name, value)| (format!("swarm.{name}"), value.into()));
        spec.annotations.labels = pairs.chain([(STACK_LABEL.into(), "st".into())]).collect();
        spec.endpoint = Some(EndpointSpec {
            ports: [port(81, 80)].into(),
            ..EndpointSpec::default()
        });
        spec
    }

    #[test]
    fn a_deployment_removes_only_the_restrictions_that_a_deployment_has_set() {
        use Sender::{Deployment, DeploymentWithoutAddresses, Editor};
        let list = "traffic.allow=::2";
        let by_hand = "traffic.allow=::2 stack.by-hand=swarm.traffic.allow";
        let loopback = "traffic.allow.81/tcp=127.0.0.1,::1";

        for (current, sent, sender, expected) in [
            ("", list, Editor, by_hand),
            ("", "volume.policy=keep", Editor, "volume.policy=keep"),
            (by_hand, "", Deployment, by_hand),
            (by_hand, "", DeploymentWithoutAddresses, by_hand),
            (by_hand, "stack.by-hand=swarm.traffic.allow", Editor, ""),
            (by_hand, list, Deployment, list),
            ("", list, Deployment, list),
            (list, "", DeploymentWithoutAddresses, ""),
            (loopback, "", DeploymentWithoutAddresses, loopback),
            (loopback, "", Deployment, ""),
        ] {
            let mut wanted = spec(sent);
            carry_over(&spec(current), &mut wanted, sender);
            assert_eq!(wanted, spec(expected), "{current}: {sent} by {sender:?}");
        }

        let unpublished = || ServiceSpec {
            endpoint: None,
            ..spec("")
        };
        let mut wanted = unpublished();
        carry_over(&spec(by_hand), &mut wanted, Deployment);
        assert_eq!(wanted, unpublished());
    }

    #[test]
    fn an_automatic_rollback_opens_nothing_and_takes_back_what_was_opened() {
        let (narrow, wide) = ("traffic.allow=10.0.0.1", "traffic.allow=10.0.0.0/8");
        let audited = "policy.allow=api policy.mode=audit";

        for (earlier, failed, expected) in [
            ("", narrow, narrow),
            (wide, narrow, narrow),
            (narrow, wide, narrow),
            (narrow, "", narrow),
            ("traffic.allow.81=::/0", narrow, narrow),
            ("", "traffic.allow.82=::2 traffic.prefer=local", ""),
            ("", "policy.egress=none", "policy.egress=none"),
            (
                "policy.allow=api",
                "policy.allow=api,web",
                "policy.allow=api",
            ),
            (audited, "policy.allow=api", "policy.allow=api"),
            (
                "policy.egress=none",
                "policy.allow=api",
                "policy.egress=none policy.allow=api",
            ),
        ] {
            let mut restored = spec(earlier);
            keep_through_rollback(&spec(failed), &mut restored);
            assert_eq!(restored, spec(expected), "{earlier} to {failed}");
        }
    }
}
