//! The objects of a stack, as the Engine API takes them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::DeserializeOwned;
use swarm_api::container::spec::{
    ConfigReference, ContainerSpec, DnsConfig, Healthcheck, Privileges, ReferenceFile,
    SecretReference, Ulimit,
};
use swarm_api::network::{Ipam, IpamConfig, NetworkCreate};
use swarm_api::swarm::endpoint::EndpointSpec;
use swarm_api::swarm::secret_config::{FileSpec, SecretDriver, Templating};
use swarm_api::swarm::service_spec::{
    Global, Replicated, ReplicatedJob, ServiceMode, ServiceSpec, UpdateConfig,
};
use swarm_api::swarm::task_spec::{
    GenericResource, Limits, LogDriver, NetworkAttachmentConfig, Placement, Preference, Quantity,
    ResourceRequirements, Resources, RestartPolicy, SpreadOver, TaskSpec,
};
use swarm_model::types::{Labels, NetworkDriver, Scopes};

use super::model::{
    Amounts, Attachment, Check, Deploy, Limit, Network, Project, Reference, Restart, Service,
    Stored, Texts, Update,
};
use super::node::{Node, Problem};
use super::restrictions::{NO_NETWORK, SecurityOption};
use super::{Document, mounts, ports};
use crate::values::input::MAX_CONTENT;
use crate::values::{capabilities_of, entrypoint};

/// The label of every object of a stack. Its value is the stack's name.
pub(crate) const NAMESPACE: &str = swarm_model::types::STACK_LABEL;
/// The label of a service that has its image as the file names it, without a digest.
pub(crate) const IMAGE: &str = swarm_model::types::STACK_IMAGE_LABEL;

/// The network of services that name none.
const DEFAULT_NETWORK: &str = "default";

/// A stack that is to be deployed.
#[derive(Debug)]
pub(crate) struct Stack {
    pub(crate) name: String,
    pub(super) document: Document,
    pub(super) project: Project,
}

fn typed<T: DeserializeOwned>(node: &Node) -> Result<T, String> {
    serde_json::from_value(node.to_json()).map_err(|error| error.to_string())
}

/// The values of names that have none are empty.
pub(super) fn texts(given: &Texts) -> Labels {
    let pairs = given.iter();
    pairs
        .map(|(name, value)| (name.clone(), value.clone().unwrap_or_default()))
        .collect()
}

impl Stack {
    pub(super) fn new(name: &str, document: Document) -> Result<Self, String> {
        let mut objects = document.root.clone();
        objects.remove("services");
        Ok(Self {
            name: name.to_owned(),
            project: typed(&objects)?,
            document,
        })
    }

    /// An error with the file and line of a field, or of as much of its path as the files have.
    pub(crate) fn refusal(&self, path: &[&str], text: &str) -> String {
        let (mut node, mut found) = (&self.document.root, 0);
        while let Some(inner) = path.get(found).and_then(|name| node.get(name)) {
            (node, found) = (inner, found + 1);
        }
        node.problem(text).at(&path[..found]).into()
    }

    /// The name in the swarm of what the file calls `name`.
    pub(super) fn scoped(&self, name: &str) -> String {
        format!("{}_{name}", self.name)
    }

    /// The name in the swarm of an object that may name itself, or that exists already.
    pub(super) fn name_of(&self, name: &str, given: &str, external: Option<bool>) -> String {
        match (given, external) {
            ("", Some(true)) => name.to_owned(),
            ("", _) => self.scoped(name),
            (given, _) => given.to_owned(),
        }
    }

    pub(super) fn labels(&self, own: &Texts) -> Labels {
        let mut labels = texts(own);
        labels.insert(NAMESPACE.to_owned(), self.name.clone());
        labels
    }

