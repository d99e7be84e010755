//! A VIP beside one of IPVS over the kernel's VXLAN and a bridge, which is what Docker uses. `cargo
//! xtask bench ipvs` runs this under an emulated kernel that has IPVS, so only the ratios say
//! something. IPVS is in the client's own namespace, which saves it Docker's hop through a further
//! one.

use std::{cell::RefCell, process::Command};

use swarm_testkit::netns::{Netns, run};
use swarm_tests_bpf::{cluster::Cluster, netns};

use crate::{
    datapath::{
        load_balancing::{Measured, repeat, rows},
        peers::{self, Namespaces, Route},
        programs,
    },
    table::Row,
};

/// Namespaces without a lab, for which the emulated machine has no containerd.
impl Namespaces for RefCell<Vec<netns::Netns>> {
    fn namespace(&self, role: &str) -> anyhow::Result<(String, Netns)> {
        let made = netns::Netns::new(role)?;
        let handle = (made.name().to_owned(), made.clone());
        self.borrow_mut().push(made);
        Ok(handle)
    }
}

pub(crate) fn measure(rounds: u32) -> anyhow::Result<Vec<Row>> {
    let mut cluster = Cluster::new("v")?;
    let ours = programs::to_vip(&mut cluster)?;
    let frontend = ours.frontend;
    let namespaces = RefCell::default();
    let path = peers::vxlan_on_bridge(&namespaces)?;
    for words in [
        "ip route add default dev eth0".to_owned(),
        format!("ipvsadm -A -t {} -s rr", frontend.address),
        format!(
            "ipvsadm -a -t {} -r {} -m",
            frontend.address, path.to.address
        ),
    ] {
        path.from
            .netns
            .run(|| run(Command::new("env").args(words.split(' '))))?;
    }
    let theirs = Route {
        from: path.from.netns,
        frontend,
        to: path.to,
    };
    let mut all = [
        Measured::new("VIP", ours),
        Measured::new("IPVS, VXLAN", theirs),
    ];
    repeat(&mut all, rounds)?;
    rows(&all, &[("VIP", "IPVS, VXLAN", [Some(1.0); 2])])
}
