//! Volumes of a plugin whose FUSE file system freezes while a container starts.

use std::{
    fs::File,
    io::{Read as _, Write as _},
    os::fd::AsRawFd as _,
    thread::{self, JoinHandle},
};

use nix::{
    libc::{ENOENT, ENOSYS},
    mount::{MntFlags, MsFlags, mount, umount2},
};
use swarm_testkit::lab::{Lab, Plan};

use super::mock_plugin::Mock;
use super::*;

/// Requests of linux/fuse.h.
const STATFS: u32 = 17;
pub(super) const INIT: u32 = 26;
const OPENDIR: u32 = 27;

/// An empty file system that reads no requests after the first of one kind.
pub(super) struct Freezing {
    point: PathBuf,
    /// It returns the device, so that this stays open.
    server: JoinHandle<File>,
}

impl Freezing {
    pub(super) fn mount(point: PathBuf, last: u32) -> Self {
        let device = File::options().read(true).write(true).open("/dev/fuse");
        let device = device.unwrap();
        let fd = device.as_raw_fd();
        let options = format!("fd={fd},rootmode=40000,user_id=0,group_id=0,allow_other");
        let (kind, flags) = (Some("fuse"), MsFlags::empty());
        mount(kind, &point, kind, flags, Some(options.as_str())).unwrap();
        let server = thread::spawn(move || {
            while respond(&device).is_some_and(|request| request != last) {}
            device
        });
        Self { point, server }
    }
}

impl Drop for Freezing {
    fn drop(&mut self) {
        // It also fails the requests that wait.
        let _gone = umount2(&self.point, MntFlags::MNT_FORCE | MntFlags::MNT_DETACH);
    }
}

/// Returns the kind of the request.
fn respond(mut device: &File) -> Option<u32> {
    let mut request = vec![0; 1 << 16];
    device.read(&mut request).ok().filter(|size| *size >= 16)?;
    let kind = u32::from_ne_bytes(request[4..8].try_into().ok()?);
    let (errno, body) = match kind {
        // The version 7.31, no flags, and writes of one page.
        INIT => (0, [7_u32, 31, 0, 0, 0, 4096].map(u32::to_ne_bytes).concat()),
        // The kernel then opens directories by itself.
        OPENDIR => (ENOSYS, Vec::new()),
        _ => (ENOENT, Vec::new()),
    };
    let length = u32::try_from(16 + body.len()).ok()?.to_ne_bytes();
    let reply = [&length[..], &(-errno).to_ne_bytes(), &request[8..16], &body];
    device.write_all(&reply.concat()).ok()?;
    Some(kind)
}

#[test]
fn a_frozen_file_system_fails_the_start_by_name_and_blocks_nothing_else() {
    let mut lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    lab.host_mut(1).spawn_agent().unwrap();
    let (host, image) = (lab.host(1), lab.web_image());
    let mock = Mock::on(host);
    let flags = "--network=none --volume-driver=mock";
    let stopped = "the container was stopped before its file system responded";
    // After OPENDIR the agent waits, and after STATFS the runtime.
    let cases = [
        (
            "waits",
            OPENDIR,
            "its file system has not responded for 30s",
        ),
        ("removed", OPENDIR, stopped),
        ("runtime", STATFS, stopped),
    ];
    let file_systems = cases.map(|(name, last, _)| {
        let create = format!("create --name={name} {flags} -v {name}:/a {image}");
        run(host, &create).unwrap();
        Freezing::mount(mock.data(name), last)
    });
    thread::scope(|scope| {
        let starts =
            cases.map(|(name, ..)| scope.spawn(move || refusal(host, &format!("start {name}"))));
        let is_frozen = || file_systems.iter().all(|it| it.server.is_finished());
        wait::until_true("the file systems to freeze", CONVERGE_TIMEOUT, is_frozen).unwrap();
        for line in ["rm -f removed", "rm -f runtime"] {
            scope.spawn(move || run(host, line).unwrap());
        }
        run(host, &format!("run --rm {flags} -v other:/a {image} true")).unwrap();
        let have_ended = || starts.iter().all(thread::ScopedJoinHandle::is_finished);
        if let Err(error) = wait::until_true("the starts", 2 * CONVERGE_TIMEOUT, have_ended) {
            drop(file_systems);
            panic!("{error:#}\n{}", host.log_tail());
        }
        for (start, (name, _, reason)) in starts.into_iter().zip(cases) {
            let refused = start.join().unwrap();
            let expected = format!("mount {name}: plugin mock: {reason}");
            assert!(refused.contains(&expected), "{refused}");
        }
        run(host, "rm waits").unwrap();
    });
    mock.until_has(0, 4);
}
