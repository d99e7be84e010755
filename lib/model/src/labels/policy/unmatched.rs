//! Warnings about a policy that can be read, but hardly says what its author meant.

use alloc::{format, string::String, vec::Vec};

use super::{
    ALLOW, EGRESS, ISOLATE, Identity, MODE, Parsed, Party, Ports, Rule, Selector, digests,
};
use crate::{spelling::is_within, types::Annotations};

/// The services that rules can select, and how many more are to be expected.
#[derive(Clone, Copy, Debug)]
pub enum Services<'a> {
    /// There are no others, so each rule should select one.
    All(&'a [Annotations]),
    /// A network is created before its members. Only a name near an existing one is suspect.
    BeforeMembers(&'a [Annotations]),
    /// Services of any name may follow. Only what is hardly a name is suspect.
    OfUnfinishedStack(&'a [Annotations]),
}

/// The warnings about the policy of a service or a network.
pub fn warnings(owner: &Annotations, services: Services<'_>) -> Vec<String> {
    let is_network = owner.labels.keys().any(|name| name.starts_with(ISOLATE));
    let incoming = if is_network { ISOLATE } else { ALLOW };
    let Ok(parsed) = Parsed::read(&owner.labels, incoming, "") else {
        return Vec::new(); // it is refused
    };
    if parsed.incoming.is_none() && parsed.egress.is_none() {
        return Vec::from_iter(owner.labels.contains_key(MODE).then(|| {
            format!(
                "label {MODE}=enforce has no effect without rules, so everything is allowed: a service needs {ALLOW} or {EGRESS}, a network {ISOLATE}"
            )
        }));
    }
    let (Services::All(existing)
    | Services::BeforeMembers(existing)
    | Services::OfUnfinishedStack(existing)) = services;
    let is_other = |service: &&Annotations| is_network || service.name != owner.name;
    let all = existing.iter().filter(is_other);
    let all = all.chain((!is_network).then_some(owner));
    let all: Vec<_> = all.map(|it| (it, digests(&it.labels))).collect();
    let identities = all.iter().map(|(service, labels)| Identity {
        name: &service.name,
        stack: service.stack(),
        labels,
    });
    let review = Review {
        stack: owner.stack(),
        services,
        identities: identities.collect(),
    };
    let rules = parsed.incoming.unwrap_or_default();
    rules.iter().filter_map(|it| review.warning(it)).collect()
}

struct Review<'a> {
    /// That of the rules' owner, or empty.
    stack: &'a str,
    services: Services<'a>,
    identities: Vec<Identity<'a>>,
}

impl Review<'_> {
    fn warning(&self, rule: &Rule) -> Option<String> {
        let mut parties = self.identities.iter().copied().map(Party::Service);
        let hint = match &rule.selector {
            Selector::Any
            | Selector::Outside
            | Selector::Nodes
            | Selector::Range(_)
            | Selector::Domain(_) => None,
            selector if parties.any(|party| selector.selects(party)) => None,
            Selector::Service(name) if self.names().any(|it| it == name) => None,
            Selector::Service(name) => self.misread(name).or_else(|| self.missing(name)),
            Selector::Stack(_) => self.if_complete("no stack has this name yet"),
            Selector::Label(_) => self.if_complete("no service has this label yet"),
        }?;
        Some(format!("rule {} selects nothing: {hint}", rule.name))
    }

    /// The names of the services, with the short ones of the owner's stack.
    fn names(&self) -> impl Iterator<Item = &str> {
        self.identities.iter().flat_map(|service| {
            let short = service.name.strip_prefix(self.stack);
            let short = short.and_then(|rest| rest.strip_prefix('_'));
            short.into_iter().chain([service.name])
        })
    }

    /// For ports and keywords that were read as the name of a service.
    fn misread(&self, name: &str) -> Option<String> {
        if Ports::parse(name).is_some() {
            return Some(format!(
                "{name} is read as the name of a service; each port needs its peer, as in PEER:80,PEER:{name}"
            ));
        }
        // `node` and `ant` may be services that are still to come.
        let edits = usize::from(matches!(self.services, Services::All(_)));
        let mut keywords = [("outside", 2), ("none", edits), ("any", edits)].into_iter();
        let (keyword, _) = keywords.find(|(keyword, edits)| is_within(*edits, name, keyword))?;
        Some(format!("did you mean {keyword}?"))
    }

    fn missing(&self, name: &str) -> Option<String> {
        let may_compare = !matches!(self.services, Services::OfUnfinishedStack(_));
        let edits = (name.len() / 3).min(2);
        let is_near = |it: &&str| may_compare && is_within(edits, name, it);
        let near = self.names().find(is_near);
        let near = near.map(|it| format!("did you mean {it}?"));
        near.or_else(|| self.if_complete("no service has this name yet"))
    }

    fn if_complete(&self, hint: &str) -> Option<String> {
        matches!(self.services, Services::All(_)).then(|| hint.into())
    }
}
