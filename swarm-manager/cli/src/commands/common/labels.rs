//! Labels on the command line: their edits, and the warnings that no reply of the server has.

use swarm_api::swarm::service::Service;
use swarm_api::swarm::service_spec::ServiceSpec;
use swarm_model::labels::policy::unmatched::{self, Services};
use swarm_model::labels::table::Kind;
use swarm_model::labels::{policy, restrictions, review};
use swarm_model::types::{Annotations, Labels};

use crate::app::App;
use crate::error::{CliError, Outcome};
use crate::flags::Matches;
use crate::values::pairs;

/// Applies `--label-rm`, and then `--label-add`. `kind` names the object in the error.
pub(crate) fn edit(labels: &mut Labels, matches: &Matches, kind: &str) -> Outcome {
    for key in matches.list("label-rm") {
        if labels.remove(key).is_none() {
            return Err(CliError::refused(format!(
                "key {key} doesn't exist in {kind}'s labels"
            )));
        }
    }

    labels.extend(pairs(matches.list("label-add")));
    Ok(())
}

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

/// A stack's service without the labels that were set by hand, which a deployment keeps.
pub(crate) fn of_files(stored: &ServiceSpec) -> ServiceSpec {
    let (mut spec, by_hand) = (stored.clone(), restrictions::by_hand(&stored.labels));
    spec.labels
        .retain(|name, _| !by_hand.contains(name.as_str()));
    spec
}

/// Warns of labels that protect traffic or data, and that `new` lacks. `why` ends each warning.
pub(crate) fn warn_of_lost(
    app: &mut App,
    old: &ServiceSpec,
    new: &ServiceSpec,
    why: &str,
) -> Outcome {
    let name = &old.name;
    restrictions::lost(&old.labels, &new.labels).try_for_each(|label| {
        app.warn(format_args!(
            "WARNING: {name} loses the label {label}, which {why}"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::{self, flag, parse};

    #[test]
    fn a_label_that_is_removed_and_added_has_the_new_value() {
        let known = ["label-add", "label-rm"].map(|name| flag(name, flags::Kind::List, ""));
        let words = ["--label-add=disk=ssd", "--label-rm=disk"].map(String::from);
        let matches = parse(&known, &words, true).unwrap();
        let mut labels = Labels::from([("disk".into(), "hdd".into())]);

        edit(&mut labels, &matches, "node").unwrap();

        assert_eq!(labels, Labels::from([("disk".into(), "ssd".into())]));
    }
}
