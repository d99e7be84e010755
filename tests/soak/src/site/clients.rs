//! The site's clients. Each sends numbered requests to the ingress address, and remembers which were
//! acknowledged and since when its service has been down.

use std::{
    collections::BTreeSet,
    net::Ipv4Addr,
    sync::{Arc, Mutex, mpsc},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use swarm_testkit::{
    http,
    lab::Lab,
    netns::{Netns, run},
};
use swarm_tests_netns::wordpress::{Browser, MEDIA, SITE};

use super::journal::lock;

/// The pause after a failed request.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A stack with a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    PostgreSql,
    Etcd,
    WordPress,
    /// Calls an outside server that its rule names.
    Api,
    /// Sleeps between two requests.
    Wiki,
}

impl Target {
    /// Prefixes of the names of the services and volumes that a request needs.
    pub(super) const fn needs(self) -> &'static [&'static str] {
        match self {
            Self::PostgreSql => &["shop_"],
            Self::Etcd => &["kv_", "etcd-"],
            Self::WordPress => &["blog_", "edge_"],
            Self::Api => &["tools_api", "edge_"],
            Self::Wiki => &["tools_wiki", "tools_pages", "edge_"],
        }
    }

    const fn pause(self) -> Duration {
        Duration::from_millis(match self {
            Self::PostgreSql => 500,
            Self::Etcd => 200,
            Self::WordPress => 5_000,
            Self::Api => 1_000,
            Self::Wiki => 40_000,
        })
    }
}

/// The client's machine, and its ways to the site.
#[derive(Debug, Clone)]
pub(super) struct Machine {
    netns: Netns,
    site: Ipv4Addr,
    pub(super) browser: Browser,
}

impl Machine {
    pub(super) fn of(lab: &Lab) -> Self {
        Self {
            netns: lab.client(),
            site: lab.free_ip(),
            browser: Browser::new(lab, (lab.free_ip(), 80)),
        }
    }

    pub(super) fn sql(&self, statement: &str) -> anyhow::Result<String> {
        let mut psql = self.netns.command("timeout");
        psql.args(["15", "psql", "-qtA", "-U", "postgres", "-c", statement]);
        psql.env("PGHOST", self.site.to_string());
        run(psql.envs([("PGPASSWORD", "secret"), ("PGCONNECT_TIMEOUT", "5")]))
    }

    /// A call of etcd's JSON gateway.
    fn etcd(&self, method: &str, body: &Value) -> anyhow::Result<Value> {
        let (server, path) = ((self.site, 2379).into(), format!("/v3/kv/{method}"));
        let body = body.to_string();
        let call = || http::request("POST", server, &path, &[], body.as_bytes());
        let response = self.netns.run(call)?;
        ensure!(response.status == 200, "etcd: {}", response.text());
        Ok(serde_json::from_slice(&response.body)?)
    }

    /// Has the API connect to a host outside, and returns its report.
    pub(super) fn call(&self, host: &str) -> anyhow::Result<String> {
        let url = format!("http://api.test/cgi-bin/call?{host}");
        self.browser.request(&url, &[])
    }

    pub(super) fn send(&self, target: Target, number: u64) -> anyhow::Result<()> {
        let text = number.to_string();
        match target {
            Target::PostgreSql => drop(self.sql(&format!("insert into rows values ({text})"))?),
            Target::Etcd => drop(self.etcd("put", &json!({"key": STANDARD.encode(text)}))?),
            Target::WordPress => drop(self.browser.upload(number, &text)?),
            Target::Api => {
                let report = self.call("api.example.com")?;
                ensure!(report.trim() == "reached", "{report}");
            }
            Target::Wiki => drop(self.browser.request("http://wiki.test/", &[])?),
        }
        Ok(())
    }

    /// The numbers that a target has, or `None` if it stores nothing.
    fn stored(&self, target: Target) -> anyhow::Result<Option<BTreeSet<u64>>> {
        let lines = match target {
            Target::PostgreSql => self.sql("select id from rows")?,
            Target::Etcd => self.etcd_keys()?,
            Target::WordPress => self.uploads()?,
            Target::Api | Target::Wiki => return Ok(None),
        };
        let numbers = lines.lines().filter_map(|it| it.parse().ok());
        Ok(Some(numbers.collect()))
    }

    fn etcd_keys(&self) -> anyhow::Result<String> {
        let all = json!({"key": STANDARD.encode("0"), "range_end": STANDARD.encode(":")});
        let mut lines = Vec::new();
        for pair in self.etcd("range", &all)?["kvs"]
            .as_array()
            .into_iter()
            .flatten()
        {
            lines.extend(STANDARD.decode(pair["key"].as_str().context("no key")?)?);
            lines.push(b'\n');
        }
        Ok(String::from_utf8(lines)?)
    }

