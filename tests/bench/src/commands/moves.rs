//! A volume's move, from the drain of its node until its task runs on the other. The peer is rsync to
//! its own daemon and a sync of the copy. It neither encrypts nor restarts a task.

use std::{
    fs,
    net::TcpStream,
    path::{Path, PathBuf},
    process::{Child, Stdio},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use swarm_testkit::{lab::Host, wait};
use swarm_tests_netns::Swarm;

use super::{
    engine::{Client, Setup, Side, TIMEOUT, is_running},
    inputs::{self, BYTES, FILES},
    samples::{Goal, Samples, Size},
};

const RSYNC_PORT: u16 = 873;
/// A move reads a file that has changed so recently in every pass.
const SETTLING: Duration = Duration::from_secs(5);

#[expect(clippy::disallowed_methods, reason = "the files are to be at rest")]
pub(super) fn measure(setup: &Setup, samples: &mut Samples) -> Result<()> {
    let swarm = Swarm::with_defaults(setup.lab()?, 1)?;
    let (lab, directory) = (&swarm.lab, swarm.lab.directory());
    for host in lab.hosts() {
        host.swarm(&["pull", &lab.web_image()])?;
    }
    let _daemon = Rsyncd::start(lab.host(2), directory)?;

    for size in [Size::Small, Size::Large] {
        samples.size = size;
        let [one, many] = ["one", "many"].map(|name| directory.join(format!("{name}{size:?}")));
        inputs::one_file(&one, size.of(BYTES), 0)?;
        inputs::small_files(&many, size.of(2 * FILES), 0)?;
        thread::sleep(SETTLING);

        for (name, source) in [("move of one file", one), ("move of many files", many)] {
            let goal = Goal::new(name, 0.6).beside("rsync");
            for (round, side) in samples.turns([Side::Ours, Side::Peer]) {
                if side == Side::Ours {
                    let volume = format!(
                        "{}{round}",
                        source.file_name().unwrap_or_default().display()
                    );
                    move_volume(&swarm, &volume, &source, |work| {
                        samples.time(goal, side, work)
                    })?;
                    continue;
                }
                let target = format!("rsync://{}/work/copy", lab.host(2).ip());
                inputs::flush(directory)?;
                samples.time(goal, side, || {
                    lab.host(1).exec(
                        "rsync",
                        &["-a".as_ref(), source.as_os_str(), target.as_ref()],
                    )?;
                    inputs::flush(directory)
                })?;
                fs::remove_dir_all(directory.join("copy"))?;
            }
        }
    }
    Ok(())
}

/// Lends `source` to a new volume on host 1, and has `timed` move that.
fn move_volume(
    swarm: &Swarm,
    name: &str,
    source: &Path,
    timed: impl FnOnce(&dyn Fn() -> Result<()>) -> Result<()>,
) -> Result<()> {
    let [from, to] = [1, 2].map(|number| Client {
        side: Side::OwnClient,
        host: swarm.lab.host(number),
    });
    let set = |node: Client<'_>, availability: &str| {
        from.run(&format!(
            "node update --availability {availability} {}",
            node.host.name()
        ))
    };
    let data = |node: Client<'_>| -> Result<PathBuf> {
        let volume = node.api(&format!("/volumes/{name}"), None)?;
        Ok(Path::new(volume["Mountpoint"].as_str().context("no mount point")?).join("data"))
    };

    set(to, "pause")?;
    let options = format!("-l swarm.volume.policy=move --mount src={name},dst=/data");
    from.run(&format!(
        "service create -d --name {name} {options} {}",
        swarm.lab.web_image()
    ))?;
    from.until_running(1)?;
    set(to, "active")?;
    let home = data(from)?;
    fs::rename(source, &home)?;
    inputs::flush(swarm.lab.directory())?;

    let target = &to.api("/info", None)?["Swarm"]["NodeID"];
    timed(&|| {
        set(from, "drain")?;
        from.until_listed("/tasks", 1, |task| {
            is_running(task) && task["NodeID"] == *target
        })
    })?;

    fs::rename(&home, source)?;
    let copy = data(to)?;
    let compared = [source, &copy].map(Path::as_os_str);
    from.host
        .exec("diff", &["-r".as_ref(), compared[0], compared[1]])?;
    from.run(&format!("service rm {name}"))?;
    to.until_empty()?;
    fs::remove_dir_all(copy)?;
    set(from, "active")
}

struct Rsyncd(Child);

impl Rsyncd {
    /// Its module `work` is `directory`.
    fn start(host: &Host, directory: &Path) -> Result<Self> {
        let (file, path) = (directory.join("rsyncd.conf"), directory.display());
        let module = format!("[work]\npath = {path}\nread only = no\nuid = 0\ngid = 0\n");
        fs::write(&file, format!("reverse lookup = no\n{module}"))?;
        let mut rsync = host.netns().command("rsync");
        rsync
            .args(["--daemon", "--no-detach", "--config"])
            .arg(file);
        let mut daemon = Self(rsync.stdin(Stdio::null()).spawn()?);
        wait::until("rsync's daemon", TIMEOUT, || {
            host.netns()
                .run(|| Ok(TcpStream::connect((host.ip(), RSYNC_PORT))?))
        })?;
        ensure!(daemon.0.try_wait()?.is_none(), "rsync's daemon has ended");
        Ok(daemon)
    }
}

impl Drop for Rsyncd {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}
