//! The renewal of idle answers. Programs such as nginx resolve a name only at their start, so an
//! idle address closes only once a new lookup has shown that its name no longer has it.

use alloc::{collections::BTreeSet, string::String, vec::Vec};
use core::net::IpAddr;

use swarm_abi::{
    Addr,
    maps::{AnswerKey, AnswerValue},
};
use swarm_model::id::ServiceId;

use super::answers::{Answers, Expired, IDLE_S, name_of, service_key};

/// The expired answers of a node that wait for a new lookup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Renewals {
    due: BTreeSet<AnswerKey>,
    /// The answers whose name has lost their address.
    lapsed: BTreeSet<AnswerKey>,
}

impl Renewals {
    /// Holds back the renewable answers among `expired`, and returns those to remove.
    pub fn defer(&mut self, expired: &[Expired]) -> Vec<AnswerKey> {
        let lapsed = core::mem::take(&mut self.lapsed);
        let (due, removed): (Vec<&Expired>, Vec<&Expired>) = (expired.iter())
            .partition(|answer| answer.is_renewable && !lapsed.contains(&answer.key));
        self.due = due.iter().map(|answer| answer.key).collect();
        removed.iter().map(|answer| answer.key).collect()
    }

    /// The names that a service's resolver is to look up.
    pub fn due_names(&self, answers: &Answers, service: &ServiceId) -> BTreeSet<String> {
        let due = self.due_of(answers, service);
        due.map(|(_, value)| name_of(value).into()).collect()
    }

    /// Takes the addresses that a name has now. Returns the answers that last for another hour.
    /// Their time of resolution stays, because the order of eviction goes by the service's own use.
    pub fn settle(
        &mut self,
        answers: &Answers,
        service: &ServiceId,
        (name, addresses): (&str, &[IpAddr]),
        now_s: u32,
    ) -> Vec<(AnswerKey, AnswerValue)> {
        let due = self.due_of(answers, service);
        let mut settled: Vec<_> = due
            .filter(|(_, value)| name_of(value) == name)
            .map(|(key, value)| (key, *value))
            .collect();

        settled.retain_mut(|(key, value)| {
            self.due.remove(key);
            let mut present = addresses.iter().map(|ip| Addr::from(ip.to_canonical()));
            let is_kept = present.any(|addr| addr == key.answer.addr);
            if is_kept {
                let until_s = now_s.saturating_add(IDLE_S);
                value.ttl_s = value.ttl_s.max(until_s.saturating_sub(value.resolved_s));
            } else {
                self.lapsed.insert(*key);
            }
            is_kept
        });
        settled
    }

    fn due_of<'a>(
        &self,
        answers: &'a Answers,
        service: &ServiceId,
    ) -> impl Iterator<Item = (AnswerKey, &'a AnswerValue)> {
        let service = service_key(service);
        let own = (self.due.iter()).filter(move |key| key.answer.service == service);
        own.filter_map(|key| Some((*key, answers.get(key)?)))
    }
}