    /// The content of each file that the database lists and nginx serves, one in a line.
    fn uploads(&self) -> anyhow::Result<String> {
        const PAGE: usize = 100;
        let mut lines = String::new();
        for offset in (0..).step_by(PAGE) {
            let query = format!("_fields=source_url&orderby=id&per_page={PAGE}&offset={offset}");
            let page = self
                .browser
                .request(&format!("{SITE}{MEDIA}&{query}"), &[])?;
            let page: Vec<Value> = serde_json::from_str(&page)?;
            let urls = page.iter().filter_map(|it| it["source_url"].as_str());
            let urls: Vec<_> = urls.collect();
            let Some((last, others)) = urls.split_last() else {
                break;
            };
            let flags = [&["--no-fail-with-body", "--write-out", "\\n"], others].concat();
            lines += &self.browser.request(last, &flags)?;
        }
        Ok(lines)
    }
}

#[derive(Debug, Clone)]
pub(super) struct Outage {
    /// The start of the first request that failed.
    pub(super) since: Instant,
    /// The start of the last one.
    pub(super) last_attempt: Instant,
    pub(super) last_error: String,
}

#[derive(Debug)]
pub(super) struct Record {
    pub(super) target: Target,
    pub(super) outage: Option<Outage>,
    acknowledged: BTreeSet<u64>,
    failed: u64,
    longest_outage: Duration,
}

impl Record {
    fn add(&mut self, number: u64, began: Instant, outcome: anyhow::Result<()>) {
        let since = self.outage.take().map(|it| it.since);
        if let Err(error) = outcome {
            self.failed += 1;
            self.outage = Some(Outage {
                since: since.unwrap_or(began),
                last_attempt: began,
                last_error: format!("{error:#}"),
            });
        } else {
            self.acknowledged.insert(number);
        }
        let outage = since.map_or_default(|it| it.elapsed());
        self.longest_outage = self.longest_outage.max(outage);
    }
}

#[derive(Debug)]
pub(super) struct Client {
    pub(super) record: Arc<Mutex<Record>>,
    machine: Machine,
    /// The thread ends when the sender is dropped.
    thread: Option<(mpsc::Sender<()>, JoinHandle<()>)>,
}

impl Client {
    pub(super) fn start(machine: &Machine, target: Target) -> Self {
        let record = Arc::new(Mutex::new(Record {
            target,
            outage: None,
            acknowledged: BTreeSet::new(),
            failed: 0,
            longest_outage: Duration::ZERO,
        }));
        let (shared, own, (stop, stopped)) =
            (Arc::clone(&record), machine.clone(), mpsc::channel());
        let thread = thread::spawn(move || {
            for number in 1.. {
                let began = Instant::now();
                let outcome = own.send(target, number);
                let pause = outcome.as_ref().map_or(RETRY_PAUSE, |()| target.pause());
                lock(&shared).add(number, began, outcome);
                if stopped.recv_timeout(pause) != Err(mpsc::RecvTimeoutError::Timeout) {
                    return;
                }
            }
        });
        Self {
            record,
            machine: machine.clone(),
            thread: Some((stop, thread)),
        }
    }

    /// Fails unless the last request has succeeded.
    pub(super) fn ensure_served(&self) -> anyhow::Result<()> {
        let record = lock(&self.record);
        let error = record.outage.as_ref().map(|it| &it.last_error);
        let is_served = error.is_none() && !record.acknowledged.is_empty();
        ensure!(is_served, "{:?} is down: {error:?}", record.target);
        Ok(())
    }

    /// The acknowledged rows that the target lacks.
    pub(super) fn lost_rows(&self) -> anyhow::Result<Vec<u64>> {
        let (target, acknowledged) = {
            let record = lock(&self.record);
            (record.target, record.acknowledged.clone())
        };
        let stored = self.machine.stored(target)?;
        let lost = stored.map(|it| acknowledged.difference(&it).copied().collect());
        Ok(lost.unwrap_or_default())
    }

    /// Ends the requests, and returns their summary.
    pub(super) fn stop(&mut self) -> String {
        if let Some((stop, thread)) = self.thread.take() {
            drop(stop);
            drop(thread.join());
        }
        let record = lock(&self.record);
        format!(
            "{:?}: {} requests were acknowledged, {} failed, and the longest outage took {:.0?}",
            record.target,
            record.acknowledged.len(),
            record.failed,
            record.longest_outage
        )
    }
}
