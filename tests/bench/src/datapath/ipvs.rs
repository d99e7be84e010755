//! A virtual address beside one of IPVS over the kernel's VXLAN and a bridge, which is what Docker uses. `cargo xtask bench ipvs` runs this under an emulated
//! kernel that has IPVS, so only the ratios say something. IPVS is in the client's own namespace, which saves it Docker's way through a further one.

use std::{cell::RefCell, process::Command};

use swarm_testkit::netns::{Netns, run};
use swarm_tests_bpf::{cluster::Cluster, netns};

use crate::{
    datapath::{
        load_balancing::{Measured, repeat, rows},
        peers::{self, Door, Namespaces},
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
    let ours = programs::to_virtual_address(&mut cluster)?;
    let way = ours.way;
    let namespaces = RefCell::default();
    let path = peers::vxlan_on_bridge(&namespaces)?;
    for words in [
        "ip route add default dev eth0".to_owned(),
        format!("ipvsadm -A -t {} -s rr", way.asked),
        format!("ipvsadm -a -t {} -r {} -m", way.asked, path.to.address),
    ] {
        path.from
            .netns
            .run(|| run(Command::new("env").args(words.split(' '))))?;
    }
    let theirs = Door {
        from: path.from.netns,
        way,
        to: path.to,
    };
    let mut all = [
        Measured::new("virtual address", ours),
        Measured::new("IPVS, VXLAN", theirs),
    ];
    repeat(&mut all, rounds)?;
    rows(&all, &[("virtual address", "IPVS, VXLAN", Some(1.0))])
}
