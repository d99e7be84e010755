//! A process that waits for a file system that does not respond. No signal ends it, as on a day
//! when a file server is away.

use std::fs::{File, create_dir};
use std::io::{Read, Write};
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use nix::libc;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use swarm_agent_executor::{Error, Executor as _};

use super::bind;
use crate::support::{World, id, shell, within};

// Requests to a file system in user space, see `linux/fuse.h`. A request begins with its length,
// kind and number.
const LOOKUP: u32 = 1;
const FORGET: u32 = 2;
const GETATTR: u32 = 3;
const INIT: u32 = 26;
const INTERRUPT: u32 = 36;
/// The kernel refuses to fill a shorter buffer.
const BUFFER: usize = 1 << 17;

/// Mounts an empty directory that replies to no request about its files. The receiver gets a
/// message for each request.
fn mount_silent(directory: &Path) -> mpsc::Receiver<()> {
    let device = File::options().read(true).write(true).open("/dev/fuse");
    let mut device = device.unwrap();
    let options = format!(
        "fd={},rootmode=40000,user_id=0,group_id=0,allow_other",
        device.as_raw_fd()
    );
    let (kind, options) = (Some("fuse"), Some(options.as_str()));
    mount(kind, directory, kind, MsFlags::empty(), options).unwrap();
    let (asked, requests) = mpsc::channel();
    thread::spawn(move || {
        let mut request = vec![0; BUFFER];
        // Reading fails once the file system is unmounted by force.
        while device.read(&mut request).is_ok() {
            let number = |at: usize| u32::from_ne_bytes(request[at..at + 4].try_into().unwrap());
            let (error, body) = match number(4) {
                INIT => (0, init()),
                GETATTR => (0, attributes()),
                LOOKUP => {
                    asked.send(()).unwrap();
                    continue;
                }
                FORGET | INTERRUPT => continue,
                _ => (-libc::ENOSYS, Vec::new()),
            };
            let mut response = Vec::from(u32::try_from(16 + body.len()).unwrap().to_ne_bytes());
            response.extend(error.to_ne_bytes());
            response.extend(&request[8..16]);
            response.extend(body);
            device.write_all(&response).unwrap();
        }
    });
    requests
}

/// `fuse_init_out`: the protocol's version 7.31, and how much may be written at once.
fn init() -> Vec<u8> {
    let numbers = [7, 31, 0, 0, 0, 4096, 1];
    let mut body: Vec<u8> = numbers.into_iter().flat_map(u32::to_ne_bytes).collect();
    body.resize(64, 0);
    body
}

/// `fuse_attr_out` of the root, valid for ever: a world-readable directory.
fn attributes() -> Vec<u8> {
    let mut body = vec![0; 104];
    body[..8].copy_from_slice(&u64::from(u32::MAX).to_ne_bytes());
    body[16..24].copy_from_slice(&1_u64.to_ne_bytes());
    body[76..80].copy_from_slice(&0o040_755_u32.to_ne_bytes());
    body[80..84].copy_from_slice(&2_u32.to_ne_bytes());
    body
}

#[tokio::test(flavor = "multi_thread")]
async fn a_container_that_no_signal_ends_is_named_and_can_be_stopped_later() {
    let world = World::new().await;
    let executor = world.connect().await;
    let directory = world.directory.path().join("silent");
    create_dir(&directory).unwrap();
    let requests = mount_silent(&directory);
    let mut setup = world.setup(&executor, "app:server").await;
    setup.spec.mounts = [bind(&directory, "/silent", false)].into();
    setup.spec.args = shell("exec ls /silent/file");
    executor.create(&id("stuck"), &setup).await.unwrap();
    executor.start(&id("stuck")).await.unwrap();
    let asked = requests.recv_timeout(Duration::from_secs(30));
    asked.expect("the container asks for the file");
    let stopped = within(executor.stop(&id("stuck"), Some(Duration::ZERO))).await;
    assert!(
        matches!(stopped, Err(Error::Unkillable { .. })),
        "{stopped:?}"
    );
    umount2(&directory, MntFlags::MNT_FORCE | MntFlags::MNT_DETACH).unwrap();
    let exit = within(executor.stop(&id("stuck"), None)).await.unwrap();
    assert_eq!(exit.code, 137);
}
