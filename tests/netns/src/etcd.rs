//! The stack of `docs/tutorials/etcd.md`, with this machine's etcd.

use std::{fs, os::unix::fs::symlink};

use anyhow::Context as _;
use swarm_testkit::lab::{Lab, Layer, Start, busybox, copy_with_libraries, find_binary};

pub const GUIDE: &str = include_str!("../../../docs/tutorials/etcd.md");

/// Writes the guide's stack file to `etcd.yml` in the lab's directory, with the lab's registry for
/// the public one, and pushes its image.
pub fn prepare(lab: &Lab) -> anyhow::Result<()> {
    let between = |start, end| GUIDE.split(start).nth(1)?.split(end).next();
    let file = between("```yaml\n", "```").context("no stack file")?;
    let file = file.replace("quay.io", lab.registry());
    fs::write(lab.directory().join("etcd.yml"), file)?;
    let root = lab.directory().join("etcd");
    busybox(&root)?;
    for name in ["etcd", "etcdctl"] {
        let binary = find_binary(name)?;
        symlink(&binary, root.join("bin").join(name))?;
        copy_with_libraries(&root, vec![binary])?;
    }
    let image = between("image: quay.io/", "\n").context("no image")?;
    lab.push(image, &Layer::of(&root)?, &Start::default())
}
