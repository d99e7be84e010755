//! Public load generators and their servers: how each is run in a network namespace, and which
//! figure of its output counts.

use std::{fs, net::Ipv4Addr, path::Path};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use swarm_testkit::{
    netns::{Netns, run},
    wait,
};
use swarm_tests_netns::CONVERGE_TIMEOUT;

use crate::datapath::peers::{Daemons, execute};

const SOCKPERF: u16 = 7001;
const IPERF3: u16 = 7002;
pub(super) const NGINX: u16 = 7003;
/// The servers' ports, in the task and on its node.
pub(super) const PORTS: [u16; 3] = [SOCKPERF, IPERF3, NGINX];

/// Starts all servers in a namespace, and waits until they listen. `directory` is for their files.
pub(super) fn serve(netns: &Netns, directory: &Path) -> Result<Daemons> {
    let file = directory.join("nginx.conf");
    fs::write(&file, nginx_conf())?;
    let mut servers = Daemons::default();
    servers.start(
        netns,
        "sockperf",
        ["server", "--tcp", "-p", &SOCKPERF.to_string()],
    )?;
    servers.start(netns, "iperf3", ["-s", "-p", &IPERF3.to_string()])?;
    let (directory, file) = (directory.to_string_lossy(), file.to_string_lossy());
    servers.start(
        netns,
        "nginx",
        ["-e", "stderr", "-p", &directory, "-c", &file],
    )?;
    wait::until("the servers to listen", CONVERGE_TIMEOUT, || {
        let sockets = execute(netns, "ss -Hltn")?;
        let listens = |port| sockets.contains(&format!(":{port} "));
        ensure!(PORTS.into_iter().all(listens), "{sockets}");
        Ok(())
    })?;
    Ok(servers)
}

/// One process that replies from memory and writes only below its prefix.
fn nginx_conf() -> String {
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|module| format!("{module}_temp_path nginx.tmp;"))
        .concat();
    format!(
        "daemon off; master_process off; pid nginx.pid; events {{}} \
         http {{ {temporary} access_log off; keepalive_requests 1000000; \
         server {{ listen {NGINX}; return 200 ok; }} }}"
    )
}

/// The median round trip of a TCP ping-pong, in microseconds.
pub(super) fn sockperf(from: &Netns, to: Ipv4Addr) -> Result<f64> {
    let words = format!("sockperf ping-pong --tcp --full-rtt -t 1 -i {to} -p {SOCKPERF}");
    number_after(&execute(from, &words)?, "percentile 50.000 =")
}

/// Gigabits per second of one stream, as its receiver counts them.
pub(super) fn iperf3(from: &Netns, to: Ipv4Addr) -> Result<f64> {
    let text = execute(from, &format!("iperf3 --json -n 1G -c {to} -p {IPERF3}"))?;
    let report: Value = serde_json::from_str(&text)?;
    let bits = report["end"]["sum_received"]["bits_per_second"].as_f64();
    Ok(bits.with_context(|| format!("iperf3: {}", report["error"]))? / 1e9)
}

/// Requests per second on 32 connections that stay open.
pub(super) fn wrk_keep_alive(from: &Netns, to: Ipv4Addr) -> Result<f64> {
    wrk(from, to, &[])
}

/// The same with a new connection for each request.
pub(super) fn wrk_close(from: &Netns, to: Ipv4Addr) -> Result<f64> {
    wrk(from, to, &["-H", "Connection: close"])
}

fn wrk(from: &Netns, to: Ipv4Addr, flags: &[&str]) -> Result<f64> {
    let mut wrk = from.command("wrk");
    wrk.args(["-t1", "-c32", "-d1s"]).args(flags);
    requests_per_second(&run(wrk.arg(format!("http://{to}:{NGINX}/")))?)
}

/// wrk succeeds even if requests fail, and counts error responses as requests.
fn requests_per_second(text: &str) -> Result<f64> {
    let failed = text.contains("Socket errors") || text.contains("Non-2xx");
    ensure!(!failed, "requests failed:\n{text}");
    number_after(text, "Requests/sec:")
}

/// Queries per second that a task's resolver answers, with 32 in flight. `queries` lists them.
pub(super) fn dnsperf(from: &Netns, queries: &Path) -> Result<f64> {
    let resolver = Ipv4Addr::from(swarm_abi::resolver::ADDRESS).to_string();
    let mut dnsperf = from.command("dnsperf");
    dnsperf.args(["-q", "32", "-l", "0.5", "-s", &resolver, "-d"]);
    queries_per_second(&run(dnsperf.arg(queries))?)
}

fn queries_per_second(text: &str) -> Result<f64> {
    let answered = number_after(text, "NOERROR")?;
    ensure!(
        answered >= number_after(text, "Queries sent:")?,
        "queries failed:\n{text}"
    );
    number_after(text, "Queries per second:")
}

fn number_after(text: &str, label: &str) -> Result<f64> {
    text.split_once(label)
        .and_then(|(_, rest)| rest.split_whitespace().next()?.parse().ok())
        .with_context(|| format!("no number after `{label}` in:\n{text}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_of_wrk_counts_only_if_no_request_failed() {
        let rate = |errors| requests_per_second(&format!("{errors}\nRequests/sec:  512.50\n")).ok();
        assert_eq!(rate(""), Some(512.5));
        assert_eq!(rate("Socket errors: connect 0, read 3"), None);
        assert_eq!(rate("Non-2xx or 3xx responses: 7"), None);
        assert!(requests_per_second("unable to connect").is_err());
    }

    #[test]
    fn a_run_of_dnsperf_counts_only_if_every_query_was_answered() {
        let rate = |codes| {
            let text = format!("Queries sent: 10\nResponse codes: {codes}\nQueries per second: 20");
            queries_per_second(&text).ok()
        };
        assert_eq!(rate("NOERROR 10 (100.00%)"), Some(20.0));
        assert_eq!(rate("NOERROR 9 (100.00%)"), None);
        assert_eq!(rate("SERVFAIL 10 (100.00%)"), None);
    }
}
