//! Adds to a task, as managers describe it, what only this node knows: the setup of its container, and the network it lives in.
//! Pure: the same task and host facts always give the same container.

use std::{collections::BTreeMap, net::Ipv4Addr, path::PathBuf};

use base64::{Engine as _, engine::general_purpose::URL_SAFE, prelude::BASE64_STANDARD};
use swarm_agent_executor::{ContainerFile, ContainerSetup, PullRequest, RegistryCredentials};
use swarm_agent_net::{Attachment, Mac, TaskSandbox};
use swarm_common::{
    hdr::{ENCAP_LEN, SECURE_LEN},
    maps::is_encrypted,
};
use swarm_core::{
    dispatch::{Assignment, AssignmentKey, Assignments},
    expansion::Context,
    id::{FileId, NetworkId},
    model::{self, Network, NodeDescription, NodeNetwork, Task},
    network_options,
};

use super::names::NameFiles;

/// Container label that names the task; the agent finds its containers by it after a restart.
pub(crate) use swarm_api::container::TASK_ID_LABEL as TASK_LABEL;
/// Longest IP packet of a task in bytes, as Docker has it: 1500 on the underlay less 50 of VXLAN (RFC 7348 section 5).
const TASK_MTU: u32 = 1450;
/// Gateway of the node-local network of tasks that are on no overlay.
pub(crate) const LOCAL_GATEWAY: Ipv4Addr =
    Ipv4Addr::from_octets(swarm_common::config::HOST_GATEWAY);
/// Prefix length of that network.
pub(crate) const LOCAL_PREFIX_LEN: u8 = 16;

/// The container of a task in the network namespace at `netns`.
pub(crate) fn container_spec(task: &Task, netns: PathBuf, names: NameFiles) -> ContainerSetup {
    let mut spec = task.spec.container.clone();
    let host_network = uses_host_network(task);
    spec.hostname = names.hostname;
    spec.labels.extend(labels(task));
    spec.env
        .extend(model::resource_variables(&task.generic_resources));
    // The prepared namespace has got them, see `sandbox`.
    let of_netns = spec
        .sysctls
        .extract_if(.., |name, _| name.starts_with("net."));
    let netns_sysctls = of_netns.collect();
    ContainerSetup {
        name: task.container_name(),
        resources: task.spec.resources.clone(),
        netns: Some(netns),
        netns_sysctls,
        host_network,
        hosts: names.hosts,
        resolv_conf: names.resolv_conf,
        files: Vec::new(),
        log: None,
        log_driver: task.log_driver.clone(),
        spec,
    }
}

/// Whether the task has the host's interfaces instead of its own.
pub(crate) fn uses_host_network(task: &Task) -> bool {
    task.spec.node_network == Some(NodeNetwork::Host)
}

/// Whether the agent answers the task's questions for names.
pub(crate) fn has_resolver(task: &Task) -> bool {
    matches!(task.spec.node_network, None | Some(NodeNetwork::Bridge))
}

/// Whether the task gets an address that only its node knows.
pub(crate) fn needs_local_address(task: &Task) -> bool {
    task.attachments.is_empty() && has_resolver(task)
}

/// Fills in the templates of a task's specification, and returns its secrets and configs.
pub(crate) fn complete(
    task: &mut Task,
    node: &NodeDescription,
    assigned: &Assignments,
) -> Result<Vec<ContainerFile>, String> {
    task.spec.container = Context { task, node }.container()?;
    let context = Context { task, node };
    let find = |id: &FileId| match assigned.get(&AssignmentKey::File(id.clone())) {
        Some(Assignment::File(file)) => Some(file),
        Some(_) | None => None,
    };
    let contents = |id: &FileId| find(id).map(|file| file.data.clone());
    let references = context.task.spec.container.files();
    let files = references.map(|(kind, reference)| {
        let file_name = format!("{} {}", kind.name(), reference.name);
        let file = find(&reference.file).ok_or_else(|| format!("{file_name} was removed"))?;
        let data = if file.is_template {
            let filled = context.file(&file.data, &contents);
            filled.map_err(|error| format!("failed to expand templated {file_name}: {error}"))?
        } else {
            file.data.clone()
        };
        Ok(ContainerFile {
            target: reference.path(kind),
            data,
            uid: reference.uid,
            gid: reference.gid,
            mode: reference.mode,
        })
    });
    files.collect()
}