    /// The networks that services use and the files define.
    pub(super) fn used_networks(&self) -> BTreeSet<String> {
        let mut used = BTreeSet::new();
        for (_, service) in self.document.root.members("services") {
            let names = service.members("networks").map(|(name, _)| name);
            used.extend(names.filter(|name| self.is_network(name)).cloned());
            let has_none = service.field("network_mode") == NO_NETWORK;
            if service.members("networks").next().is_none() && !has_none {
                used.insert(DEFAULT_NETWORK.to_owned());
            }
        }
        used
    }

    fn is_network(&self, key: &str) -> bool {
        key == DEFAULT_NETWORK || self.project.networks.contains_key(key)
    }

    /// The name of a network in the swarm, and whether it is external.
    pub(super) fn network_name(&self, key: &str) -> (String, bool) {
        let known = self.project.networks.get(key);
        let (given, external) = known.map_or(("", None), |it| (&it.name, it.external));
        (self.name_of(key, given, external), external == Some(true))
    }

    pub(super) fn network(&self, key: &str, node: &Node) -> Result<NetworkCreate, String> {
        let network: Network = typed(node)?;
        let pools = network.ipam.config.iter().map(|pool| IpamConfig {
            subnet: pool.subnet.clone(),
            gateway: pool.gateway.clone(),
            ip_range: pool.ip_range.clone(),
            auxiliary_addresses: texts(&pool.aux_addresses),
        });
        let pools: Vec<_> = pools.collect();
        let driver = match network.driver.as_str() {
            "" => NetworkDriver::Overlay,
            name => name.into(),
        };
        Ok(NetworkCreate {
            name: self.name_of(key, &network.name, None),
            driver: driver.to_string(),
            scope: String::from(match driver.scopes() {
                // Without it, the network would be one of the manager's host alone.
                Scopes::Both => "swarm",
                Scopes::Local | Scopes::Swarm => "",
            }),
            ipam: Ipam {
                driver: network.ipam.driver.clone(),
                options: Some(texts(&network.ipam.options)).filter(|it| !it.is_empty()),
                config: (!pools.is_empty()).then_some(pools),
            },
            internal: network.internal.unwrap_or_default(),
            attachable: network.attachable.unwrap_or_default(),
            options: texts(&network.driver_opts),
            labels: self.labels(&network.labels),
            enable_ipv4: network.enable_ipv4,
            enable_ipv6: network.enable_ipv6,
            ..NetworkCreate::default()
        })
    }

    /// The content of a secret or config.
    pub(super) fn content(&self, node: &Node) -> Result<Vec<u8>, Problem> {
        let sources = ["content", "environment", "file"].into_iter();
        let mut given = sources.filter_map(|field| Some((field, node.get(field)?)));
        if !node.field("driver").is_empty() {
            return given.next().map_or(Ok(Vec::new()), |(field, source)| {
                let text = "cannot be combined with driver, whose plugin has the content";
                Err(source.problem(text).within(field))
            });
        }
        let (Some((field, source)), None) = (given.next(), given.next()) else {
            return Err(node.problem(
                "must have exactly one of file, content, environment, driver and external",
            ));
        };
        let text = source.text().unwrap_or_default();
        let data = match field {
            "file" => (self.document.read)(Path::new(text), MAX_CONTENT),
            "environment" => {
                let value = self.document.variables.get(text).cloned();
                let unset = || format!("environment variable {text:?} is not set");
                value.map(String::into_bytes).ok_or_else(unset)
            }
            _ => Ok(text.into()),
        };
        data.map_err(|text| source.problem(text).within(field))
    }

    pub(super) fn file(&self, key: &str, node: &Node, data: &[u8]) -> Result<FileSpec, String> {
        let file: Stored = typed(node)?;
        let language = Some(file.template_driver).filter(|name| !name.is_empty());
        let driver = SecretDriver {
            name: file.driver,
            options: texts(&file.driver_opts),
        };
        Ok(FileSpec {
            name: self.name_of(key, &file.name, None),
            labels: self.labels(&file.labels),
            data: STANDARD.encode(data),
            driver: (driver != SecretDriver::default()).then_some(driver),
            templating: language.map(|name| Templating {
                name,
                ..Templating::default()
            }),
        })
    }

