//! A host holds a million established connections while more than as many others come and go. At
//! the end each held one carries a packet in both directions.

use std::{fmt::Write as _, path::PathBuf};

use anyhow::Result;
use serde_json::json;
use swarm_testkit::lab::{Lab, Plan, Underlay};
use swarm_tests_netns::{
    Swarm,
    ordinary_traffic::{self, Clients, Fault, Load, Report, Site},
};

const HELD: u32 = 1_000_000;
/// With the held ones, more flows than the table has slots.
const CHURN: u32 = 1_500_000;
const TABLE: &str = "--conntrack-max=1048576";

/// The results as a table and as JSON, and whether every packet has arrived.
pub(crate) fn measure(agent: PathBuf, manager: PathBuf) -> Result<(String, String, bool)> {
    let plan = Plan {
        hosts: 2,
        underlay: Underlay::Switch,
        agent,
        manager,
    };
    let mut text = "row            held    others  refused     lost  misdelivered\n".to_owned();
    let (mut lines, mut is_met) = (String::new(), true);
    for (row, clients) in [
        ("published", Clients::Crowd),
        ("outbound", Clients::Containers),
    ] {
        let report = hold(&plan, clients)?;
        let [refused, lost, misdelivered] =
            [Fault::Refused, Fault::Lost, Fault::Misdelivered].map(|it| report.count(it));
        writeln!(
            text,
            "{row:<9} {HELD:>9} {CHURN:>9} {refused:>8} {lost:>8} {misdelivered:>13}"
        )?;
        let object = json!({
            "bench": "flows",
            "row": row,
            "held": HELD,
            "others": CHURN,
            "refused": refused,
            "lost": lost,
            "misdelivered": misdelivered,
            "ok": report.is_faultless(),
        });
        writeln!(lines, "{object}")?;
        is_met &= report.is_faultless();
    }
    Ok((text, lines, is_met))
}

fn hold(plan: &Plan, clients: Clients) -> Result<Report> {
    let mut lab = Lab::start(plan)?;
    for host in lab.hosts_mut() {
        host.add_option(TABLE);
    }
    let swarm = Swarm::on(lab)?;
    let load = Load {
        seed: 1,
        clients,
        held: HELD,
        churn: CHURN,
        per_tick: 512,
    };
    let report = ordinary_traffic::run(load, Site::ours(&swarm)?, None, |_| false)?;
    println!("{report}{}", swarm.manager().datapath(&["counters"])?);
    Ok(report)
}
