//! The services that a client wants listed.

use alloc::{string::String, vec::Vec};

use crate::types::{Labels, Service};

/// Docker's filters `id`, `name` and `label` of services. An empty list excludes nothing. A manager
/// of 0.6.0 ignores them all, so the caller applies them again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceSelection {
    /// The identifier begins with one of these.
    pub ids: Vec<String>,
    /// The name begins with one of these.
    pub names: Vec<String>,
    /// The service has each of these, which have the form `KEY` or `KEY=VALUE`.
    pub labels: Vec<String>,
}

impl ServiceSelection {
    /// Every service.
    pub const ALL: &Self = &Self {
        ids: Vec::new(),
        names: Vec::new(),
        labels: Vec::new(),
    };

    /// Whether a service is wanted.
    pub fn matches(&self, service: &Service) -> bool {
        let begins = |text: &str, prefixes: &[String]| {
            prefixes.is_empty() || prefixes.iter().any(|prefix| text.starts_with(prefix))
        };
        let annotations = &service.spec.annotations;
        begins(service.id.as_str(), &self.ids)
            && begins(&annotations.name, &self.names)
            && (self.labels.iter()).all(|wanted| has_label(&annotations.labels, wanted))
    }
}

/// Whether labels match the value of a filter, which has the form `KEY` or `KEY=VALUE`.
pub fn has_label(labels: &Labels, wanted: &str) -> bool {
    match wanted.split_once('=') {
        None => labels.contains_key(wanted),
        Some((key, value)) => labels.get(key).is_some_and(|found| found == value),
    }
}
