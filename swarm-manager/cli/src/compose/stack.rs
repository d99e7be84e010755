//! The objects of a stack, as the Engine API takes them.

use std::collections::BTreeMap;
use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use swarm_api::container_spec::{
    ConfigReference, ContainerSpec, DnsConfig, Healthcheck, ReferenceFile, SecretReference, Ulimit,
};
use swarm_api::endpoint::{EndpointSpec, PortConfig};
use swarm_api::network::{Ipam, IpamConfig, NetworkCreate};
use swarm_api::service_spec::{
    Global, Replicated, ReplicatedJob, ServiceMode, ServiceSpec, UpdateConfig,
};
use swarm_api::task_spec::{
    GenericResource, Limits, LogDriver, NetworkAttachmentConfig, Placement, Preference, Quantity,
    ResourceRequirements, Resources, RestartPolicy, SpreadOver, TaskSpec,
};
use swarm_core::model::Labels;

use super::model::{
    Amounts, Attachment, Check, Deploy, Limit, Network, Port, Project, Reference, Restart, Service,
    Stored, Texts, Update,
};
use super::mounts;
use crate::values::capabilities_of;

/// The label of every object of a stack. Its value is the stack's name.
pub(crate) const NAMESPACE: &str = "com.docker.stack.namespace";
/// The label of a service that has its image as the file names it, without a digest.
pub(crate) const IMAGE: &str = "com.docker.stack.image";

/// The network of services that name none.
const DEFAULT_NETWORK: &str = "default";

/// A stack that is to be deployed.
#[derive(Debug)]
pub(crate) struct Stack {
    pub(crate) name: String,
    pub(crate) project: Project,
}

/// The values of names that have none are empty.
fn texts(given: &Texts) -> Labels {
    let pairs = given.iter();
    pairs
        .map(|(name, value)| (name.clone(), value.clone().unwrap_or_default()))
        .collect()
}

impl Stack {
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

    /// The networks that services use: the requests to create those of the stack, and the names of the others.
    pub(crate) fn networks(&self) -> Result<(Vec<NetworkCreate>, Vec<String>), String> {
        let (mut own, mut external) = (Vec::new(), Vec::new());
        let mut used: Vec<&str> = Vec::new();
        for service in self.project.services.values() {
            used.extend(service.networks.keys().map(String::as_str));
            if service.networks.is_empty() {
                used.push(DEFAULT_NETWORK);
            }
        }
        used.sort_unstable();
        used.dedup();
        let none = Network::default();
        for name in used {
            let network = self.project.networks.get(name);
            if network.is_none() && name != DEFAULT_NETWORK {
                return Err(format!("undefined network {name:?}"));
            }
            let network = network.unwrap_or(&none);
            let full_name = self.name_of(name, &network.name, network.external);
            if network.external == Some(true) {
                external.push(full_name);
            } else {
                own.push(self.network(full_name, network));
            }
        }
        Ok((own, external))
    }

    fn network(&self, name: String, network: &Network) -> NetworkCreate {
        let pools = network.ipam.config.iter().map(|pool| IpamConfig {
            subnet: pool.subnet.clone(),
            gateway: pool.gateway.clone(),
            ip_range: pool.ip_range.clone(),
            ..IpamConfig::default()
        });
        let pools: Vec<_> = pools.collect();
        let driver = match network.driver.as_str() {
            "" => "overlay",
            driver => driver,
        };
        NetworkCreate {
            name,
            driver: driver.to_owned(),
            ipam: Ipam {
                driver: network.ipam.driver.clone(),
                config: (!pools.is_empty()).then_some(pools),
                ..Ipam::default()
            },
            internal: network.internal.unwrap_or_default(),
            attachable: network.attachable.unwrap_or_default(),
            options: texts(&network.driver_opts),
            labels: self.labels(&network.labels),
            enable_ipv6: network.enable_ipv6,
            ..NetworkCreate::default()
        }
    }

    /// The specifications of the stack's own secrets or configs, with their content.
    pub(crate) fn files(&self, kind: &str) -> Result<Vec<Value>, String> {
        let files = if kind == "secret" {
            &self.project.secrets
        } else {
            &self.project.configs
        };
        let own = files.iter().filter(|(_, file)| file.external != Some(true));
        own.map(|(name, file)| self.file(name, file)).collect()
    }

