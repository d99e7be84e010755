//! `/swarm.v1/plan`, and its application. Each body becomes a specification as in the route that would get it, and the
//! leader does the rest. The role `release` gets the plan of the updates that it may make.

use std::collections::BTreeMap;

use axum::{
    Extension,
    extract::{Request, State},
};
use serde_json::Value;
use swarm_api::{
    HttpError, json,
    network::NetworkCreate,
    swarm::{
        extensions::plan::{
            BoundDeployment, Plan, PlanAction, PlanKind, PlanRefusal, PlanRequest, PlanService,
            other_changes,
        },
        secret_config::FileSpec,
        service_spec::{ResolvedNetworks, ServiceSpec},
    },
};
use swarm_model::{
    id::ID_LEN,
    labels::restrictions,
    requests::{DeployedFile, DeployedService, Deployment, NewNetwork, ServiceSelection},
    types::{FileKind, Service},
};

use super::local_images;
use crate::{
    Api, Role,
    access::{Caller, audit},
    http::{
        error::ApiError,
        request::{HandlerResult, json_request, ok, random_hex},
    },
    routes::{lookup, networks, release, swarm::services},
};

pub(crate) async fn plan(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    let request: PlanRequest = serde_json::from_slice(&body).map_err(HttpError::invalid_json)?;
    match read(&api, &caller, &request, &BTreeMap::new()).await? {
        Ok(planner) => ok(&planner.plan().await?),
        Err(refusal) => refused(refusal),
    }
}

pub(crate) async fn apply(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    let mut bound: BoundDeployment =
        serde_json::from_slice(&body).map_err(HttpError::invalid_json)?;
    bound.request.checks_only = false;

    let deployment = match read(&api, &caller, &bound.request, &bound.registry_auth).await? {
        Ok(planner) => planner.deployment,
        Err(refusal) => return refused(refusal),
    };
    let applied = api
        .control
        .apply_deployment(&deployment, &bound.token)
        .await?;
    applied
        .refusal
        .map_or_else(|| ok(&Plan::default()), refused)
}

fn refused(refusal: PlanRefusal) -> HandlerResult {
    ok(&Plan {
        refusal: Some(refusal),
        ..Plan::default()
    })
}

/// Converts the bodies of a request. The inner error is one of the deployment.
async fn read<'a>(
    api: &'a Api,
    caller: &'a Caller,
    request: &PlanRequest,
    registry_auth: &'a BTreeMap<String, String>,
) -> Result<Result<Planner<'a>, PlanRefusal>, ApiError> {
    let others = [&request.networks, &request.secrets, &request.configs];
    let has_others = !request.remove.is_empty() || others.iter().any(|it| !it.is_empty());
    if has_others && caller.role != Role::Admin {
        let text = "the role release may only plan updates of its services";
        return Err(HttpError::new(403, text).into());
    }
    lookup::manager(api).await?;
    let names: Vec<&str> = request.services.iter().map(|it| name(&it.spec)).collect();
    audit::named(&names.join(","));

    let services = api
        .control
        .services(ServiceSelection::ALL)
        .await?
        .into_iter();
    let mut planner = Planner {
        api,
        caller,
        registry_auth,
        services: (services.map(|it| (it.spec.annotations.name.clone(), it))).collect(),
        networks: ResolvedNetworks::new(),
        deployment: Deployment {
            removed: request.remove.clone(),
            checks_only: request.checks_only,
            ..Deployment::default()
        },
    };
    match planner.read(request).await {
        Ok(()) => Ok(Ok(planner)),
        // The caller's rights and the swarm's faults are not the deployment's.
        Err((_, _, error)) if matches!(error.0.status(), 403 | 500 | 502..) => Err(error),
        Err((kind, body, error)) => Ok(Err(PlanRefusal {
            kind,
            name: name(body).to_owned(),
            message: error.0.to_string(),
            field: None,
        })),
    }
}

fn name(body: &Value) -> &str {
    body["Name"].as_str().unwrap_or_default()
}

struct Planner<'a> {
    api: &'a Api,
    caller: &'a Caller,
    /// New credentials, by the names of services.
    registry_auth: &'a BTreeMap<String, String>,
    /// Those that exist, by name.
    services: BTreeMap<String, Service>,
    networks: ResolvedNetworks,
    deployment: Deployment,
}

