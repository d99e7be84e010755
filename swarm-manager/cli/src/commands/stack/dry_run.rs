//! The managers' dry run of a stack: the plan of `--dry-run`, and the last check of a real deployment.

use serde_json::json;
use swarm_api::swarm::extensions::plan::{
    self as api, PlanKind, PlanRefusal, PlanRequest, PlanService, PlanStep,
};
use swarm_api::swarm::service::Service;
use swarm_model::types::FileKind;

use super::changes;
use super::deploy::{Options, complete, credentials};
use super::files::{self, Changed};
use super::preflight::Existing;
use crate::app::App;
use crate::commands::plan::{self, Format, Objects};
use crate::compose::{Plan, Planned, Stack, reworded};
use crate::error::{CliError, Outcome};

/// A stack whose files and whose place in the swarm the client has checked.
pub(super) struct DryRun<'a> {
    pub(super) stack: &'a Stack,
    pub(super) swarm: &'a Existing,
    pub(super) pruned: &'a [&'a Service],
}

impl DryRun<'_> {
    /// Fails if a request would, and returns the secrets and configs with other content. The client
    /// compares those itself for an older server, and for a stack that does not fit into one request.
    pub(super) async fn check(&self, app: &App, plan: &Plan) -> Result<Vec<Changed>, CliError> {
        let request = PlanRequest {
            checks_only: true,
            ..self.request(plan)
        };
        let found: api::Plan = match app.client.post(api::PATH, &[], &request).await {
            Err(error)
                if plan::is_unsupported(&error)
                    || matches!(error, CliError::Daemon { status: 413, .. }) =>
            {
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
        let mut unresolved = Vec::new();
        for Planned { spec, .. } in &mut plan.services {
            let (auth, known) = (
                credentials(options, spec)?,
                self.swarm.services.get(&spec.name),
            );
            let warning = complete(app, options, spec, auth.as_deref(), known).await;
            unresolved.extend(warning.map(|_| spec.name.clone()));
        }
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
        let objects = Objects {
            services: self.swarm.services.values().collect(),
            networks: &self.swarm.networks,
            new_specs: plan.services.iter().map(|it| &it.spec).collect(),
            new_networks,
            unresolved,
        };
        plan::print(app, found, &objects, format).await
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

    /// Fails with the file and line of the object that is refused.
    fn refuse(&self, plan: &Plan, refusal: Option<&PlanRefusal>) -> Outcome {
        let Some(PlanRefusal {
            kind,
            name,
            message,
        }) = refusal
        else {
            return Ok(());
        };
        let services = (plan.services.iter()).map(|it| (PlanKind::Service, &it.spec.name, &it.key));
        let networks = (plan.networks.iter()).map(|it| (PlanKind::Network, &it.spec.name, &it.key));
        let files = (plan.files.iter()).map(|(kind, it)| ((*kind).into(), &it.spec.name, &it.key));
        let mut all = services.chain(networks).chain(files);
        let key = all
            .find(|it| (it.0, it.1) == (*kind, name))
            .map_or("", |it| it.2);
        let text = reworded(message);
        let field = if text.starts_with("port ") {
            "ports"
        } else {
            ""
        };
        let path = [&format!("{}s", kind.name()), key, field];
        Err(CliError::refused(self.stack.refusal(&path, &text)))
    }
}