    pub(super) fn service(&self, name: &str, node: &Node) -> Result<ServiceSpec, String> {
        let service = &typed::<Service>(node)?;
        let deploy = &service.deploy;
        let mut labels = self.labels(&deploy.labels);
        labels.insert(IMAGE.to_owned(), service.image.clone());
        labels.extend(ports::loopback_lists(node));
        let logging = service.logging.as_ref();
        Ok(ServiceSpec {
            name: self.scoped(name),
            labels,
            task_template: TaskSpec {
                container_spec: Some(self.container(service)?),
                resources: Some(resources(deploy)),
                restart_policy: restart(service)?,
                placement: Some(placement(deploy)),
                networks: self.attachments(name, service)?,
                log_driver: logging.map(|logging| LogDriver {
                    name: logging.driver.clone(),
                    options: texts(&logging.options),
                }),
                ..TaskSpec::default()
            },
            mode: mode(deploy)?,
            update_config: deploy.update_config.as_ref().map(update),
            rollback_config: deploy.rollback_config.as_ref().map(update),
            endpoint_spec: Some(EndpointSpec {
                mode: deploy.endpoint_mode.clone(),
                ports: ports::of(node),
            }),
            ..ServiceSpec::default()
        })
    }

    fn container(&self, service: &Service) -> Result<ContainerSpec, String> {
        let added = capabilities_of(&service.cap_add);
        let dropped = capabilities_of(&service.cap_drop);
        let has_dns = [&service.dns, &service.dns_search, &service.dns_opt]
            .iter()
            .any(|list| !list.is_empty());
        let limit = |(name, limit): (&String, &Limit)| Ulimit {
            name: name.clone(),
            soft: limit.soft.unwrap_or_default(),
            hard: limit.hard.unwrap_or_default(),
        };
        let variable = |(name, value): (&String, &Option<String>)| match value {
            Some(value) => format!("{name}={value}"),
            None => name.clone(),
        };
        let secret = |(name, file)| SecretReference {
            file: Some(file),
            secret_name: name,
            ..SecretReference::default()
        };
        let config = |(name, file)| ConfigReference {
            file: Some(file),
            config_name: name,
            ..ConfigReference::default()
        };
        let project = &self.project;
        let secrets = self.references("secret", &service.secrets, &project.secrets)?;
        let configs = self.references("config", &service.configs, &project.configs)?;
        Ok(ContainerSpec {
            image: service.image.clone(),
            labels: self.labels(&service.labels),
            command: service.entrypoint.clone().map_or_default(entrypoint),
            privileges: privileges(service),
            args: service.command.clone(),
            hostname: service.hostname.clone(),
            env: service.environment.iter().map(variable).collect(),
            dir: service.working_dir.clone(),
            user: service.user.clone(),
            groups: service.group_add.clone(),
            init: service.init,
            stop_signal: service.stop_signal.clone(),
            tty: service.tty.unwrap_or_default(),
            open_stdin: service.stdin_open.unwrap_or_default(),
            read_only: service.read_only.unwrap_or_default(),
            mounts: mounts::of(self, service)?,
            stop_grace_period: service.stop_grace_period,
            healthcheck: service.healthcheck.as_ref().map(check).transpose()?,
            hosts: service.extra_hosts.iter().map(|text| host(text)).collect(),
            dns_config: has_dns.then(|| DnsConfig {
                nameservers: service.dns.clone(),
                search: service.dns_search.clone(),
                options: service.dns_opt.clone(),
            }),
            secrets: secrets.into_iter().map(secret).collect(),
            configs: configs.into_iter().map(config).collect(),
            sysctls: texts(&service.sysctls),
            capability_drop: dropped.difference(&added).cloned().collect(),
            capability_add: added.into_iter().collect(),
            ulimits: service.ulimits.iter().map(limit).collect(),
            oom_score_adj: service.oom_score_adj.unwrap_or_default(),
            ..ContainerSpec::default()
        })
    }

