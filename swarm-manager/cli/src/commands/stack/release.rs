//! `stack deploy` with the role `release`, which only updates its own services.

use std::mem::take;

use swarm_api::swarm::service::{Service, ServiceUpdated, check_path};
use swarm_api::swarm::service_spec::ServiceSpec;

use super::preflight::Existing;
use crate::app::App;
use crate::commands::secret_config::relabel;
use crate::compose::{Plan, Planned, Stack};
use crate::error::{CliError, Outcome};

/// Refuses a plan that needs more than the role may do. Otherwise it leaves only the user's own
/// services in the plan, and warns of what cannot be compared.
pub(super) async fn narrow(
    app: &mut App,
    stack: &Stack,
    plan: &mut Plan,
    swarm: &Existing,
    pruned: &[&Service],
) -> Outcome {
    if let Some(service) = pruned.first() {
        let name = &service.spec.name;
        return Err(CliError::refused(format!(
            "the role release may not remove the service {name}"
        )));
    }
    let refuse = |at: [&str; 2], action: String| {
        CliError::refused(stack.refusal(&at, &format!("the role release may not {action}")))
    };
    for Planned { key, spec } in &mut plan.networks {
        // The deployment warns of a changed network. Of its options, the role sees only this one.
        spec.options.retain(|name, _| name == "encrypted");
        if swarm.network(&spec.name).is_none() {
            return Err(refuse(
                ["networks", key.as_str()],
                format!("create the network {}", spec.name),
            ));
        }
    }
    for (kind, Planned { key, spec }) in take(&mut plan.files) {
        let (word, name) = (kind.name(), &spec.name);
        let at = [&*format!("{word}s"), &key];
        let Some(known) = swarm.file(kind, name) else {
            return Err(refuse(at, format!("create the {word} {name}")));
        };
        // For this role the request changes nothing, and is refused if it would.
        match relabel(app, kind, known, &spec).await {
            Err(CliError::Daemon {
                status: 403,
                message,
            }) => return Err(CliError::refused(stack.refusal(&at, &message))),
            checked => checked?,
        }
    }

    let mut warnings = Vec::new();
    for Planned { key, spec } in take(&mut plan.services) {
        let Some(known) = swarm.services.get(&spec.name) else {
            return Err(refuse(
                ["services", &key],
                format!("create the service {}", spec.name),
            ));
        };
        match check(app, spec.clone(), known, swarm).await {
            Ok(None) => plan.services.push(Planned { key, spec }),
            Ok(Some(passed_over)) => warnings.extend(passed_over),
            Err(CliError::Daemon {
                status: 403,
                message,
            }) => {
                return Err(CliError::refused(
                    stack.refusal(&["services", &key], &message),
                ));
            }
            Err(error) => return Err(error),
        }
    }
    warnings.iter().try_for_each(|text| app.warn(text))
}

/// Asks whether an update is permitted. Returns warnings if it would leave the service as it is.
async fn check(
    app: &App,
    spec: ServiceSpec,
    known: &Service,
    swarm: &Existing,
) -> Result<Option<Vec<String>>, CliError> {
    let spec = swarm.identified(spec);
    let reply: ServiceUpdated = app.client.post(&check_path(&known.id), &[], &spec).await?;
    Ok(reply.warnings)
}
