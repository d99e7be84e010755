//! rclone as a socket plugin. A directory of the lab stands for the storage that all nodes reach.

use std::path::Path;

use swarm_testkit::lab;
use swarm_tests_netns::run_with_stdin;

use super::*;
use crate::background::Background;

fn directory(host: &Host) -> PathBuf {
    host.state_dir().with_file_name("rclone")
}

fn serve(host: &Host) -> Background {
    let directory = directory(host);
    fs::create_dir(&directory).unwrap();
    let mut rclone = host.netns().command(lab::find_binary("rclone").unwrap());
    rclone.args(["serve", "docker", "--no-spec", "--config="]);
    for (flag, path) in [
        ("--socket-addr", host.plugin_dir().join("rclone.sock")),
        ("--base-dir", directory.join("volumes")),
        ("--cache-dir", directory.join("cache")),
    ] {
        rclone.arg(flag).arg(path);
    }
    Background::start(&mut rclone, directory.join("log"))
}

/// Waits until nothing of a host's rclone is mounted, in its own place or in the agent's.
fn until_unmounted(host: &Host) {
    let below = format!(" {}/", directory(host).parent().unwrap().display());
    wait::until("the end of rclone's mounts", CONVERGE_TIMEOUT, || {
        let table = fs::read_to_string("/proc/self/mountinfo")?;
        let mut lines = table.lines();
        let left = lines.find(|it| it.contains("fuse.rclone") && it.contains(&below));
        ensure!(left.is_none(), "{left:?}");
        Ok(())
    })
    .unwrap();
}

fn deploy(swarm: &Swarm, storage: &Path, host: usize) {
    let (image, storage) = (swarm.lab.web_image(), storage.display());
    let stack = format!(
        "services:
  db:
    image: {image}
    volumes: ['data:/data', 'pages:/www']
    deploy: {{placement: {{constraints: [node.hostname==host{host}]}}}}
volumes:
  data: {{driver: rclone, driver_opts: {{remote: {storage}/data}}}}
  pages: {{driver: rclone, driver_opts: {{remote: {storage}/pages}}}}
"
    );
    let words = ["stack", "deploy", "--detach", "-c", "-", "shop"];
    let output = run_with_stdin(swarm.manager().docker_command(), &words, &stack).unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn a_service_on_rclone_keeps_its_files_across_nodes_and_across_a_crash_of_the_agent() {
    let mut swarm = Swarm::up(2).unwrap();
    let _plugins: Vec<_> = swarm.lab.hosts().iter().map(serve).collect();
    let storage = swarm.lab.directory().join("storage");
    for name in ["data", "pages"] {
        fs::create_dir_all(storage.join(name)).unwrap();
    }
    deploy(&swarm, &storage, 2);
    assert_eq!(rows_on(&swarm, 2), "");
    assert!(storage.join("pages/cgi-bin/index.cgi").exists());
    let task = swarm.tasks().unwrap().remove(0);
    let write = |text| task.exec(&["sh", "-c", &format!("echo -n {text} >/data/rows")]);
    write("1").unwrap();

    swarm.lab.host_mut(2).kill_agent().unwrap();
    write("2").unwrap();
    swarm.lab.host_mut(2).spawn_agent().unwrap();
    assert_eq!(rows_on(&swarm, 2), "2");
    assert_eq!(swarm.tasks().unwrap()[0], task);

    deploy(&swarm, &storage, 1);
    assert_eq!(rows_on(&swarm, 1), "2");
    until_unmounted(swarm.lab.host(2));
    let refused = refusal(swarm.manager(), "volume move shop_data host2");
    assert!(
        refused.contains("belongs to the plugin rclone"),
        "{refused}"
    );

    swarm.run("stack rm shop").unwrap();
    until_unmounted(swarm.manager());
    let listed = swarm
        .run("volume ls --format={{.Driver}}:{{.Name}}")
        .unwrap();
    assert_eq!(listed, "rclone:shop_data\nrclone:shop_pages\n");
    assert_eq!(fs::read_to_string(storage.join("data/rows")).unwrap(), "2");
    for host in [1, 2] {
        assert!(!volumes_dir(&swarm, host).join("shop_data").exists());
    }
}
