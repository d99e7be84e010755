//! The managers' dry run of a stack: the plan of `--dry-run`, the last check of a real deployment,
//! and a deployment that is bound to its plan.

use serde_json::json;
use swarm_api::swarm::extensions::plan::{
    self as api, BoundDeployment, PlanAction, PlanKind, PlanRefusal, PlanRequest, PlanService,
    PlanStep, RefusedField,
};
use swarm_api::swarm::service::Service;
use swarm_api::swarm::service_spec::ServiceSpec;
use swarm_model::types::FileKind;

use super::changes;
use super::deploy::{Options, complete, credentials};
use super::files::{self, Changed};
use super::preflight::Existing;
use crate::app::App;
use crate::commands::history::NO_ROUTE;
use crate::commands::plan::{self, Format, Objects};
use crate::compose::{Plan, Planned, Stack, reworded};
use crate::error::{CliError, Outcome};

/// The warning about a service of the stack that its files do not have.
pub(super) const DROPPED: &str =
    "the stack's files lack it, and it keeps running: --prune removes it";

/// Whether the managers know that a service has this specification already. They complete
/// specifications, so the client cannot compare them itself.
pub(super) async fn is_unchanged(app: &App, spec: &ServiceSpec) -> bool {
    let request = PlanRequest {
        services: vec![PlanService {
            spec: json!(spec),
            rollback: false,
        }],
        ..PlanRequest::default()
    };
    let found: Result<api::Plan, _> = app.client.post(api::PATH, &[], &request).await;
    found.is_ok_and(|plan| matches!(&plan.steps[..], [step] if step.action == PlanAction::Keep))
}

/// A stack whose files and whose place in the swarm the client has checked.
pub(super) struct DryRun<'a> {
    pub(super) stack: &'a Stack,
    pub(super) swarm: &'a Existing,
    pub(super) pruned: &'a [&'a Service],
    /// The services that the files lack, and that stay.
    pub(super) dropped: &'a [&'a Service],
}

