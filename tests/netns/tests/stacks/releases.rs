//! Releases of `examples/https.yml` behind the real Traefik, under a load of POSTs, which no proxy
//! repeats.

use std::{
    fs,
    path::Path,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use anyhow::ensure;
use nix::{sys::signal, unistd::Pid};
use swarm_testkit::{netns::run, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use super::https::{self, DOMAIN, Pebble};

/// How often a trial is ended, another is promoted, and that release is rolled back.
const ROUNDS: usize = 2;
const CANARY: &str = "--label-add=swarm.update.canary=1";

struct Site {
    pebble: Pebble,
    swarm: Swarm,
    failures: Mutex<Vec<String>>,
}

/// Ends the load, also when the test fails.
struct Stop<'s>(&'s AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Site {
    fn up() -> Self {
        let swarm = Swarm::up(2).unwrap();
        https::push_images(&swarm.lab).unwrap();
        let site = Self {
            pebble: Pebble::start(&swarm.lab, swarm.lab.host(2).ip()).unwrap(),
            swarm,
            failures: Mutex::default(),
        };
        site.deploy("v1", "/start").unwrap();
        site.pebble.until_site(&site.swarm.lab);
        site
    }

    fn deploy(&self, release: &str, program: &str) -> anyhow::Result<String> {
        let mut client = https::deploy_command(&self.swarm, &self.pebble)?;
        client.env("RELEASE", release).env("START", program);
        let file = Path::new(super::FILES).join("releases.yml");
        run(client.arg("-c").arg(file).arg("edge"))
    }

    fn run(&self, words: &str) -> String {
        self.swarm.run(words).unwrap()
    }

    /// The release that has served each of so many POSTs.
    fn post(&self, count: usize) -> anyhow::Result<Vec<String>> {
        let mut curl = https::curl_command(&self.swarm.lab, &self.pebble, "root.pem");
        // Over HTTP/2 a reply may overtake the body, and the server then resets the stream without an
        // error (RFC 9113, 8.1). Debian 12's curl reports that as a failure.
        curl.arg("--http1.1");
        let pages = run(curl.args([
            "--data",
            "order=1",
            &format!("https://{DOMAIN}/[1-{count}]"),
        ]))?;
        let releases = pages.lines().filter_map(|page| page.rsplit(' ').next());
        let releases: Vec<String> = releases.map(str::to_owned).collect();
        ensure!(releases.len() == count, "{pages}");
        Ok(releases)
    }

    fn under_load(&self, work: impl FnOnce()) {
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            let _stop = Stop(&is_over);
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    let failure = self.post(50).err().map(|error| format!("{error:#}"));
                    self.failures.lock().unwrap().extend(failure);
                }
            });
            work();
        });
    }

    /// Asserts that only this release serves, and that at most so many requests have failed so far.
    #[track_caller]
    fn assert_serves(&self, release: &str, excused: usize) {
        assert_eq!(self.post(100).unwrap(), [release; 100]);
        let failures = std::mem::take(&mut *self.failures.lock().unwrap());
        assert!(failures.len() <= excused, "{failures:#?}");
    }

    fn begin_trial(&self, release: &str) {
        self.run(&format!(
            "service update {CANARY} --hostname={release} edge_site"
        ));
    }

    fn crash(&self, release: &str) {
        let tasks = self.swarm.tasks().unwrap();
        let has_release = |pid: &u32| {
            let name = fs::read_to_string(format!("/proc/{pid}/root/etc/hostname"));
            name.is_ok_and(|name| name.trim() == release)
        };
        let pid = tasks.iter().map(|task| task.pid).find(has_release).unwrap();
        signal::kill(Pid::from_raw(pid.cast_signed()), signal::SIGKILL).unwrap();
    }

    fn until_paused(&self) {
        wait::until("the update to pause", CONVERGE_TIMEOUT, || {
            let state = self.run("service inspect --format={{.UpdateStatus.State}} edge_site");
            ensure!(state.trim() == "paused", "{state}");
            Ok(())
        })
        .unwrap();
    }
}

#[test]
fn no_post_fails_in_releases_trials_and_rollbacks() {
    let site = Site::up();
    site.under_load(|| {
        site.deploy("v2", "/start").unwrap();
        site.assert_serves("v2", 0);

        site.begin_trial("crashing");
        site.crash("crashing");
        site.until_paused();
        site.assert_serves("v2", 1);

        for round in 0..ROUNDS {
            site.begin_trial("ended");
            site.run("service rollback edge_site");
            site.assert_serves("v2", 0);

            let release = format!("v3-{round}");
            site.begin_trial(&release);
            site.run("service promote edge_site");
            site.assert_serves(&release, 0);

            site.run("stack rollback --detach=false edge");
            site.assert_serves("v2", 0);
        }

        site.deploy("broken", "false").unwrap_err();
        site.assert_serves("v2", 0);
        site.run("stack rollback --detach=false edge");
        site.assert_serves("v2", 0);
    });

    let history = site.run("stack history --format={{.Outcome}} edge");
    assert!(history.starts_with("completed\npaused\n"), "{history}");
}

#[test]
fn a_canary_beside_three_replicas_gets_a_quarter_of_the_requests() {
    let site = Site::up();
    site.begin_trial("canary");
    let served = site.post(10_000).unwrap();
    let share = served.iter().filter(|release| *release == "canary").count();
    assert!((2300..=2700).contains(&share), "{share}");
}

#[test]
fn a_proxy_that_addresses_tasks_loses_no_post_with_a_stop_delay() {
    let site = Site::up();
    site.run(
        "service update --label-add=traefik.swarm.lbswarm=false \
         --label-add=swarm.traffic.stop-delay=10s edge_site",
    );
    site.under_load(|| {
        site.run("service update --hostname=v2 edge_site");
        site.run("service scale edge_site=2");
        site.assert_serves("v2", 0);
    });
}
