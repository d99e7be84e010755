//! Other builds of the eBPF object, as baselines: `--against FILE`. Their programs take the place of
//! ours in a cluster and adopt its pinned maps, as those of a new agent do.

use std::{fs, path::Path};

use anyhow::{Context as _, Result, ensure};
use aya::{Ebpf, EbpfLoader};
use nix::{
    mount::{MsFlags, mount},
    net::if_::if_nameindex,
};
use swarm_abi::{
    Addr,
    config::{CONFIG_GLOBAL, Config},
    maps::names,
    verdict::Program,
};
use swarm_tests_bpf::{
    cluster::{Cluster, attach},
    cookie,
    fixture::{Fixture, OBJECT, link_tables},
    verifier::full_config,
    world::{NODE_A, NODE_B},
};

use super::mounts::{NONE, privately};

const BPFFS: &str = "/sys/fs/bpf";

pub(crate) struct Object {
    /// That of its file.
    pub(super) name: &'static str,
    bytes: Vec<u8>,
}

impl Object {
    /// Fails unless its pinned maps have the types and sizes of ours.
    pub(crate) fn read(file: &Path) -> Result<Self> {
        let shown = file.display();
        let bytes = fs::read(file).with_context(|| format!("cannot read {shown}"))?;
        let theirs = aya_obj::Object::parse(&bytes);
        let theirs = theirs.with_context(|| format!("{shown} is not an eBPF object"))?;
        let ours = aya_obj::Object::parse(OBJECT)?;
        let shape = |map: &aya_obj::Map| [map.map_type(), map.key_size(), map.value_size()];
        for name in names::ALL {
            let both = ours.maps.get(name).zip(theirs.maps.get(name));
            ensure!(
                both.is_none_or(|(ours, theirs)| shape(ours) == shape(theirs)),
                "cannot compare with {shown}: its map {name} has another layout"
            );
        }
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        Ok(Self {
            name: name.into_owned().leak(),
            bytes,
        })
    }

    /// Replaces the programs of both nodes. `common` is what the cluster was configured with.
    pub(super) fn install(&self, cluster: &mut Cluster, common: &Config) -> Result<()> {
        let kernel = full_config()?;
        for (netns, node, address) in [
            (&cluster.a, &mut cluster.node_a, NODE_A),
            (&cluster.b, &mut cluster.node_b, NODE_B),
        ] {
            let config = Config {
                route_flags: kernel.route_flags,
                skb: kernel.skb,
                node_addr: Addr::v4(address),
                announced_addr: Addr::v4(address),
                host_netns_cookie: netns.run(cookie::current)?,
                ..*common
            };
            // Our programs are detached when they are dropped.
            node.ebpf = privately(|| self.load(&node.ebpf, &config)).context(self.name)?;
            netns.run(|| attach_all(node)).context(self.name)?;
        }
        Ok(())
    }

    fn load(&self, former: &Ebpf, config: &Config) -> Result<Ebpf> {
        mount(NONE, BPFFS, Some("bpf"), MsFlags::empty(), NONE)?;
        let mut loader = EbpfLoader::new();
        loader.override_global(CONFIG_GLOBAL, config, true);
        for name in names::ALL {
            let pin = Path::new(BPFFS).join(name);
            former.map(name).context(name)?.pin(&pin)?;
            loader.map_pin_path(name, pin);
        }
        let ebpf = loader.load(&self.bytes)?;
        link_tables(&ebpf)?;
        Ok(ebpf)
    }
}

/// Attaches the programs to the interfaces of the calling thread's node.
fn attach_all(node: &mut Fixture) -> Result<()> {
    for interface in &if_nameindex()? {
        let program = match interface.name().to_str()? {
            "under0" => Program::UnderlayIngress,
            name if name.starts_with("sw") && name != "swhost0" => Program::TaskIngress,
            _ => continue,
        };
        attach(node, program.text(), interface.index())?;
    }
    Ok(())
}
