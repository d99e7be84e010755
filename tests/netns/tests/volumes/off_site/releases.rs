//! The off-site store that each release has written, in `tests/releases/VERSION/off-site`. Today's
//! build gets nothing but that directory and its password, and must bring the whole swarm back.

use std::{
    os::unix::fs::{MetadataExt as _, chown, symlink},
    path::Path,
    process::Command,
};

use swarm_testkit::{
    lab::{self, Lab, Layer, Start},
    netns,
};
use swarm_tests_netns::{releases, run_with_stdin};

use super::*;

const PASSWORD: &str = "the password of every release";
const SECRET: &str = "4711";
const OWNER: (u32, u32) = (70, 71);
/// The image of `db`. Each lab has it in its registry, so the store holds no binary.
const IDLE_IMAGE: &str = "idle";
/// The image of `tool`, which no registry has. Its only file is text.
const LOCAL_IMAGE: &str = "shop-tool:1";
const LOCAL_FILE: &str = "a file of a local image";

/// Writes the file of restic's variables for a store in a directory.
fn write_variables(lab: &Lab, store: &Path) -> anyhow::Result<PathBuf> {
    let file = lab.directory().join("backup.env");
    let store = store.display();
    let variables = format!("RESTIC_REPOSITORY={store}\nRESTIC_PASSWORD='{PASSWORD}'\n");
    fs::write(&file, variables)?;
    Ok(file)
}

fn copy_directory(from: &Path, to: &Path) -> anyhow::Result<()> {
    netns::run(Command::new("cp").arg("-RT").args([from, to])).map(drop)
}

fn push_idle_image(lab: &Lab) -> anyhow::Result<()> {
    let root = lab.directory().join("image-idle");
    lab::busybox(&root)?;
    let start = Start {
        command: &["sleep", "1000"],
        ..Start::default()
    };
    lab.push_to_hub_mirror(IDLE_IMAGE, &Layer::of(&root)?, &start)
}

fn tag_local_image(swarm: &Swarm) -> anyhow::Result<()> {
    let root = swarm.lab.directory().join("image-tool");
    fs::create_dir(&root)?;
    fs::write(root.join("note"), LOCAL_FILE)?;
    let layer = Layer::of(&root)?;
    swarm
        .lab
        .push_to_hub_mirror("tool", &layer, &Start::default())?;

    swarm.run("pull tool")?;
    swarm.run(&format!("tag tool {LOCAL_IMAGE}")).map(drop)
}

/// Backs up a swarm twice. Its database has a group of two volumes, and reads a secret.
fn record(destination: &Path) -> anyhow::Result<()> {
    let swarm = swarm_beside(1, 0);
    push_idle_image(&swarm.lab)?;
    tag_local_image(&swarm)?;
    let create_secret = ["secret", "create", "key", "-"];
    let created = run_with_stdin(swarm.manager().swarm_command(), &create_secret, SECRET)?;
    ensure!(created.status.success(), "{created:?}");
    swarm.run(&format!(
        "service create --detach --name=tool --replicas=0 {LOCAL_IMAGE}"
    ))?;
    swarm.run(&format!(
        "service create --quiet --name=db --no-resolve-image --secret=key {MOUNT} \
        --mount=src=log,dst=/log,volume-label=tier=db {IDLE_IMAGE}"
    ))?;
    until_home(&swarm, "data", 1, "ready");
    until_home(&swarm, "log", 1, "ready");

    let data = data_dir(&swarm, 1);
    fs::write(data.join("rows"), "1")?;
    chown(data.join("rows"), Some(OWNER.0), Some(OWNER.1))?;
    symlink("rows", data.join("link"))?;
    fs::write(volumes_dir(&swarm, 1).join("log/_data/entry"), "kept")?;

    let store = swarm.lab.directory().join("store");
    fs::create_dir(&store)?;
    let variables = write_variables(&swarm.lab, &store)?;
    swarm.run(&format!("{TURN_ON} {}", variables.display()))?;
    back_up(&swarm);
    fs::write(data.join("rows"), "12")?;
    back_up(&swarm);

    copy_directory(&store, destination)
}

/// Restores the swarm of a recorded store on a new host.
fn recover(recorded: &Path) -> anyhow::Result<Swarm> {
    let mut lab = lab_with_restic(&Plan::from_environment(1)?)?;
    lab.host_mut(1).spawn_agent()?;
    push_idle_image(&lab)?;
    let store = lab.directory().join("store");
    copy_directory(recorded, &store)?;
    let variables = write_variables(&lab, &store)?;

    let swarm = Swarm { lab };
    let address = swarm.manager().ip();
    swarm.run(&format!(
        "restore --advertise-addr={address} --from={}",
        variables.display()
    ))?;
    swarm.run("restore --resume")?;
    until_prints(swarm.manager(), "service ls --filter=name=db", "1/1");
    Ok(swarm)
}

fn assert_latest_data(swarm: &Swarm) -> anyhow::Result<()> {
    let read = |path| swarm.run(&format!("service exec db cat {path}"));
    assert_eq!(read("/data/link")?, "12");
    assert_eq!(read("/log/entry")?, "kept");
    assert_eq!(read("/run/secrets/key")?, SECRET);

    let rows = fs::metadata(data_dir(swarm, 1).join("rows"))?;
    assert_eq!((rows.uid(), rows.gid()), OWNER);
    let log = api::get(swarm.manager(), "/volumes/log")?;
    assert_eq!(log["Labels"]["tier"], "db");
    Ok(())
}

fn assert_earlier_data(swarm: &Swarm) -> anyhow::Result<()> {
    let snapshots = api::list(swarm.manager(), "/swarm.v1/volumes/data/snapshots")?;
    let first = &snapshots[0];
    assert_eq!(first["Group"], serde_json::json!(["data", "log"]));

    let time = first["Time"].as_str().unwrap();
    swarm.run(&format!("volume restore --at={time} --as=old data"))?;
    let rows = fs::read_to_string(volumes_dir(swarm, 1).join("old/_data/rows"))?;
    assert_eq!(rows, "1");
    Ok(())
}

fn assert_local_image(swarm: &Swarm) -> anyhow::Result<()> {
    let image = swarm.run("images --quiet shop-tool")?;
    swarm.run(&format!("create --name=unpacked {} /note", image.trim()))?;

    let copy = swarm.lab.directory().join("note");
    swarm.run(&format!("cp unpacked:/note {}", copy.display()))?;
    assert_eq!(fs::read_to_string(copy)?, LOCAL_FILE);
    Ok(())
}

#[test]
fn the_recorded_store_of_every_release_brings_its_swarm_back() -> anyhow::Result<()> {
    for store in releases::recorded("off-site", record)? {
        let swarm = recover(&store)?;
        assert_latest_data(&swarm)?;
        assert_earlier_data(&swarm)?;
        assert_local_image(&swarm)?;
    }
    Ok(())
}
