//! The images that the manual names, made of this machine's files. The lab's registry serves them
//! as a mirror of Docker Hub, so the manual's commands run unchanged.

use std::os::unix::fs::symlink;

use swarm_testkit::{
    lab::{Lab, Layer, Start, busybox, write_script},
    walkthrough,
};

/// The image with the scripts below.
pub(crate) const SCRIPTS: &str = "nginx:1.28";

/// A web server that finishes its requests after SIGTERM.
const SERVE: &str = r#"#!/bin/sh
busybox mkdir -p /www
echo "version $VERSION on $(hostname)" >/www/index.html
trap 'kill $server; while busybox pidof httpd; do sleep 1; done; exit 0' TERM
/bin/httpd -f -p 0.0.0.0:80 -h /www &
server=$!
wait
"#;

/// Records its stop signal, then cleans up, for which it needs time and the URL in `$1`.
const GRACEFUL: &str = r#"#!/bin/sh
url=$1
stop() {
    echo "$1" >>/out/graceful
    sleep 3
    wget -q -O /dev/null "$url" && echo "cleaned up" >>/out/graceful
    exit 0
}
trap 'stop QUIT' QUIT
trap 'stop TERM' TERM
sleep 100000 &
wait
"#;

/// Calls the API on both sockets at each SIGUSR1, with the curl of the host's /usr.
const PROBE: &str = r"#!/bin/sh
call() {
    for name in api read-only; do
        /usr/bin/curl -sS --unix-socket /run/$name.sock http://api/_ping
    done >/out/ping.new 2>&1
    busybox mv /out/ping.new /out/ping
}
trap call USR1
trap 'exit 0' TERM
sleep 100000 &
while true; do wait; done
";

/// Adds a line to its volume at each start.
const KEEPER: &str = r"#!/bin/sh
trap 'exit 0' TERM
hostname >>/data/starts
sleep 100000 &
wait
";

pub(crate) fn push(lab: &Lab) -> anyhow::Result<()> {
    let root = lab.directory().join("nginx");
    busybox(&root)?;
    for (name, script) in [
        ("serve", SERVE),
        ("graceful", GRACEFUL),
        ("probe", PROBE),
        ("keeper", KEEPER),
    ] {
        write_script(&root, &format!("bin/{name}"), script)?;
    }
    symlink("usr/lib", root.join("lib"))?;
    symlink("usr/lib64", root.join("lib64"))?;
    let layer = Layer::of(&root)?;
    for version in ["1.28", "1.29"] {
        let start = Start {
            command: &["/bin/serve"],
            environment: &["PATH=/bin", &format!("VERSION={version}")],
            user: "",
        };
        lab.push_to_hub_mirror(&format!("nginx:{version}"), &layer, &start)?;
    }
    walkthrough::push(lab)
}
