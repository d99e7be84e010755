//! The specification of a service. Users send it to create or update a service, and get it back
//! unchanged.

use std::collections::BTreeMap;

use swarm_derive::docker;
use swarm_model::{
    id::NetworkId,
    types::{self, Labels},
};

use crate::{
    HttpError,
    json::{
        self,
        convert::{self, FromJson, Struct, ToJson, to_json},
    },
    network::local,
    swarm::{
        endpoint::EndpointSpec,
        notation,
        task_spec::{NetworkAttachmentConfig, TaskSpec},
    },
};

/// The identifiers of networks, by the name or identifier that the request contains. The caller
/// resolves them.
pub type ResolvedNetworks = BTreeMap<String, NetworkId>;

/// A service's specification.
#[docker(types::ServiceSpec)]
pub struct ServiceSpec {
    /// Name. If it is empty, the engine chooses one.
    #[omitempty]
    #[core(annotations.name)]
    pub name: String,
    /// Labels.
    #[core(annotations.labels)]
    pub labels: Labels,
    /// The specification of the tasks.
    #[core(task)]
    pub task_template: TaskSpec,
    /// How many tasks run, and on which nodes.
    pub mode: ServiceMode,
    /// How updates replace tasks.
    #[omitempty]
    #[core(update)]
    pub update_config: Option<UpdateConfig>,
    /// How rollbacks replace tasks.
    #[omitempty]
    #[core(rollback)]
    pub rollback_config: Option<UpdateConfig>,
    /// Networks, at the position that old clients use. Ignored if `task_template` contains
    /// networks.
    #[omitempty]
    #[core(none)]
    pub networks: Vec<NetworkAttachmentConfig>,
    /// How clients reach the service.
    #[omitempty]
    #[core(endpoint)]
    pub endpoint_spec: Option<EndpointSpec>,
}

/// How many tasks run, and on which nodes. Only one field is set.
#[docker(omitempty)]
pub struct ServiceMode {
    /// A fixed number of tasks.
    pub replicated: Option<Replicated>,
    /// One task per node.
    pub global: Option<Global>,
    /// A fixed number of tasks that run to completion.
    pub replicated_job: Option<ReplicatedJob>,
    /// One task per node that runs to completion.
    pub global_job: Option<Global>,
}

/// A fixed number of tasks.
#[docker(omitempty)]
#[derive(Copy)]
pub struct Replicated {
    /// The number of tasks. 1 if it is missing.
    pub replicas: Option<u64>,
}

/// A fixed number of tasks that run to completion.
#[docker(omitempty)]
#[derive(Copy)]
pub struct ReplicatedJob {
    /// Maximal number of tasks that run at the same time. 1 if it is missing.
    pub max_concurrent: Option<u64>,
    /// Number of tasks that must complete. `max_concurrent` if it is missing.
    pub total_completions: Option<u64>,
}

/// One task per node.
#[docker]
#[derive(Copy)]
pub struct Global {}

/// How an update or rollback replaces tasks.
#[docker(omitempty, types::UpdateConfig)]
pub struct UpdateConfig {
    /// Number of tasks that are replaced at the same time.
    #[no_omitempty]
    pub parallelism: u64,
    /// Pause between two replacements, in nanoseconds.
    #[range(0.., "TaskSpec: update-delay cannot be negative")]
    pub delay: i64,
    /// What happens when a new task fails: `pause`, `continue` or `rollback`.
    pub failure_action: String,
    /// How long a new task is watched for failures, in nanoseconds.
    #[range(0.., "TaskSpec: update-monitor cannot be negative")]
    #[left_out(monitor_left_out)]
    pub monitor: i64,
    /// Tolerated ratio of failed tasks.
    #[no_omitempty]
    #[serde(serialize_with = "json::ratio")]
    #[core(max_failure_ratio_ppm)]
    pub max_failure_ratio: f64,
    /// `stop-first` or `start-first`.
    pub order: String,
}

impl ServiceSpec {
    /// Parses the specification in a request, and refuses settings that are not supported.
    pub fn from_json(body: &[u8]) -> Result<Self, HttpError> {
        json::parse(body)
    }

    /// The networks of the tasks, at either position.
    pub fn attachments(&self) -> &[NetworkAttachmentConfig] {
        match self.task_template.networks.as_slice() {
            [] => &self.networks,
            networks => networks,
        }
    }

    /// Moves the networks to the template, if they are beside it. Returns whether they were.
    pub fn gather_networks(&mut self) -> bool {
        let networks = core::mem::take(&mut self.networks);
        let beside = self.task_template.networks.is_empty() && !networks.is_empty();
        if beside {
            self.task_template.networks = networks;
        }
        beside
    }

