//! What the handlers with the permission `Release` check. [`swarm_agent_core::release`] decides.

use serde_json::json;
use swarm_agent_core::release::{self, ReleaseRefusal};
use swarm_api::{HttpError, json::changed_members, swarm::service_spec::ServiceSpec};
use swarm_model::{
    error::{Code, ControlError},
    id::ServiceId,
    labels::update::{self, ReleaseCommand},
    requests::ServiceSelection,
    types::{self, FileKind, FileSpec, Service, StoredFile, Version},
};

use crate::{
    Api, Role,
    access::{Caller, Subject, audit, shapes},
    http::error::ApiError,
};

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
        audit::fields(&changed(
            &current.clone().normalized(),
            &wanted.clone().normalized(),
        ));
        let text = if refusal == ReleaseRefusal::Frozen {
            let fields = changed(&release::frozen(current), &release::frozen(&wanted));
            format!("{refusal}, not {}", fields.join(", "))
        } else {
            refusal.to_string()
        };
        HttpError::new(403, text)
    })
}

/// Refuses the return to a release that differs in more than the caller may change.
pub(super) async fn check_restore(
    api: &Api,
    caller: &Caller,
    current: &Service,
    wanted: &types::ServiceSpec,
) -> Result<(), ApiError> {
    let command = update::command(&wanted.annotations.labels);
    if let Ok(Some(ReleaseCommand::Restore(number))) = command
        && caller.role != Role::Admin
    {
        let restored = api.control.restored_spec(&current.id, number).await?;
        permitted(caller, &current.spec, restored)?;
    }
    Ok(())
}

/// Refuses a stack that has none of the caller's services.
pub(super) async fn check_stack(api: &Api, caller: &Caller, stack: &str) -> Result<(), ApiError> {
    let is_member = |service: &Service| service.spec.annotations.stack() == stack;
    if caller.role == Role::Admin || stack_services(api, caller).await?.iter().any(is_member) {
        return Ok(());
    }
    let text = format!("user {} has no service in the stack {stack}", caller.name);
    Err(HttpError::new(403, text).into())
}

/// The members that differ, by their names in the API.
pub(super) fn changed(before: &types::ServiceSpec, after: &types::ServiceSpec) -> Vec<String> {
    let [before, after] = [before, after].map(|spec| ServiceSpec::from_core(spec, false));
    changed_members(&before, &after)
}

/// The caller's services, and the others of their stacks.
async fn stack_services(api: &Api, caller: &Caller) -> Result<Vec<Service>, ApiError> {
    let services = api.control.services(ServiceSelection::ALL).await?;
    Ok(release::with_their_stacks(services, &caller.services))
}

/// Whether a service is not the caller's own, but in a stack with one that is. `stack deploy` sends
/// an update for such a service, too.
pub(super) async fn is_of_own_stack_only(
    api: &Api,
    caller: &Caller,
    service: &Service,
) -> Result<bool, ApiError> {
    if caller.may_read_all(service.id.as_str()) {
        return Ok(false);
    }
    let services = stack_services(api, caller).await?;
    Ok(services.iter().any(|it| it.id == service.id))
}

/// Leaves another's service as it is, and returns the warning that says so. Only the members that
/// the caller can read are compared, or the reply would confirm a guess about the others.
pub(super) fn pass_over(
    caller: &Caller,
    current: &types::ServiceSpec,
    wanted: &types::ServiceSpec,
) -> Result<String, HttpError> {
    let [before, after] = [current, wanted].map(|spec| {
        let shown = ServiceSpec::from_core(&release::unresolved(spec), false);
        shapes::SERVICE_SPEC.of(json!(shown), caller.role)
    });
    let (user, name) = (&caller.name, &current.annotations.name);
    let fields = changed_members(&before, &after);
    if !fields.is_empty() {
        audit::fields(&fields);
        let fields = fields.join(", ");
        let text = format!("user {user} may not change the service {name}: {fields}");
        return Err(HttpError::new(403, text));
    }
    audit::no_effect();
    Ok(format!(
        "{name} stays as it is: user {user} may not change it, and settings that it cannot read were not compared"
    ))
}

