//! The warnings about labels that no reply of the server has.

use swarm_api::swarm::service::Service;
use swarm_api::swarm::service_spec::ServiceSpec;
use swarm_model::labels::policy::unmatched::{self, Services};
use swarm_model::labels::table::Kind;
use swarm_model::labels::{policy, review};
use swarm_model::types::{Annotations, Labels};

use crate::app::App;
use crate::error::Outcome;

/// For nodes and volumes, whose replies have no member for warnings.
pub(crate) fn warn(app: &mut App, kind: Kind, labels: &Labels) -> Outcome {
    let warnings = review::warnings(kind, labels);
    warnings.iter().try_for_each(|text| app.warn(text))
}

pub(crate) fn annotations(name: &str, labels: &Labels) -> Annotations {
    Annotations {
        name: name.to_owned(),
        labels: labels.clone(),
    }
}

/// Warns of the rules of a stack's service or network that select none of `all` services. The
/// server cannot tell, because it does not know which services are still to come.
pub(crate) fn warn_of_rules(app: &mut App, owner: &Annotations, all: &[Annotations]) -> Outcome {
    let of_server = unmatched::warnings(owner, Services::OfUnfinishedStack(all));
    let mut warnings = unmatched::warnings(owner, Services::All(all));
    warnings.retain(|text| !of_server.contains(text));
    warnings.iter().try_for_each(|text| app.warn(text))
}

/// The same for one service that is changed by itself.
pub(crate) async fn warn_of_service(app: &mut App, spec: &ServiceSpec) -> Outcome {
    let own = annotations(&spec.name, &spec.labels);
    if own.stack().is_empty() || !policy::is_set(&own.labels) {
        return Ok(());
    }
    let services: Vec<Service> = app.client.get("/services", &[]).await?;
    let specs = services.iter().map(|service| &service.spec);
    let all: Vec<_> = specs.map(|it| annotations(&it.name, &it.labels)).collect();
    warn_of_rules(app, &own, &all)
}

/// Warns of labels that protect traffic or data, and that `new` lacks. `why` ends each warning.
pub(crate) fn warn_of_lost(
    app: &mut App,
    old: &ServiceSpec,
    new: &ServiceSpec,
    why: &str,
) -> Outcome {
    let name = &old.name;
    lost(old, new).try_for_each(|label| {
        app.warn(format_args!(
            "WARNING: {name} loses the label {label}, which {why}"
        ))
    })
}

/// `LABEL=VALUE` of the labels that protect traffic or data, and that `new` lacks.
pub(crate) fn lost(old: &ServiceSpec, new: &ServiceSpec) -> impl Iterator<Item = String> {
    let protects = |label: &str| {
        let prefixes = ["swarm.traffic.allow", "swarm.volume."];
        policy::is_label(label) || prefixes.iter().any(|it| label.starts_with(it))
    };
    let lost =
        (old.labels.iter()).filter(move |it| protects(it.0) && !new.labels.contains_key(it.0));
    lost.map(|(label, value)| format!("{label}={value}"))
}