/// What to pull and as whom.
pub(crate) fn pull_request(task: &Task) -> PullRequest {
    let spec = &task.spec.container;
    PullRequest {
        image: spec.image.clone(),
        auth: credentials(&spec.registry_auth),
    }
}

/// Longest IP packet of a task on this underlay, in bytes: what fits when wrapped. Never more than Docker's, because what lies
/// between two hosts with long packets need not carry them.
pub(crate) fn task_mtu(underlay_mtu: u32) -> u32 {
    const WRAPPING: u32 = 50;
    const _: () = assert!(WRAPPING as usize == ENCAP_LEN);
    TASK_MTU.min(underlay_mtu.saturating_sub(WRAPPING))
}

/// The network of a task: one interface per attachment, the default route over the first one.
pub(crate) fn sandbox(
    task: &Task,
    networks: &BTreeMap<NetworkId, Network>,
    local_address: Option<Ipv4Addr>,
    mtu: u32,
) -> TaskSandbox {
    let mut attachments = attachments(task, networks, mtu);
    if let Some(address) = local_address.filter(|_| attachments.is_empty()) {
        let gateway = Some(LOCAL_GATEWAY);
        attachments.push(interface(0, address, LOCAL_PREFIX_LEN, gateway, mtu));
    }
    let sysctls = task.spec.container.sysctls.iter();
    let sysctls = sysctls
        .filter(|(name, _)| name.starts_with("net."))
        .map(|(name, value)| (name.clone(), value.clone()));
    let of_interfaces = task.attachments.iter().zip(&attachments);
    let of_interfaces = of_interfaces.flat_map(|(attached, interface)| {
        options(task, &attached.network).map_or_else(Vec::new, |options| {
            network_options::sysctls(options, &interface.ifname)
        })
    });
    TaskSandbox {
        name: task.id.to_string(),
        sysctls: sysctls.chain(of_interfaces).collect(),
        attachments,
    }
}

/// Whether a task reaches more than its own networks.
pub(crate) fn has_way_out(sandbox: &TaskSandbox) -> bool {
    let mut attachments = sandbox.attachments.iter();
    attachments.any(|attachment| attachment.default_gateway.is_some())
}

/// What the user wants of the task's interface on a network.
fn options<'a>(task: &'a Task, network: &NetworkId) -> Option<&'a BTreeMap<String, String>> {
    let mut configs = task.spec.networks.iter();
    let config = configs.find(|config| config.network == *network)?;
    Some(&config.driver_opts)
}

fn attachments(task: &Task, networks: &BTreeMap<NetworkId, Network>, mtu: u32) -> Vec<Attachment> {
    let network = |attached: &model::Attachment| networks.get(&attached.network);
    let all = task.attachments.iter();
    // A network made with --internal leads nowhere else, so the default route goes over the first one that does.
    let outward = all
        .clone()
        .position(|attached| network(attached).is_some_and(|network| !network.spec.internal));
    all.enumerate()
        .map(|(index, attached)| {
            let allocation = network(attached).and_then(|network| network.allocation);
            let gateway = allocation.map(|allocation| allocation.gateway);
            let is_secure = allocation.is_some_and(|allocation| is_encrypted(allocation.vni));
            let fits = if is_secure { mtu - SECURE_LEN } else { mtu };
            let own_mtu =
                network(attached).and_then(|found| network_options::mtu(&found.spec.options));
            let interface = interface(
                index,
                attached.address,
                attached.prefix_len,
                gateway.filter(|_| outward == Some(index)),
                own_mtu.map_or(fits, |own| own.min(fits)),
            );
            let ifname = options(task, &attached.network).and_then(network_options::ifname);
            Attachment {
                ifname: ifname.map_or(interface.ifname, str::to_owned),
                ..interface
            }
        })
        .collect()
}

fn interface(
    index: usize,
    address: Ipv4Addr,
    prefix_len: u8,
    default_gateway: Option<Ipv4Addr>,
    mtu: u32,
) -> Attachment {
    Attachment {
        ifname: format!("eth{index}"),
        address,
        prefix_len,
        mac: Mac::of(address),
        mtu,
        default_gateway,
    }
}

