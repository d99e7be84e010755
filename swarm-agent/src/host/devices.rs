//! Which of the devices that this host offers to tasks it lacks. They are unplugged, and drivers
//! write their CDI files some time after a boot.

use std::{path::PathBuf, time::Duration};

use swarm_agent_executor::{Error, missing_devices};
use swarm_model::{devices::exclusive, types::NodeDescription};
use tokio::{sync::watch, task::spawn_blocking, time::sleep};
use tracing::{info, warn};

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Watches the devices of a description until all receivers are dropped. The first value is known
/// when this returns.
pub(crate) async fn follow_missing(
    host: &NodeDescription,
    cdi_spec_dirs: Vec<PathBuf>,
) -> watch::Receiver<Vec<String>> {
    let mut names = host.devices.allowed.clone();
    names.extend(exclusive(&host.generic_resources).map(str::to_owned));
    let (reported, missing) = watch::channel(Vec::new());
    if names.is_empty() {
        return missing;
    }
    poll(names.clone(), cdi_spec_dirs.clone(), &reported).await;
    swarm_loops::spawn("devices", async move {
        while !reported.is_closed() {
            sleep(POLL_INTERVAL).await;
            poll(names.clone(), cdi_spec_dirs.clone(), &reported).await;
        }
    });
    missing
}

async fn poll(
    names: Vec<String>,
    directories: Vec<PathBuf>,
    reported: &watch::Sender<Vec<String>>,
) {
    let Ok(found) = spawn_blocking(move || missing_devices(&directories, &names)).await else {
        return;
    };
    let mut missing: Vec<String> = found.iter().map(|(name, _)| name.clone()).collect();
    // The files that a stale CDI file names show the operator the cause.
    for (_, error) in &found {
        if let Error::File { path, .. } = error {
            missing.push(path.display().to_string());
        }
    }
    missing.dedup();
    if *reported.borrow() == missing {
        return;
    }
    for (device, error) in &found {
        warn!(finding = "event", %device, %error, "a device is missing; no task that needs it is placed here");
    }
    if missing.is_empty() {
        info!("the host has all devices that it offers");
    }
    reported.send_replace(missing);
}