    /// The names or identifiers of the swarm's networks in the request.
    pub fn network_targets(&self) -> impl Iterator<Item = &str> {
        let networks = self.attachments().iter();
        let targets = networks.map(|network| network.target.as_str());
        targets.filter(|target| local::find(target).is_none())
    }

    /// Whether it was made from a file. A client that edits a service sends the identifiers of its
    /// networks back, and a deployment has names.
    pub fn names_networks(&self, networks: &ResolvedNetworks) -> bool {
        self.attachments().iter().any(|network| {
            let target = network.target.as_str();
            match local::find(target) {
                Some(of_node) => target != local::id(of_node),
                None => networks.get(target).is_none_or(|id| id.as_str() != target),
            }
        })
    }

    /// Converts the request to a core specification. `networks` must contain every target of
    /// [`Self::network_targets`].
    pub fn into_core(
        mut self,
        networks: &ResolvedNetworks,
    ) -> Result<types::ServiceSpec, HttpError> {
        if self.task_template.container_spec.is_none() {
            return Err(HttpError::invalid("mismatched Runtime and *Spec fields"));
        }
        let beside = self.gather_networks();
        let networks_of_swarm = self.task_template.networks.iter_mut();
        for network in networks_of_swarm.filter(|found| local::find(&found.target).is_none()) {
            let id = networks.get(&network.target);
            let id = id.ok_or_else(|| HttpError::no_such_network(&network.target))?;
            network.target = id.to_string();
        }
        let notation = notation::of(&self.task_template);
        let mut spec: types::ServiceSpec = convert::new(self)?;
        spec.notation = notation;
        spec.task_networks_left_out = beside;
        Ok(spec)
    }

    /// Makes the API's representation. `insert_defaults` adds the defaults of settings that the
    /// user omitted.
    pub fn from_core(spec: &types::ServiceSpec, insert_defaults: bool) -> Self {
        let mut spec = spec.clone();
        if insert_defaults {
            spec.insert_defaults();
        }
        let mut shown: Self = to_json(&spec);
        shown.task_template.runtime = String::from("container");
        notation::apply(&spec.notation, &mut shown.task_template, insert_defaults);
        if spec.task_networks_left_out {
            shown.networks = core::mem::take(&mut shown.task_template.networks);
        }
        shown
    }
}

impl FromJson<ServiceMode, Struct> for types::ServiceMode {
    fn set_from_json(&mut self, json: ServiceMode) -> Result<(), HttpError> {
        let jobs = (json.replicated_job, json.global_job);
        *self = match (json.replicated, json.global, jobs) {
            (replicated, None, (None, None)) => Self::Replicated {
                replicas: replicated.and_then(|mode| mode.replicas).unwrap_or(1),
            },
            (None, Some(Global {}), (None, None)) => Self::Global,
            (None, None, (Some(job), None)) => {
                let max_concurrent = job.max_concurrent.unwrap_or(1);
                Self::ReplicatedJob {
                    max_concurrent,
                    total_completions: job.total_completions.unwrap_or(max_concurrent),
                }
            }
            (None, None, (None, Some(Global {}))) => Self::GlobalJob,
            _ => return Err(HttpError::invalid("must specify only one service mode")),
        };
        Ok(())
    }
}

