//! The flags of `docker run` reach the container, and come back in `inspect` and `ps`. The expected
//! texts are those of dockerd 28.5.

use std::fs;

use swarm_testkit::lab::{Lab, Plan};

use super::lifecycle::Client;

const GPU: &str = "
cdiVersion: 0.6.0
kind: nvidia.com/gpu
devices:
  - name: all
    containerEdits:
      env: [GPU=present]
      deviceNodes:
        - {path: /dev/nvidia0, hostPath: /dev/zero}
";

#[test]
fn the_flags_of_run_reach_the_container_and_come_back_in_inspect_and_ps() {
    let mut lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    let cdi = lab.directory().join("cdi");
    fs::create_dir(&cdi).unwrap();
    let host = lab.host_mut(1);
    host.add_option(&format!("--cdi-spec-dir={}", cdi.display()));
    host.spawn_agent().unwrap();
    let docker = Client::of(&lab);
    docker.ok("pull IMAGE");

    let with_gpu = "run --rm --gpus=all --entrypoint=sh IMAGE -c echo_$GPU_/dev/nvidia*";
    docker.fails(with_gpu, 125, "unresolvable CDI devices nvidia.com/gpu=all");
    fs::write(cdi.join("gpu.yaml"), GPU).unwrap();
    assert_eq!(docker.ok(with_gpu), "present /dev/nvidia0");
    docker.fails("run --rm --device=/dev/nosuch IMAGE", 127, "no such file");
    docker.fails(
        "create --storage-opt=size=1G IMAGE",
        1,
        "StorageOpt is not supported",
    );

    let id = docker.ok(
        "run -d --name=web --ipc=shareable -p 18080:80 --expose=90-91 -v data:/data:ro \
         --health-cmd=true --health-interval=100ms --stop-timeout=0 IMAGE",
    );
    docker.ok("create --name=guest --ipc=container:web IMAGE");
    let shown = docker.ok("inspect --format={{.HostConfig.IpcMode}} guest");
    assert_eq!(shown, format!("container:{id}"));
    for (filter, names) in [
        ("ancestor=IMAGE", "guest\nweb"),
        ("publish=18080", "web"),
        ("expose=91", "web"),
        ("volume=data", "web"),
        ("name=^gu.*t$", "guest"),
        ("health=healthy", "web"),
    ] {
        docker.until(&format!("ps -a -f {filter} --format={{{{.Names}}}}"), names);
    }
    docker.ok("stop web");
    let shown =
        docker.ok("inspect --format={{.State.Health.Status}},{{(index_.Mounts_0).Mode}} web");
    assert_eq!(shown, "unhealthy,ro");
}