impl DryRun<'_> {
    /// Fails if a request would, and returns the secrets and configs with other content. The client
    /// compares those itself for dockerd, and for a stack that does not fit into one request.
    pub(super) async fn check(&self, app: &App, plan: &Plan) -> Result<Vec<Changed>, CliError> {
        let request = PlanRequest {
            checks_only: true,
            ..self.request(plan)
        };
        let found: api::Plan = match app.client.post(api::PATH, &[], &request).await {
            Err(CliError::Daemon {
                status: 404 | 413, ..
            }) => {
                return files::changed(app, self.stack, plan, self.swarm).await;
            }
            replied => replied?,
        };
        self.refuse(plan, found.refusal.as_ref())?;
        let changed = plan.files.iter().filter(|(kind, file)| {
            let is_it = |it: &&PlanStep| it.kind == (*kind).into() && it.name == file.spec.name;
            found
                .steps
                .iter()
                .find(is_it)
                .is_some_and(|it| it.new_content)
        });
        Ok((changed.map(|(kind, file)| Changed(*kind, file.spec.clone()))).collect())
    }

    pub(super) async fn print(
        &self,
        app: &mut App,
        mut plan: Plan,
        options: &Options<'_>,
        format: Format,
    ) -> Outcome {
        let unresolved = self.resolve_images(app, &mut plan, options).await?;
        let mut found = plan::request(app, &self.request(&plan)).await?;
        self.refuse(&plan, found.refusal.as_ref())?;
        let mut new_networks = Vec::new();
        for Planned { spec, .. } in &plan.networks {
            let Some(known) = self.swarm.network(&spec.name) else {
                new_networks.push(spec);
                continue;
            };
            found.steps.push(PlanStep {
                kind: PlanKind::Network,
                name: spec.name.clone(),
                warnings: Vec::from_iter(changes::ignored(known, spec)),
                ..PlanStep::default()
            });
        }
        found
            .steps
            .extend(self.dropped.iter().map(|service| PlanStep {
                name: service.spec.name.clone(),
                warnings: vec![DROPPED.to_owned()],
                ..PlanStep::default()
            }));
        let objects = Objects {
            services: self.swarm.services.values().collect(),
            networks: &self.swarm.networks,
            new_specs: plan.services.iter().map(|it| &it.spec).collect(),
            new_networks,
            unresolved,
            is_deployment: true,
        };
        plan::print(app, found, &objects, format).await
    }

    /// Has the managers make the changes, if their plan has this token. No tag is resolved again later.
    pub(super) async fn apply(
        &self,
        app: &mut App,
        plan: &mut Plan,
        options: &Options<'_>,
        token: &str,
    ) -> Outcome {
        self.resolve_images(app, plan, options).await?;
        let mut bound = BoundDeployment {
            token: token.to_owned(),
            request: self.request(plan),
            ..BoundDeployment::default()
        };
        for Planned { spec, .. } in &plan.services {
            let auth = credentials(options, spec)?;
            bound
                .registry_auth
                .extend(auth.map(|auth| (spec.name.clone(), auth)));
        }

        let applied: api::Plan = match app.client.post(api::APPLY_PATH, &[], &bound).await {
            Err(CliError::Daemon {
                status: 404,
                message,
            }) if message == NO_ROUTE => {
                let text = "--plan needs a server of version 0.7.0. Nothing was changed";
                return Err(CliError::refused(text));
            }
            replied => replied?,
        };
        self.refuse(plan, applied.refusal.as_ref())?;

        for service in self.pruned {
            app.say(format_args!("Removing service {}", service.spec.name))?;
        }
        for Planned { spec, .. } in &plan.services {
            let is_known = self.swarm.services.contains_key(&spec.name);
            let verb = if is_known { "Updating" } else { "Creating" };
            app.say(format_args!("{verb} service {}", spec.name))?;
        }
        Ok(())
    }

    /// Gives the services their digests, and returns the names of those that have got none.
    async fn resolve_images(
        &self,
        app: &App,
        plan: &mut Plan,
        options: &Options<'_>,
    ) -> Result<Vec<String>, CliError> {
        let mut unresolved = Vec::new();
        for Planned { spec, .. } in &mut plan.services {
            let auth = credentials(options, spec)?;
            let known = self.swarm.services.get(&spec.name);
            let warning = complete(app, options, spec, auth.as_deref(), known).await;
            unresolved.extend(warning.map(|_| spec.name.clone()));
        }
        Ok(unresolved)
    }

    fn request(&self, plan: &Plan) -> PlanRequest {
        let networks = plan.networks.iter().map(|it| &it.spec);
        let networks = networks.filter(|it| self.swarm.network(&it.name).is_none());
        let files = |kind| {
            let files = plan.files.iter().filter(|it| it.0 == kind);
            files.map(|it| json!(it.1.spec)).collect()
        };
        let services = plan.services.iter().map(|it| PlanService {
            spec: json!(self.swarm.identified(it.spec.clone())),
            rollback: false,
        });
        PlanRequest {
            remove: self.pruned.iter().map(|it| it.spec.name.clone()).collect(),
            networks: networks.map(|it| json!(it)).collect(),
            secrets: files(FileKind::Secret),
            configs: files(FileKind::Config),
            services: services.collect(),
            checks_only: false,
        }
    }

    /// Fails with the file and line of what is refused.
    fn refuse(&self, plan: &Plan, refusal: Option<&PlanRefusal>) -> Outcome {
        let Some(refusal) = refusal else {
            return Ok(());
        };

        let section = format!("{}s", refusal.kind.name());
        let mut path = vec![section.as_str()];
        path.extend(key_of(plan, refusal.kind, &refusal.name));

        let mut text = reworded(&refusal.message);
        match refusal.field {
            Some(RefusedField::Ports) => {
                path.push("ports");
                self.end_before_identifier(&mut text);
            }
            Some(RefusedField::Mode) => {
                path.extend(["deploy", "mode"]);
                text = format!("{text}: remove the service {} first", refusal.name);
            }
            None => {}
        }

        Err(CliError::refused(self.stack.refusal(&path, &text)))
    }

    /// Ends a message after the name of the service that it mentions. The identifier that follows is
    /// in no stack file.
    fn end_before_identifier(&self, text: &mut String) {
        let mut services = self.swarm.services.values();
        if let Some(end) = services.find_map(|service| text.find(&format!(" ({})", service.id))) {
            text.truncate(end);
        }
    }
}

/// Returns the key under which the stack's files have the object with this name in the swarm.
fn key_of<'p>(plan: &'p Plan, kind: PlanKind, name: &str) -> Option<&'p str> {
    let key = match kind {
        PlanKind::Service => {
            let mut services = plan.services.iter();
            &services.find(|service| service.spec.name == name)?.key
        }
        PlanKind::Network => {
            let mut networks = plan.networks.iter();
            &networks.find(|network| network.spec.name == name)?.key
        }
        PlanKind::Secret | PlanKind::Config => {
            let files = plan.files.iter().filter(|(own, _)| kind == (*own).into());
            let mut files = files.map(|(_, file)| file);
            &files.find(|file| file.spec.name == name)?.key
        }
    };
    Some(key)
}
