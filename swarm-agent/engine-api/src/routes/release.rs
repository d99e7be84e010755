//! What the handlers with the permission `Release` check. [`swarm_agent_core::release`] decides.

use swarm_agent_core::release::{self, ReleaseRefusal};
use swarm_api::{HttpError, json::changed_members, swarm::service_spec::ServiceSpec};
use swarm_model::{
    error::{Code, ControlError},
    types::{self, Service, Version},
};

use crate::{Api, Role, access::Caller, http::error::ApiError};

/// Refuses another's service. The leader accepts `version` only while the service has the
/// specification of that version, which must therefore be the one that was compared here.
pub(super) fn check_service(
    caller: &Caller,
    service: &Service,
    version: Version,
) -> Result<(), HttpError> {
    if caller.role == Role::Admin {
        return Ok(());
    }
    if !caller.may_release(service.id.as_str()) {
        let (user, name) = (&caller.name, &service.spec.annotations.name);
        let text = format!("user {user} may not change the service {name}");
        return Err(HttpError::new(403, text));
    }
    // While a rollout waits, the earlier specification still makes tasks, and stays the target of
    // an automatic rollback.
    let admitted = release::admit(
        [&service.spec, service.serving_spec()],
        caller.allows_host_root,
    );
    admitted.map_err(|refusal| HttpError::new(403, refusal.to_string()))?;
    if version > service.meta.version {
        return Err(ControlError::new(Code::Aborted, "update out of sequence").into());
    }
    Ok(())
}

/// The specification that the caller gets for asking for `wanted`.
pub(super) fn permitted(
    caller: &Caller,
    current: &types::ServiceSpec,
    wanted: types::ServiceSpec,
) -> Result<types::ServiceSpec, HttpError> {
    if caller.role == Role::Admin {
        return Ok(wanted);
    }
    release::release(current, &wanted).map_err(|refusal| {
        let text = if refusal == ReleaseRefusal::Frozen {
            let fields = changed(&release::frozen(current), &release::frozen(&wanted));
            format!("{refusal}, not {}", fields.join(", "))
        } else {
            refusal.to_string()
        };
        HttpError::new(403, text)
    })
}

/// The members that differ, by their names in the API.
pub(super) fn changed(before: &types::ServiceSpec, after: &types::ServiceSpec) -> Vec<String> {
    let [before, after] = [before, after].map(|spec| ServiceSpec::from_core(spec, false));
    changed_members(&before, &after)
}

/// Refuses an image of another repository, because the agent would connect to its registry.
pub(super) async fn check_image(api: &Api, caller: &Caller, image: &str) -> Result<(), ApiError> {
    if caller.role == Role::Admin {
        return Ok(());
    }
    for id in &caller.services {
        let own = api.control.service(id.as_str()).await?.spec.task.container;
        if release::is_same_repository(&own.image, image) {
            return Ok(());
        }
    }
    let text = format!("no service of user {} has the image {image}", caller.name);
    Err(HttpError::new(403, text).into())
}
