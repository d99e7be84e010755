//! `swarm-agent datapath counters` and `show`: the maps as tables, with the names of services.

use std::{collections::BTreeMap, fmt::Write as _};

use swarm_abi::{Addr, maps::names::ESTABLISHED};
use swarm_agent_datapath::{Counters, Dump};

use crate::{
    cli::output::put,
    config::Options,
    inspect::{Inspector, names::ServiceOn},
};

/// Prints the counters, and how full each map is.
pub(super) fn counters(options: &Options) -> anyhow::Result<()> {
    let Inspector { observer, names } = Inspector::open(options)?;
    let tables = counter_tables(&observer.counters()?, &names.numbers(&observer)?)?;
    put(format_args!("{tables}\n{}", observer.map_usage()?))
}

/// Prints the maps. They keep the numbers of services, as `bpftool` shows them; a last table has
/// the names.
pub(super) fn show(options: &Options) -> anyhow::Result<()> {
    let Inspector { observer, names } = Inspector::open(options)?;
    let mut text = Dump(&observer.contents()?).to_string();
    writeln!(text, "established flows (--conntrack-max)")?;
    for map in ESTABLISHED {
        let usage = observer.flow_usage(map)?;
        writeln!(text, "  {map} {} of {}", usage.entries, usage.capacity)?;
    }
    let services = names.numbers(&observer)?;
    writeln!(text, "service names ({})", services.len())?;
    for (number, on) in services {
        writeln!(text, "  {number:>10} {} on {}", on.service, on.network)?;
    }
    put(text)
}

fn counter_tables(
    counters: &Counters,
    services: &BTreeMap<u32, ServiceOn>,
) -> anyhow::Result<String> {
    let mut text = format!(
        "{:<22} {:<52} {:>14} {:>18}\n",
        "PROGRAM", "VERDICT", "PACKETS", "BYTES"
    );
    for ((program, verdict), counter) in &counters.verdicts {
        let (program, verdict) = (program.text(), verdict.text());
        let (packets, bytes) = (counter.packets, counter.bytes);
        writeln!(
            text,
            "{program:<22} {verdict:<52} {packets:>14} {bytes:>18}"
        )?;
    }
    writeln!(text, "\n{:<75} {:>14}", "DROP REASON", "PACKETS")?;
    for (reason, count) in &counters.drops {
        writeln!(text, "{:<75} {:>14}", reason.text(), count.packets)?;
    }
    text.push('\n');
    let headers = ["PACKETS", "BYTES", "NEW FLOWS", "NO BACKEND"].map(str::to_owned);
    text += &service_line("SERVICE", "BACKEND", headers, "NETWORK");
    for (key, stats) in &counters.services {
        // A name is one word, so that scripts can split a line. A removed service has its number.
        let (service, network) = match services.get(&key.service) {
            Some(on) => (on.service.replace(' ', ":"), on.network.as_str()),
            None => (key.service.to_string(), "-"),
        };
        let backend = Addr::from_be32(key.backend_be).to_string();
        let numbers = [
            stats.packets,
            stats.bytes,
            stats.new_flows,
            stats.no_backend,
        ];
        text += &service_line(
            &service,
            &backend,
            numbers.map(|it| it.to_string()),
            network,
        );
    }
    Ok(text)
}

fn service_line(service: &str, backend: &str, numbers: [String; 4], network: &str) -> String {
    let [packets, bytes, new, refused] = numbers;
    format!(
        "{service:<28} {backend:<15} {packets:>14} {bytes:>18} {new:>14} {refused:>14} {network}\n"
    )
}

#[cfg(test)]
mod tests {
    use swarm_abi::{
        maps::{Counter, DropCount, ServiceStats, ServiceStatsKey},
        verdict::{DropReason, Program, Verdict},
    };

    use super::*;

    #[test]
    fn the_table_names_program_verdict_and_reason() {
        let mut counters = Counters::default();
        let (packets, bytes) = (3, 180);
        let key = (Program::TaskIngress, Verdict::Drop);
        counters.verdicts.insert(key, Counter { packets, bytes });
        let count = DropCount {
            packets,
            ..DropCount::default()
        };
        counters.drops.insert(DropReason::SourceSpoofed, count);
        let text = counter_tables(&counters, &BTreeMap::new()).unwrap();
        let lines = text.lines().map(|line| line.split_whitespace().collect());
        let lines: Vec<Vec<_>> = lines.collect();
        assert_eq!(lines[1], ["tc_task_ingress", "dropped", "3", "180"]);
        assert_eq!(lines[4].last(), Some(&"3"));
        assert!(text.contains(DropReason::SourceSpoofed.text()));
    }

    #[test]
    fn counters_have_the_name_of_their_service_if_it_is_known() {
        let mut counters = Counters::default();
        for service in [7, 8] {
            let backend_be = u32::from_ne_bytes([10, 0, 0, 3]);
            let key = ServiceStatsKey {
                service,
                backend_be,
            };
            counters.services.insert(key, ServiceStats::ZERO);
        }
        let web = ServiceOn {
            service: "web".to_owned(),
            network: "app".to_owned(),
            vni: 4097,
        };
        let text = counter_tables(&counters, &BTreeMap::from([(7, web)])).unwrap();
        let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        let rows: Vec<_> = text.lines().skip(5).map(words).collect();
        assert_eq!(rows, ["web 10.0.0.3 0 0 0 0 app", "8 10.0.0.3 0 0 0 0 -"]);
    }
}