/// The secrets or configs that a caller below `admin` may know of.
pub(super) async fn files(
    api: &Api,
    caller: &Caller,
    kind: FileKind,
) -> Result<Vec<StoredFile>, ApiError> {
    // The route's permission takes out the content, and no handler stores one of this caller's.
    audit::no_effect();
    let services = stack_services(api, caller).await?;
    let mut files = api.control.files(kind).await?;
    files.retain(|file| release::is_file_of(file, &services));
    Ok(files)
}

/// One of [`files`]. The refusal does not say whether there is another of that name.
pub(super) async fn file(
    api: &Api,
    caller: &Caller,
    kind: FileKind,
    reference: &str,
) -> Result<StoredFile, ApiError> {
    let is_named = |it: &StoredFile| it.id.as_str() == reference || it.lineage().1 == reference;
    let file = files(api, caller, kind).await?.into_iter().find(is_named);
    let file = file.ok_or_else(|| {
        let (user, word) = (&caller.name, kind.name());
        let text = format!("no service or stack of user {user} has the {word} {reference}");
        HttpError::new(403, text)
    })?;
    audit::found(Subject::File(kind), file.id.as_str(), file.lineage().1);
    Ok(file)
}

/// Leaves a secret or config as it is, and refuses a request that would change it.
pub(super) async fn pass_over_file(
    api: &Api,
    caller: &Caller,
    current: &StoredFile,
    wanted: &FileSpec,
) -> Result<(), ApiError> {
    let (spec, has_content) = (&current.spec, !wanted.data.bytes().is_empty());
    let is_secret = current.kind == FileKind::Secret;
    let keeps_content = is_secret || !has_content || wanted.data == spec.data;
    let keeps_rest =
        (&spec.annotations, spec.is_template) == (&wanted.annotations, wanted.is_template);
    if !keeps_content || !keeps_rest {
        let (kind, name) = (current.kind.name(), &spec.annotations.name);
        let text = format!("the role release may not change the {kind} {name}");
        return Err(HttpError::new(403, text).into());
    }

    if is_secret && has_content {
        // Only the leader has a secret's content, and it bounds the guesses.
        let compared = api
            .control
            .compare_secret(&caller.name, &current.id, wanted);
        compared.await.map_err(|error| {
            if error.code == Code::PermissionDenied {
                HttpError::new(403, error.message)
            } else {
                error.into()
            }
        })?;
    }
    Ok(())
}

/// Refuses the log of another's service, and any log without the admin's consent.
pub(super) fn check_logs(
    caller: &Caller,
    service: &ServiceId,
    name: &str,
) -> Result<(), HttpError> {
    let user = &caller.name;
    let text = if !caller.may_read_all(service.as_str()) {
        format!("user {user} may not read the log of the service {name}")
    } else if caller.role != Role::Admin && !caller.allows_logs {
        format!("user {user} may not read logs: it needs a user created with --allow-logs")
    } else {
        return Ok(());
    };
    Err(HttpError::new(403, text))
}

/// Refuses an image of another repository, because the agent would connect to its registry.
pub(super) async fn check_image(api: &Api, caller: &Caller, image: &str) -> Result<(), ApiError> {
    let has_it = |it: &Service| release::is_same_repository(&it.spec.task.container.image, image);
    if caller.role == Role::Admin || stack_services(api, caller).await?.iter().any(has_it) {
        return Ok(());
    }
    let text = format!("no service of user {} has the image {image}", caller.name);
    Err(HttpError::new(403, text).into())
}

/// Refuses a registry that none of the caller's services uses, because the agent would connect to it.
pub(super) async fn check_registry(
    api: &Api,
    caller: &Caller,
    registry: &str,
) -> Result<(), ApiError> {
    if caller.role == Role::Admin {
        return Ok(());
    }
    for id in &caller.services {
        let own = api.control.service(id.as_str()).await?.spec.task.container;
        if release::is_from_registry(&own.image, registry) {
            return Ok(());
        }
    }
    let text = format!(
        "no service of user {} has an image from {registry}",
        caller.name
    );
    Err(HttpError::new(403, text).into())
}