impl ToJson<ServiceMode, Struct> for types::ServiceMode {
    fn to_json(&self) -> ServiceMode {
        match *self {
            Self::Replicated { replicas } => ServiceMode {
                replicated: Some(Replicated {
                    replicas: Some(replicas),
                }),
                ..ServiceMode::default()
            },
            Self::Global => ServiceMode {
                global: Some(Global {}),
                ..ServiceMode::default()
            },
            Self::ReplicatedJob {
                max_concurrent,
                total_completions,
            } => ServiceMode {
                replicated_job: Some(ReplicatedJob {
                    max_concurrent: Some(max_concurrent),
                    total_completions: Some(total_completions),
                }),
                ..ServiceMode::default()
            },
            Self::GlobalJob => ServiceMode {
                global_job: Some(Global {}),
                ..ServiceMode::default()
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn read(value: &Value) -> Result<types::ServiceSpec, HttpError> {
        let spec = ServiceSpec::from_json(value.to_string().as_bytes())?;
        let networks: ResolvedNetworks = spec
            .network_targets()
            .map(|target| (target.to_owned(), format!("{target:0>25}").parse().unwrap()))
            .collect();
        spec.into_core(&networks)
    }

    #[test]
    fn oom_scores_from_minus_1000_to_1000_are_accepted() {
        let read = |score: i64| {
            let container = json!({"Image": "i", "OomScoreAdj": score});
            read(&json!({"TaskTemplate": {"ContainerSpec": container}}))
        };
        for score in [-1000, 0, 1000] {
            assert_eq!(read(score).unwrap().task.container.oom_score_adj, score);
        }
        for score in [-1001, 1001] {
            let text = format!(
                "rpc error: code = InvalidArgument desc = Invalid value {score}, range for oom score adj is [-1000, 1000]"
            );
            let refusal = read(score).unwrap_err();
            assert_eq!((refusal.status(), refusal.to_string()), (400, text));
        }
    }

    #[test]
    fn jobs_are_read_and_shown() {
        for (sent, shown) in [
            (
                json!({"ReplicatedJob": {}}),
                json!({"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}}),
            ),
            (
                json!({"ReplicatedJob": {"MaxConcurrent": 2}}),
                json!({"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": 2}}),
            ),
            (
                json!({"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": 5}}),
                json!({"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": 5}}),
            ),
            (json!({"GlobalJob": {}}), json!({"GlobalJob": {}})),
        ] {
            let request = json!({"Mode": sent, "TaskTemplate": {"ContainerSpec": {"Image": "i"}}});
            let spec = read(&request).unwrap();
            let filled = serde_json::to_value(ServiceSpec::from_core(&spec, true)).unwrap();
            assert_eq!(filled["Mode"], shown);
            assert_eq!(filled.get("UpdateConfig"), None, "jobs have none");
        }
    }

    #[test]
    fn health_checks_and_log_drivers_are_read_and_shown() {
        let container = json!({"Image": "i", "Healthcheck": {
            "Test": ["CMD-SHELL", "true"], "Interval": 5_000_000_000_u64, "Timeout": 1_000_000, "Retries": 2,
            "StartPeriod": 3_000_000, "StartInterval": 4_000_000
        }});
        let driver = json!({"Name": "json-file", "Options": {"max-size": "1m"}});
        let request = json!({"TaskTemplate": {"ContainerSpec": container, "LogDriver": driver}});
        let spec = read(&request).unwrap();
        let check = spec.task.container.healthcheck.as_ref().unwrap();
        assert_eq!(check.interval.as_secs(), 5);
        let shown = serde_json::to_value(ServiceSpec::from_core(&spec, false)).unwrap();
        let template = &shown["TaskTemplate"];
        assert_eq!(
            template["ContainerSpec"]["Healthcheck"],
            container["Healthcheck"]
        );
        assert_eq!(template["LogDriver"], driver);
    }

    #[test]
    fn invalid_values_have_swarmkits_messages() {
        let container = json!({"ContainerSpec": {"Image": "x"}});
        for (member, value, text) in [
            (
                "Mode",
                json!({"Replicated": {}, "Global": {}}),
                "must specify only one service mode",
            ),
            (
                "Mode",
                json!({"Replicated": {}, "GlobalJob": {}}),
                "must specify only one service mode",
            ),
            (
                "TaskTemplate",
                json!({"ContainerSpec": {"Healthcheck": {"Interval": -1}}}),
                "rpc error: code = InvalidArgument desc = ContainerSpec: Interval in HealthConfig cannot be less than 1ms",
            ),
            (
                "UpdateConfig",
                json!({"FailureAction": "foo"}),
                "unrecognized update failure action foo",
            ),
            (
                "UpdateConfig",
                json!({"Order": "foo"}),
                "unrecognized update order foo",
            ),
            (
                "EndpointSpec",
                json!({"Mode": "foo"}),
                "invalid resolution mode: \"foo\"",
            ),
            (
                "RollbackConfig",
                json!({"MaxFailureRatio": 2}),
                "rpc error: code = InvalidArgument desc = TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1",
            ),
            (
                "TaskTemplate",
                json!({}),
                "mismatched Runtime and *Spec fields",
            ),
            (
                "TaskTemplate",
                json!({"ContainerSpec": {}, "RestartPolicy": {"Condition": "foo"}}),
                "invalid RestartCondition: \"foo\"",
            ),
        ] {
            let mut spec = json!({"Name": "x", "TaskTemplate": container});
            spec[member] = value;
            let refusal = read(&spec).unwrap_err();
            assert_eq!(
                (refusal.status(), refusal.to_string()),
                (400, text.to_owned())
            );
        }
    }

    #[test]
    fn omitted_settings_get_dockers_defaults_only_on_request() {
        let spec =
            read(&json!({"Name": "x", "TaskTemplate": {"ContainerSpec": {"Image": "i"}}})).unwrap();
        let plain = serde_json::to_value(ServiceSpec::from_core(&spec, false)).unwrap();
        assert_eq!(plain.get("UpdateConfig"), None);
        assert_eq!(plain["TaskTemplate"].get("Resources"), None);
        assert_eq!(plain["Mode"], json!({"Replicated": {"Replicas": 1}}));
        let filled = serde_json::to_value(ServiceSpec::from_core(&spec, true)).unwrap();
        let config = json!({
            "Parallelism": 1, "FailureAction": "pause", "Monitor": 5_000_000_000_u64, "MaxFailureRatio": 0, "Order": "stop-first"
        });
        for group in ["Resources", "Placement", "ContainerSpec/DNSConfig"] {
            let shown = filled["TaskTemplate"].pointer(&format!("/{group}"));
            assert_eq!(shown, Some(&json!({})), "{group}");
        }
        assert_eq!(filled["UpdateConfig"], config);
        assert_eq!(filled["RollbackConfig"], config);
        assert_eq!(
            filled["TaskTemplate"]["RestartPolicy"],
            json!({"Condition": "any", "Delay": 5_000_000_000_u64, "MaxAttempts": 0})
        );
        assert_eq!(
            filled["TaskTemplate"]["ContainerSpec"]["StopGracePeriod"],
            10_000_000_000_u64
        );
        assert_eq!(filled["EndpointSpec"], json!({"Mode": "vip"}));
    }

    /// Some clients compare the specification that they sent with the one they get back, and must
    /// find no difference.
    #[test]
    fn omitted_settings_of_a_policy_are_not_added() {
        let sent = json!({
            "Labels": {}, "Mode": {"Replicated": {"Replicas": 2}},
            "TaskTemplate": {
                "ContainerSpec": {"Image": "i", "DNSConfig": {}, "Isolation": "default"},
                "Resources": {"Limits": {}, "Reservations": {}}, "Placement": {}, "ForceUpdate": 0,
                "RestartPolicy": {"Condition": "on-failure", "MaxAttempts": 0}, "Runtime": "container"
            },
            "UpdateConfig": {"Parallelism": 1, "FailureAction": "pause", "MaxFailureRatio": 0, "Order": "stop-first"}
        });
        let spec = read(&sent).unwrap();
        let shown = ServiceSpec::from_core(&spec, false);
        assert_eq!(serde_json::to_value(shown).unwrap(), sent);
        let filled = ServiceSpec::from_core(&spec, true);
        assert_eq!(filled.update_config.unwrap().monitor, 5_000_000_000);
        let restart = filled.task_template.restart_policy.unwrap();
        assert_eq!((restart.delay, restart.window), (Some(5_000_000_000), None));
    }

    #[test]
    fn networks_are_read_from_the_task_template_or_from_the_service() {
        let container = json!({"Image": "i"});
        let beside =
            json!({"TaskTemplate": {"ContainerSpec": container}, "Networks": [{"Target": "a"}]});
        let mut both = beside.clone();
        both["TaskTemplate"]["Networks"] = json!([{"Target": "b"}]);
        for (request, target) in [(beside, "a"), (both, "b")] {
            let spec = read(&request).unwrap();
            assert_eq!(spec.task.networks.len(), 1);
            let network = spec.task.networks[0].network.as_str();
            assert!(network.ends_with(target));
            // The response has them where the request had them.
            let shown = serde_json::to_value(ServiceSpec::from_core(&spec, false)).unwrap();
            let (beside, inside) = (&shown["Networks"], &shown["TaskTemplate"]["Networks"]);
            let (there, empty) = match target {
                "a" => (beside, inside),
                _ => (inside, beside),
            };
            assert_eq!(
                (there, empty),
                (&json!([{"Target": network}]), &json!(null))
            );
        }
    }

    #[test]
    fn a_restart_window_of_zero_is_shown_if_it_was_given() {
        for (policy, window) in [
            (json!({"Condition": "any"}), json!(null)),
            (json!({"Condition": "any", "Window": 0}), json!(0)),
            (json!({"Condition": "any", "Window": 7}), json!(7)),
        ] {
            let template = json!({"ContainerSpec": {"Image": "i"}, "RestartPolicy": policy});
            let spec = read(&json!({"TaskTemplate": template})).unwrap();
            let shown = serde_json::to_value(ServiceSpec::from_core(&spec, false)).unwrap();
            assert_eq!(shown["TaskTemplate"]["RestartPolicy"]["Window"], window);
        }
    }
}