impl Planner<'_> {
    /// Fails with the body that is refused.
    async fn read<'r>(
        &mut self,
        request: &'r PlanRequest,
    ) -> Result<(), (PlanKind, &'r Value, ApiError)> {
        for body in &request.networks {
            let added = self.add_network(body).await;
            added.map_err(|error| (PlanKind::Network, body, error))?;
        }
        let files = [
            (FileKind::Secret, &request.secrets),
            (FileKind::Config, &request.configs),
        ];
        for (kind, bodies) in files {
            for body in bodies {
                let spec = FileSpec::from_json(body.to_string().as_bytes());
                let spec = spec.map_err(|error| (kind.into(), body, error.into()))?;
                self.deployment.files.push(DeployedFile { kind, spec });
            }
        }
        for service in &request.services {
            let added = self.add_service(service).await;
            added.map_err(|error| (PlanKind::Service, &service.spec, error))?;
        }
        Ok(())
    }

    async fn add_network(&mut self, body: &Value) -> Result<(), ApiError> {
        let mut request = NetworkCreate::from_json(body.to_string().as_bytes())?;
        let has_global_driver = networks::follow_plugin(self.api, &mut request).await?;
        if request.is_local() {
            return Err(HttpError::invalid("a plan covers only networks of the swarm").into());
        }
        let network = NewNetwork {
            id: random_hex()?[..ID_LEN].parse().unwrap_or_default(),
            spec: networks::swarm_spec(self.api, request, has_global_driver).await?,
        };
        let name = network.spec.annotations.name.clone();
        self.networks.insert(name, network.id.clone());
        self.deployment.networks.push(network);
        Ok(())
    }

    async fn add_service(&mut self, service: &PlanService) -> Result<(), ApiError> {
        let (api, caller, rollback) = (self.api, self.caller, service.rollback);
        let current = self.services.get(name(&service.spec));
        let body = json::parse_request::<ServiceSpec>(service.spec.to_string().as_bytes())?.value;
        self.networks = lookup::further_networks(api, &body, self.networks.clone()).await?;
        let sender = services::sender(&body, &self.networks, true);
        let mut spec = body.into_core(&self.networks)?;
        let kept = current.map(|current| &current.spec.task.container.registry_auth);
        let auth = self.registry_auth.get(&spec.annotations.name).or(kept);
        spec.task.container.registry_auth = auth.cloned().unwrap_or_default();

        if let Some(current) = current {
            restrictions::carry_over(&current.spec, &mut spec, sender);
            release::check_service(caller, current, current.meta.version)?;
            if rollback {
                spec = current.rollback_spec().unwrap_or(&current.spec).clone();
            }
            spec = release::permitted(caller, &current.spec, spec)?;
            release::check_restore(api, caller, current, &spec).await?;
        } else if caller.role != Role::Admin {
            return Err(HttpError::new(403, "the role release may not create a service").into());
        } else if rollback {
            return Err(HttpError::invalid("a service that does not exist has no rollback").into());
        }
        if !rollback && !self.deployment.checks_only {
            match current {
                Some(current) => drop(local_images::pin_next(api, &mut spec, current).await?),
                None => local_images::pin(api, &mut spec.task, None).await?,
            }
        }
        (self.deployment.services).push(DeployedService { spec, rollback });
        Ok(())
    }

    async fn plan(&self) -> Result<Plan, ApiError> {
        let mut plan = self.api.control.plan_deployment(&self.deployment).await?;
        let is_deployed = |action| !matches!(action, PlanAction::Keep | PlanAction::Remove);
        let steps = plan.steps.iter_mut();
        for step in steps.filter(|it| it.kind == PlanKind::Service && is_deployed(it.action)) {
            let mut specs = self.deployment.services.iter().map(|it| &it.spec);
            let Some(spec) = specs.find(|it| it.annotations.name == step.name) else {
                continue;
            };
            if let Some(current) = self.services.get(&step.name) {
                let [old, new] = [&current.spec, spec].map(|it| it.clone().normalized());
                (step.details).extend(other_changes(release::changed(&old, &new)));
            }
            // The leader has warned of the volumes, as they are after the earlier steps.
            let mut rest = spec.clone();
            rest.task.container.mounts.clear();
            let warnings = services::warnings(self.api, &rest, Vec::new()).await?;
            step.warnings.splice(0..0, warnings.unwrap_or_default());
        }
        Ok(plan.into())
    }
}