    fn file(&self, name: &str, file: &Stored) -> Result<Value, String> {
        let data = match (&file.content, file.environment.as_str()) {
            (Some(content), _) => content.clone().into_bytes(),
            (None, "") => {
                let path = &file.file;
                fs::read(path).map_err(|error| format!("open {path}: {error}"))?
            }
            (None, variable) => {
                let value = std::env::var(variable);
                let unset = |_| format!("environment variable {variable:?} of {name:?} is not set");
                value.map_err(unset)?.into_bytes()
            }
        };
        let mut spec = json!({
            "Name": self.name_of(name, &file.name, None),
            "Labels": self.labels(&file.labels),
            "Data": STANDARD.encode(data),
        });
        if !file.template_driver.is_empty() {
            spec["Templating"] = json!({"Name": file.template_driver});
        }
        Ok(spec)
    }

    /// The specifications of all services. Networks, secrets and configs have names and no identifiers.
    pub(crate) fn services(&self) -> Result<Vec<ServiceSpec>, String> {
        let services = self.project.services.iter();
        services
            .map(|(name, service)| {
                self.service(name, service)
                    .map_err(|problem| format!("service {name}: {problem}"))
            })
            .collect()
    }

    fn service(&self, name: &str, service: &Service) -> Result<ServiceSpec, String> {
        if service.image.is_empty() {
            return Err("no image specified".to_owned());
        }
        let deploy = &service.deploy;
        let mut labels = self.labels(&deploy.labels);
        labels.insert(IMAGE.to_owned(), service.image.clone());
        let logging = service.logging.as_ref();
        let mut ports: Vec<PortConfig> = service.ports.iter().map(port).collect();
        ports.sort_by_key(|port| (port.published_port, port.target_port));
        Ok(ServiceSpec {
            name: self.scoped(name),
            labels,
            task_template: TaskSpec {
                container_spec: Some(self.container(service)?),
                resources: Some(resources(deploy)),
                restart_policy: restart(service)?,
                placement: Some(placement(deploy)),
                networks: self.attachments(name, service),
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
                mode: deploy.endpoint_mode.to_lowercase(),
                ports,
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
            command: service.entrypoint.clone(),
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

    fn attachments(&self, name: &str, service: &Service) -> Vec<NetworkAttachmentConfig> {
        let default = [(DEFAULT_NETWORK.to_owned(), Attachment::default())].into();
        let networks = if service.networks.is_empty() {
            &default
        } else {
            &service.networks
        };
        let attachment = |(network, given): (&String, &Attachment)| {
            let known = self.project.networks.get(network);
            let target = known.map_or_else(
                || self.scoped(network),
                |known| self.name_of(network, &known.name, known.external),
            );
            let mut aliases = given.aliases.clone();
            if !is_predefined(&target) {
                aliases.push(name.to_owned());
            }
            NetworkAttachmentConfig {
                target,
                aliases,
                driver_opts: texts(&given.driver_opts),
            }
        };
        let mut attachments: Vec<_> = networks.iter().map(attachment).collect();
        attachments.sort_by(|a, b| a.target.cmp(&b.target));
        attachments
    }
}

/// Whether every node has this network. Services have no names on such networks.
pub(crate) fn is_predefined(network: &str) -> bool {
    matches!(network, "bridge" | "host" | "none" | "default")
}

/// `name:address` as the line of a `hosts` file.
fn host(text: &str) -> String {
    let (name, address) = text.split_once(':').unwrap_or((text, ""));
    format!("{address} {name}")
}

fn port(port: &Port) -> PortConfig {
    let given = |text: &str, default: &str| match text {
        "" => default.to_owned(),
        text => text.to_owned(),
    };
    PortConfig {
        name: port.name.clone(),
        protocol: given(&port.protocol, "tcp"),
        target_port: port.target.unwrap_or_default(),
        published_port: port.published.unwrap_or_default(),
        publish_mode: given(&port.mode, "ingress"),
    }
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