/// The labels by which the agent, and Docker's tools, know whose container it is.
fn labels(task: &Task) -> [(String, String); 6] {
    [
        ("com.docker.swarm.node.id", task.node.to_string()),
        ("com.docker.swarm.service.id", task.service.to_string()),
        (
            "com.docker.swarm.service.name",
            task.service_annotations.name.clone(),
        ),
        ("com.docker.swarm.task", String::new()),
        (TASK_LABEL, task.id.to_string()),
        ("com.docker.swarm.task.name", task.container_name()),
    ]
    .map(|(name, value)| (name.to_owned(), value))
}

/// Decodes what the docker client sends as X-Registry-Auth; without a user name or a token the registry is asked anonymously.
pub(crate) fn credentials(encoded: &str) -> Option<RegistryCredentials> {
    let bytes = URL_SAFE
        .decode(encoded)
        .or_else(|_| BASE64_STANDARD.decode(encoded))
        .ok()?;
    let fields: serde_json::Value = serde_json::from_slice(&bytes).ok()?;
    // Go reads names in any capitals, and clients rely on it.
    let text = |name: &str| {
        let mut fields = fields.as_object()?.iter();
        let (_, value) = fields.find(|(field, _)| field.eq_ignore_ascii_case(name))?;
        value
            .as_str()
            .filter(|text| !text.is_empty())
            .map(str::to_owned)
    };
    if let Some(token) = text("registrytoken") {
        return Some(RegistryCredentials::AccessToken(token));
    }
    if let Some(token) = text("identitytoken") {
        return Some(RegistryCredentials::IdentityToken(token));
    }
    let password = text("password").unwrap_or_default();
    Some(RegistryCredentials::of_user(text("username")?, password))
}

#[cfg(test)]
mod tests {
    use swarm_core::{
        dispatch::{FileInfo, key_of},
        id::ID_LEN,
        model::{FileReference, NetworkAllocation, NetworkSpec, Subnet},
    };

    use super::*;

    fn id<T: std::str::FromStr<Err: std::fmt::Debug>>(letter: &str) -> T {
        letter.repeat(ID_LEN).parse().unwrap()
    }

    fn network(letter: &str, third: u8, internal: bool) -> (NetworkId, Network) {
        let gateway = Ipv4Addr::new(10, 0, third, 1);
        let subnet = Subnet {
            address: Ipv4Addr::new(10, 0, third, 0),
            prefix_len: 24,
        };
        let network = Network {
            id: id(letter),
            meta: model::Meta::default(),
            spec: NetworkSpec {
                internal,
                ..NetworkSpec::default()
            },
            allocation: Some(NetworkAllocation {
                vni: 4097,
                subnet,
                gateway,
                next_host: 2,
            }),
        };
        (id(letter), network)
    }

    #[test]
    fn the_default_route_avoids_internal_networks() {
        let attached = |letter: &str, third| model::Attachment {
            network: id(letter),
            address: Ipv4Addr::new(10, 0, third, 5),
            prefix_len: 24,
            aliases: Vec::new(),
        };
        for (internal, expected) in [
            ([false, false], [Some(Ipv4Addr::new(10, 0, 1, 1)), None]),
            ([true, false], [None, Some(Ipv4Addr::new(10, 0, 2, 1))]),
            ([true, true], [None, None]),
        ] {
            let networks = [network("a", 1, internal[0]), network("b", 2, internal[1])].into();
            let task = Task {
                id: id("t"),
                attachments: vec![attached("a", 1), attached("b", 2)],
                ..task()
            };
            let made = sandbox(&task, &networks, None, 1410);
            let gateways: Vec<_> = made.attachments.iter().map(|a| a.default_gateway).collect();
            assert_eq!(gateways, expected, "{internal:?}");
            assert_eq!(has_way_out(&made), internal != [true, true]);
            assert!(made.attachments.iter().all(|a| a.mtu == 1410), "{made:?}");
        }
    }