    /// The files that a service sees of secrets or configs, with the names of those.
    fn references(
        &self,
        kind: &str,
        references: &[Reference],
        known: &BTreeMap<String, Stored>,
    ) -> Result<Vec<(String, ReferenceFile)>, String> {
        let given = |text: &str, default: &str| match text {
            "" => default.to_owned(),
            text => text.to_owned(),
        };
        let mut files = Vec::new();
        for reference in references {
            let source = &reference.source;
            let file = known.get(source);
            let file = file.ok_or_else(|| format!("undefined {kind} {source:?}"))?;
            let place = ReferenceFile {
                name: given(&reference.target, source),
                uid: given(&reference.uid, "0"),
                gid: given(&reference.gid, "0"),
                mode: reference.mode.unwrap_or(0o444),
            };
            files.push((self.name_of(source, &file.name, file.external), place));
        }
        files.sort_by(|(a, _), (b, _)| a.cmp(b));
        Ok(files)
    }

    fn attachments(
        &self,
        name: &str,
        service: &Service,
    ) -> Result<Vec<NetworkAttachmentConfig>, String> {
        if service.network_mode == NO_NETWORK {
            return Ok(vec![NetworkAttachmentConfig {
                target: NO_NETWORK.to_owned(),
                ..NetworkAttachmentConfig::default()
            }]);
        }

        let default = [(DEFAULT_NETWORK.to_owned(), Attachment::default())].into();
        let networks = if service.networks.is_empty() {
            &default
        } else {
            &service.networks
        };
        let attachment = |(network, given): (&String, &Attachment)| {
            if !self.is_network(network) {
                return Err(format!("undefined network {network:?}"));
            }
            let (target, _) = self.network_name(network);
            let mut aliases = given.aliases.clone();
            if !is_predefined(&target) {
                aliases.push(name.to_owned());
            }
            Ok(NetworkAttachmentConfig {
                target,
                aliases,
                driver_opts: texts(&given.driver_opts),
            })
        };
        let mut attachments = networks
            .iter()
            .map(attachment)
            .collect::<Result<Vec<_>, _>>()?;
        attachments.sort_by(|a, b| a.target.cmp(&b.target));
        Ok(attachments)
    }
}

/// Whether every node has this network. Services have no names on such networks.
pub(crate) fn is_predefined(network: &str) -> bool {
    matches!(network, "bridge" | "host" | "none" | "default")
}

/// The last `no-new-privileges` counts.
fn privileges(service: &Service) -> Option<Privileges> {
    let mut options = service.security_opt.iter().rev();
    let is_set = options.find_map(|text| match SecurityOption::read(text) {
        SecurityOption::NoNewPrivileges(is_set) => Some(is_set),
        SecurityOption::Harmless | SecurityOption::Restricting => None,
    });
    is_set?.then(|| Privileges {
        no_new_privileges: true,
        ..Privileges::default()
    })
}

/// `name:address` as the line of a `hosts` file.
fn host(text: &str) -> String {
    let (name, address) = text.split_once(':').unwrap_or((text, ""));
    format!("{address} {name}")
}

fn mode(deploy: &Deploy) -> Result<ServiceMode, String> {
    let replicas = deploy.replicas;
    let mut mode = ServiceMode::default();
    match deploy.mode.as_str() {
        "" | "replicated" => mode.replicated = Some(Replicated { replicas }),
        "replicated-job" => {
            mode.replicated_job = Some(ReplicatedJob {
                max_concurrent: replicas,
                total_completions: replicas,
            });
        }
        "global" | "global-job" if replicas.is_some() => {
            let text = "replicas can only be used with replicated or replicated-job mode";
            return Err(text.to_owned());
        }
        "global" => mode.global = Some(Global {}),
        "global-job" => mode.global_job = Some(Global {}),
        other => return Err(format!("unknown mode: {other}")),
    }
    Ok(mode)
}

