//! The site's stacks and their images. The files are in `tests/soak/stacks`.

use std::{env, fs};

use swarm_testkit::{
    lab::{self, Host, Lab, Layer, Start},
    netns::run,
    walkthrough,
};
use swarm_tests_netns::{etcd, wordpress};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/stacks");
pub(super) const PUSH_SERVER: &str = "swarm-soak-push";

#[derive(Debug, Clone, Copy)]
pub(super) struct Stack {
    pub(super) name: &'static str,
    pub(super) services: &'static [&'static str],
}

const fn stack(name: &'static str, services: &'static [&'static str]) -> Stack {
    Stack { name, services }
}

/// The stacks that the previous release deploys. The first one creates the proxy's network.
pub(super) const FIRST: [Stack; 5] = [
    stack("edge", &["edge_proxy"]),
    stack("blog", &["blog_db", "blog_php", "blog_nginx"]),
    stack("shop", &["shop_db"]),
    stack("kv", &["kv_etcd"]),
    stack("chat", &["chat_push"]),
];
pub(super) const TOOLS: Stack = stack("tools", &["tools_api", "tools_wiki"]);

impl Stack {
    /// Deploys through a manager. `release` numbers the deployments of the site.
    pub(super) fn deploy(self, lab: &Lab, through: &Host, release: u32) -> anyhow::Result<()> {
        let socket = lab.host(1).read_only_socket().display().to_string();
        let mut client = through.swarm_command();
        client.current_dir(FILES).envs([
            ("RELEASE", release.to_string()),
            ("TAG", (1 + release % 2).to_string()),
            ("SOCKET", socket.replace("host1", "{{.Node.Hostname}}")),
            ("WEB_IMAGE", lab.web_image()),
        ]);
        client.args(["stack", "deploy", "--detach"]);
        if self.name == "kv" {
            client.arg("-c").arg(lab.directory().join("etcd.yml"));
        }
        run(client.args(["-c", &format!("{}.yml", self.name), self.name])).map(drop)
    }
}

pub(super) fn push_images(lab: &Lab) -> anyhow::Result<()> {
    wordpress::push_images(lab)?;
    walkthrough::push_postgres(lab)?;
    etcd::prepare(lab)?;

    let root = lab.directory().join("traefik");
    lab::busybox(&root)?;
    fs::copy(lab::find_binary("traefik")?, root.join("traefik"))?;
    // Traefik needs the dynamic loader, which `ldd` lists only for other binaries.
    lab::copy_with_libraries(&root, vec![lab::find_binary("true")?])?;
    lab.push_to_hub_mirror("traefik", &Layer::of(&root)?, &Start::default())?;

    let root = lab.directory().join("push");
    let server = env::current_exe()?.with_file_name(PUSH_SERVER);
    lab::busybox(&root)?;
    lab::copy_with_libraries(&root, vec![server.clone()])?;
    let start = Start {
        command: &[&server.to_string_lossy()],
        ..Start::default()
    };
    lab.push_to_hub_mirror("push", &Layer::of(&root)?, &start)
}
