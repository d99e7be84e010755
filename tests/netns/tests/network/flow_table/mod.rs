//! The default flow table of a host with 2 GB loses nothing of ordinary traffic.

mod netfilter_parity;
mod sockets;

use std::{fs, process::Command};

use swarm_testkit::lab::{Lab, Plan};
use swarm_tests_netns::run_with_stdin;

/// A lab whose agents will find 2 GB of memory, and size their tables by that.
fn small_hosts(plan: &Plan) -> Lab {
    let mut lab = Lab::start(plan).unwrap();
    let meminfo = lab.directory().join("meminfo");
    let real = fs::read_to_string("/proc/meminfo").unwrap();
    let others: String = real
        .split_inclusive('\n')
        .filter(|line| !line.starts_with("Mem"))
        .collect();
    let small = "MemTotal: 1980000 kB\nMemFree: 1500000 kB\nMemAvailable: 1500000 kB\n";
    fs::write(&meminfo, [small, &others].concat()).unwrap();
    let library = format!("{}.so", meminfo.display());
    let define = format!("-DMEMINFO=\"{}\"", meminfo.display());
    let words = [
        "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", &define, "-o", &library, "-xc", "-",
    ];
    let built = run_with_stdin(Command::new("cc"), &words, include_str!("meminfo.c")).unwrap();
    assert!(built.status.success(), "{built:?}");
    for host in lab.hosts_mut() {
        host.set_variable("LD_PRELOAD", &library);
        host.set_variable("SWARM_CONNTRACK_MAX", "");
    }
    lab
}
