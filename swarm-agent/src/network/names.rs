//! What a container resolves names with: its hostname, `/etc/hosts`, `/etc/resolv.conf`, and the
//! table of its resolver.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::{IpAddr, Ipv4Addr},
    path::Path,
};

use swarm_agent_core::datapath::{NameChanges, TaskNames};
use swarm_agent_executor::ContainerId;
use swarm_agent_net::dns::{
    NameTable, NetworkNames, SharedNames,
    etc_files::{self, ResolvConf},
};
use swarm_model::{
    local_networks::LocalNetwork,
    types::{ContainerSpec, HOST_GATEWAY},
};

/// What the host's own processes go by.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostNames {
    pub(crate) hostname: String,
    /// Text of `/etc/hosts`.
    pub(crate) hosts: String,
    pub(crate) resolv_conf: ResolvConf,
}

/// The text of a container's three files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NameFiles {
    pub(crate) hostname: String,
    pub(crate) hosts: String,
    pub(crate) resolv_conf: String,
}

/// What a container's files say about its network.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Placement<'a> {
    /// Whether it uses the host's network namespace.
    pub(crate) on_host: bool,
    /// The addresses of its hostname.
    pub(crate) own: &'a [IpAddr],
    /// Whether it sends its queries to 127.0.0.11.
    pub(crate) uses_resolver: bool,
}

impl HostNames {
    /// A file that is not there is empty for the host as well.
    pub(crate) fn read(hostname: &str, resolv_conf: &Path) -> Self {
        Self {
            hostname: hostname.to_owned(),
            hosts: fs::read_to_string("/etc/hosts").unwrap_or_default(),
            resolv_conf: ResolvConf::read(resolv_conf),
        }
    }

    /// The files of a container.
    pub(crate) fn files(
        self,
        spec: &ContainerSpec,
        id: &ContainerId,
        placement: Placement<'_>,
    ) -> NameFiles {
        let Placement { on_host, own, .. } = placement;
        let hostname = match spec.hostname.as_str() {
            "" if on_host => self.hostname,
            "" => id.short().to_owned(),
            given => given.to_owned(),
        };
        let hosts = if on_host {
            // The first line with a name wins.
            etc_files::host_lines(&extra_hosts(&spec.hosts, Ipv4Addr::LOCALHOST)) + &self.hosts
        } else {
            let gateway = LocalNetwork::DEFAULT.gateway;
            etc_files::hosts(&hostname, own, &extra_hosts(&spec.hosts, gateway))
        };
        let dns = &spec.dns;
        let mut resolv_conf =
            self.resolv_conf
                .overridden(&dns.nameservers, &dns.search, &dns.options);
        if placement.uses_resolver {
            resolv_conf = resolv_conf.through_resolver();
        }
        NameFiles {
            hostname,
            hosts,
            resolv_conf: resolv_conf.to_string(),
        }
    }
}

/// The `--host` entries, `address name...`, as pairs. Managers of 0.2.0 accepted any text.
fn extra_hosts(entries: &[String], host: Ipv4Addr) -> Vec<(IpAddr, String)> {
    let pair = |entry: &String| {
        let (address, names) = entry.trim().split_once(char::is_whitespace)?;
        let address = match address {
            HOST_GATEWAY => host.into(),
            other => other.parse().ok()?,
        };
        Some((address, names.to_owned()))
    };
    entries.iter().filter_map(pair).collect()
}

/// The names in the resolver's form.
pub(crate) fn name_table(names: TaskNames) -> NameTable {
    let networks = names.networks.into_iter().map(|view| NetworkNames {
        network: view.network,
        names: records(view.names),
        reverse: view.reverse,
    });
    NameTable {
        preferred: records(names.preferred),
        networks: networks.collect(),
        is_confined: names.is_confined,
        service: names.service.map_or_default(|it| it.to_string()),
        search: names.search,
        subnets: (names.subnets.into_iter())
            .map(|(name, subnet)| (name, subnet.into()))
            .collect(),
    }
}

/// Copies the changed records from `part`, which has the same networks as the resolver's table.
pub(crate) fn update_names(shared: &SharedNames, changes: &NameChanges, part: TaskNames) {
    let part = name_table(part);
    shared.update(|table| {
        let mut differs = table.is_confined != part.is_confined;
        table.is_confined = part.is_confined;
        differs |= changes.copy_names(&part.preferred, &mut table.preferred);
        for (from, to) in part.networks.iter().zip(&mut table.networks) {
            differs |= changes.copy_names(&from.names, &mut to.names);
            differs |= changes.copy_reverse(&from.network, &from.reverse, &mut to.reverse);
        }
        differs
    });
}

fn records(records: BTreeMap<String, BTreeSet<IpAddr>>) -> BTreeMap<String, Vec<IpAddr>> {
    let all = records.into_iter();
    all.map(|(name, addresses)| (name, Vec::from_iter(addresses)))
        .collect()
}
