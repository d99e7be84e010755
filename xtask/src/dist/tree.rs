//! The files of an installation, staged below a directory as they lie on a host. Every format
//! packs this one tree.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context as _;

use super::{copy, man, notices, write};
use crate::{build::Binaries, docs::manual, process};

/// Files and directories of the checkout, and the directory of the host that each is copied into.
const COPIED: &[(&str, &str)] = &[
    ("packaging/default/.", "etc/default"),
    ("packaging/fail2ban/.", "etc/fail2ban/action.d"),
    ("packaging/systemd/.", "usr/lib/systemd/system"),
    ("packaging/network/.", "usr/lib/systemd/network"),
    ("packaging/sysusers.d/.", "usr/lib/sysusers.d"),
    (
        "packaging/NetworkManager/.",
        "usr/lib/NetworkManager/conf.d",
    ),
    ("packaging/host-setup", "usr/libexec/swarm"),
    ("packaging/run-docker", "usr/libexec/swarm"),
    ("packaging/copyright", MANUAL),
];

pub(super) const MANUAL: &str = "usr/share/doc/swarm";
/// Where an agent in `usr/bin` finds the web page.
pub(super) const PAGE: &str = "usr/share/swarm/ui";

/// Where each shell looks for completions. Debian's zsh and the others' differ.
const COMPLETIONS: [(&str, &str); 4] = [
    ("bash", "bash-completion/completions/swarm-manager"),
    ("fish", "fish/vendor_completions.d/swarm-manager.fish"),
    ("zsh", "zsh/vendor-completions/_swarm-manager"),
    ("zsh", "zsh/site-functions/_swarm-manager"),
];

/// Fills an empty directory with the binaries and the files of the checkout `source`.
pub(super) fn stage(source: &Path, binaries: &Binaries, tree: &Path) -> anyhow::Result<()> {
    for (from, to) in COPIED {
        copy(&source.join(from), &tree.join(to))?;
    }
    manual::copy(source, &tree.join(MANUAL))?;
    copy(&binaries.page.join("."), &tree.join(PAGE))
        .context("the web page is missing: `cargo xtask build` puts it beside the binaries")?;
    write(&tree.join(MANUAL).join(notices::FILE), &notices::text()?)?;
    fs::create_dir_all(tree.join("usr/bin"))?;
    let [agent, manager] = binaries_in(tree);
    for (from, to, page) in [
        (&binaries.agent, &agent, man::AGENT),
        (&binaries.manager, &manager, man::MANAGER),
    ] {
        process::run(process::command("strip").arg(from).arg("-o").arg(to))?;
        let path = tree.join(format!(
            "usr/share/man/man{0}/{1}.{0}",
            page.section, page.name
        ));
        write(&path, &page.render(to)?)?;
        process::run(process::command("gzip").arg("-9n").arg(path))?;
    }
    for (shell, path) in COMPLETIONS {
        let mut script = process::output(process::command(&manager).args(["completion", shell]))?;
        if shell == "zsh" {
            // zsh runs the file itself for the first completion.
            script.push_str("_swarm_manager \"$@\"\n");
        }
        write(&tree.join("usr/share").join(path), &script)?;
    }
    super::normalise_modes(tree)
}

pub(super) fn binaries_in(tree: &Path) -> [PathBuf; 2] {
    ["swarm-agent", "swarm-manager"].map(|name| tree.join("usr/bin").join(name))
}