fn update(update: &Update) -> UpdateConfig {
    UpdateConfig {
        parallelism: update.parallelism.unwrap_or(1),
        delay: update.delay.unwrap_or_default(),
        failure_action: update.failure_action.clone(),
        monitor: update.monitor.unwrap_or_default(),
        max_failure_ratio: update.max_failure_ratio.unwrap_or_default(),
        order: update.order.clone(),
    }
}

fn resources(deploy: &Deploy) -> ResourceRequirements {
    let limits = |amounts: &Amounts| Limits {
        nano_cpus: amounts.cpus.unwrap_or_default(),
        memory_bytes: amounts.memory.unwrap_or_default(),
        pids: amounts.pids.unwrap_or_default(),
    };
    let reservations = |amounts: &Amounts| {
        let generic = amounts.generic_resources.iter().map(|resource| {
            let wanted = &resource.discrete_resource_spec;
            GenericResource {
                discrete_resource_spec: Some(Quantity {
                    kind: wanted.kind.clone(),
                    value: wanted.value.unwrap_or_default(),
                }),
                ..GenericResource::default()
            }
        });
        Resources {
            nano_cpus: amounts.cpus.unwrap_or_default(),
            memory_bytes: amounts.memory.unwrap_or_default(),
            generic_resources: generic.collect(),
        }
    };
    ResourceRequirements {
        limits: deploy.resources.limits.as_ref().map(limits),
        reservations: deploy.resources.reservations.as_ref().map(reservations),
        ..ResourceRequirements::default()
    }
}

fn placement(deploy: &Deploy) -> Placement {
    let spread = deploy.placement.preferences.iter().map(|by| Preference {
        spread: SpreadOver {
            spread_descriptor: by.spread.clone(),
        },
    });
    Placement {
        constraints: deploy.placement.constraints.clone(),
        preferences: spread.collect(),
        max_replicas: deploy.placement.max_replicas_per_node.unwrap_or_default(),
        ..Placement::default()
    }
}

/// `deploy.restart_policy`, or the service's `restart` in the words of `docker run`.
fn restart(service: &Service) -> Result<Option<RestartPolicy>, String> {
    if let Some(Restart {
        condition,
        delay,
        max_attempts,
        window,
    }) = &service.deploy.restart_policy
    {
        return Ok(Some(RestartPolicy {
            condition: condition.clone(),
            delay: *delay,
            max_attempts: *max_attempts,
            window: *window,
        }));
    }
    let (name, attempts) = service
        .restart
        .split_once(':')
        .unwrap_or((&service.restart, ""));
    let invalid = || format!("invalid restart policy: {:?}", service.restart);
    let condition = match name {
        // Without a policy, Docker restarts the tasks of services as well. `ignored.rs` says so.
        "" | "no" => return Ok(None),
        "always" | "unless-stopped" => "any",
        "on-failure" => "on-failure",
        _ => return Err(invalid()),
    };
    let attempts = match attempts {
        "" => None,
        number => Some(number.parse().map_err(|_| invalid())?),
    };
    Ok(Some(RestartPolicy {
        condition: condition.to_owned(),
        max_attempts: attempts,
        ..RestartPolicy::default()
    }))
}

fn check(check: &Check) -> Result<Healthcheck, String> {
    if check.disable == Some(true) {
        if !check.test.is_empty() {
            return Err("test and disable can't be set at the same time".to_owned());
        }
        return Ok(Healthcheck {
            test: vec!["NONE".to_owned()],
            ..Healthcheck::default()
        });
    }
    Ok(Healthcheck {
        test: check.test.clone(),
        interval: check.interval.unwrap_or_default(),
        timeout: check.timeout.unwrap_or_default(),
        start_period: check.start_period.unwrap_or_default(),
        start_interval: check.start_interval.unwrap_or_default(),
        retries: check.retries.unwrap_or_default(),
    })
}
