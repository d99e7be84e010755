//! The image of a commit has the container's files, whichever way its layer is made.

use swarm_agent_executor::{ContainerdConfig, ContainerdExecutor, ImageStore as _, NewImage};

use crate::support::{World, id, run_script, setup_of};

const CHANGES: &str = "set -e
    rm /etc/group
    rm -r /data; mkdir -p /data/other
    mv /moved /arrived
    rm /replaced; mkdir /replaced
    chmod 4711 /etc/passwd; chmod 1777 /tmp; chown 7:8 /etc
    echo text >'/tmp/a b'; ln '/tmp/a b' /tmp/linked; ln -s /nowhere /tmp/dangling
    mkfifo /tmp/pipe; mknod /tmp/null c 1 3
    touch /tmp/$(seq -s x 60)
    rm /.dockerenv";

const LISTING: &str =
    "cd /; find arrived data etc moved replaced tmp -type d -exec stat -c '%n %a %u:%g' {} +
    find arrived data etc moved replaced tmp ! -type d ! -name 'host*' ! -name resolv.conf \\
        -exec stat -c '%N %F %a %u:%g %h %s %t,%T' {} +
    cat arrived/file tmp/linked";

fn sorted(text: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    lines
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_keeps_removals_replacements_links_and_special_files() {
    let world = World::new().await;
    let config = serde_json::json!({ "Cmd": ["/bin/sh"] });
    let pushed = world.push_changed("base:1", &config, |root| {
        std::fs::create_dir(root.join("moved")).unwrap();
        for name in ["moved/file", "replaced"] {
            std::fs::write(root.join(name), "old\n").unwrap();
        }
    });
    pushed.await;

    for snapshotter in ["native", "overlayfs"] {
        let config = ContainerdConfig {
            snapshotter: snapshotter.to_owned(),
            ..world.config()
        };
        let executor = ContainerdExecutor::connect(config).await.unwrap();
        let setup = world.setup(&executor, "base:1").await;
        let script = format!("({CHANGES}) || exit; {LISTING}");
        let (code, changed) = run_script(&executor, snapshotter, &setup, &script).await;
        assert_eq!(code, 0, "{changed}");
        assert!(changed.ends_with("old\ntext\n"), "{changed}");

        let (operations, new) = (executor.operations().unwrap(), NewImage::default());
        let image = operations.commit(&id(snapshotter), &new, true).await;
        let setup = setup_of(&image.unwrap().config_digest);
        let reader = format!("{snapshotter}-reader");
        let (_, committed) = run_script(&executor, &reader, &setup, LISTING).await;
        assert_eq!(sorted(&committed), sorted(&changed), "{snapshotter}");
    }
}