    #[test]
    fn a_network_can_have_shorter_packets_than_the_underlay() {
        let (id, mut short) = network("a", 1, false);
        let attachment = model::Attachment {
            network: id.clone(),
            ..model::Attachment::default()
        };
        let mut task = task();
        task.attachments = vec![attachment];
        task.spec.networks = vec![model::NetworkAttachmentConfig {
            network: id.clone(),
            driver_opts: [
                (network_options::IFNAME.to_owned(), "lan".to_owned()),
                (
                    network_options::SYSCTLS.to_owned(),
                    "net.ipv4.conf.IFNAME.forwarding=1".to_owned(),
                ),
            ]
            .into(),
            ..model::NetworkAttachmentConfig::default()
        }];
        for (wanted, expected) in [("1280", 1280), ("9000", 1450)] {
            let options = [(network_options::MTU.to_owned(), wanted.to_owned())];
            short.spec.options = options.into();
            let networks = [(id.clone(), short.clone())].into();
            let made = sandbox(&task, &networks, None, 1450);
            assert_eq!(made.attachments[0].mtu, expected);
            assert_eq!(made.attachments[0].ifname, "lan");
            assert_eq!(made.sysctls["net.ipv4.conf.lan.forwarding"], "1");
        }
    }

    #[test]
    fn a_container_is_told_which_resources_are_its_own() {
        let mut task = task();
        task.generic_resources =
            model::GenericResource::parse_all(&["gpu=a", "gpu=b", "ssd=2"]).unwrap();
        let setup = container_spec(&task, PathBuf::new(), NameFiles::default());
        let expected = ["DOCKER_RESOURCE_GPU=a,b", "DOCKER_RESOURCE_SSD=2"];
        assert_eq!(setup.spec.env, expected);
    }

    #[test]
    fn a_tasks_packets_fit_the_underlay_when_wrapped() {
        for (underlay, expected) in [
            (1500, 1450),
            (1460, 1410),
            (9000, 1450),
            (1280, 1230),
            (40, 0),
        ] {
            assert_eq!(task_mtu(underlay), expected, "{underlay}");
        }
    }

    #[test]
    fn templates_of_a_task_and_its_files_are_filled_in() {
        let mut task = task();
        task.spec.container.env = vec!["HOST={{.Node.Hostname}}".to_owned()];
        task.spec.container.configs = vec![FileReference {
            file: id("c"),
            name: "motd".to_owned(),
            target: "/etc/motd".to_owned(),
            uid: 1,
            gid: 2,
            mode: 0o440,
        }];
        let node = NodeDescription {
            hostname: "h1".to_owned(),
            ..NodeDescription::default()
        };
        let missing = complete(&mut task.clone(), &node, &Assignments::new());
        assert_eq!(missing.unwrap_err(), "config motd was removed");
        let file = Assignment::File(FileInfo {
            id: id("c"),
            data: b"on {{env \"HOST\"}}".to_vec().into(),
            is_template: true,
        });
        let assigned = [(key_of(&file), file)].into();
        let files = complete(&mut task, &node, &assigned).unwrap();
        assert_eq!(task.spec.container.env, ["HOST=h1"]);
        let [file] = files.as_slice() else {
            panic!("{files:?}");
        };
        assert_eq!(file.data.bytes(), b"on h1");
        assert_eq!((file.target.as_str(), file.uid), ("/etc/motd", 1));
        assert_eq!((file.gid, file.mode), (2, 0o440));
    }

    fn task() -> Task {
        Task {
            id: id("t"),
            meta: model::Meta::default(),
            spec: model::TaskSpec::default(),
            spec_version: 1,
            service: id("s"),
            service_annotations: model::Annotations::default(),
            slot: 1,
            node: id("n"),
            status: model::TaskStatus::default(),
            desired_state: model::TaskState::Running,
            attachments: Vec::new(),
            endpoint: None,
            draining: false,
            start_after: swarm_core::time::Timestamp::default(),
            started: None,
            early_ends: 0,
            serves: false,
            job_iteration: None,
            log_driver: None,
            generic_resources: Vec::new(),
        }
    }

    #[test]
    fn tokens_go_before_the_password() {
        let sent = |json: &str| credentials(&URL_SAFE.encode(json));
        let token = Some(RegistryCredentials::IdentityToken("t".to_owned()));
        assert_eq!(sent(r#"{"username":"u","identitytoken":"t"}"#), token);
        assert_eq!(sent(r#"{"IdentityToken":"t"}"#), token);
        let user = sent(r#"{"Username":"u","Password":"p","identitytoken":""}"#).unwrap();
        assert_eq!(user, RegistryCredentials::of_user("u".into(), "p".into()));
        let access = Some(RegistryCredentials::AccessToken("a".to_owned()));
        assert_eq!(sent(r#"{"identitytoken":"t","registrytoken":"a"}"#), access);
        assert_eq!(sent("{}"), None);
    }
}
