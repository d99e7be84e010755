//! The `.deb`, the `.rpm` and the tarball: the staged tree and each format's scripts.

use std::{
    env::consts::ARCH,
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context as _;

use super::{Compression, Stage, VERSION, copy, debian_arch, normalise_modes, tar, tree, write};
use crate::{process, workspace};

/// The script that every format runs before it changes a file.
fn check_floor() -> PathBuf {
    workspace::root().join("packaging/check-floor")
}

pub(super) fn deb(stage: &Stage) -> anyhow::Result<PathBuf> {
    deb_for(stage, debian_arch()?)
}

pub(super) fn deb_for(stage: &Stage, architecture: &str) -> anyhow::Result<PathBuf> {
    let root = stage.copy_tree("deb")?;
    let metadata = root.join("DEBIAN");
    let mut du = process::command("du");
    let size = process::output(du.args(["-sk", "--apparent-size"]).arg(&root))?;
    let mut find = process::command("find");
    find.args(["usr", "-type", "f", "-exec", "md5sum", "{}", "+"]);
    write(
        &metadata.join("md5sums"),
        &process::output(find.current_dir(&root))?,
    )?;
    let conffiles = "/etc/default/swarm-agent\n/etc/fail2ban/action.d/swarm.conf\n";
    write(&metadata.join("conffiles"), conffiles)?;
    copy(&stage.source.join("packaging/deb/."), &metadata)?;
    let control = fs::read_to_string(metadata.join("control"))?
        .replace("@VERSION@", &stage.version)
        .replace("@ARCH@", architecture)
        .replace("@SIZE@", size.split('\t').next().unwrap_or_default())
        .replace("@GLIBC@", &needed_glibc(&stage.tree)?);
    write(&metadata.join("control"), &control)?;
    // No file of the package is there yet when `preinst` runs.
    let preinst = fs::read_to_string(metadata.join("preinst"))?
        .replace(": @CHECK_FLOOR@", &fs::read_to_string(check_floor())?);
    write(&metadata.join("preinst"), &preinst)?;
    normalise_modes(&metadata)?;
    let package = stage
        .out
        .join(format!("swarm_{}_{architecture}.deb", stage.version));
    let mut dpkg = process::command("dpkg-deb");
    dpkg.args(match stage.compression {
        Compression::Fast => ["-Zzstd", "-z1"],
        Compression::Small => ["-Zxz", "-z6"],
    });
    process::output(
        dpkg.args(["--root-owner-group", "--build"])
            .args([&root, &package]),
    )?;
    Ok(package)
}

/// The oldest glibc with which the binaries start.
fn needed_glibc(tree: &Path) -> anyhow::Result<String> {
    let mut objdump = process::command("objdump");
    let headers = process::output(objdump.arg("-p").args(tree::binaries_in(tree)))?;
    let newest = newest_glibc(&headers).context("the binaries name no version of glibc")?;
    Ok(newest.to_owned())
}

fn newest_glibc(headers: &str) -> Option<&str> {
    let words = headers.split_whitespace();
    let versions = words.filter_map(|word| word.strip_prefix("GLIBC_"));
    versions.max_by_key(|version| {
        let numbers = version.split('.').map(|number| number.parse::<u32>().ok());
        numbers.collect::<Vec<_>>()
    })
}

pub(super) fn rpm(stage: &Stage) -> anyhow::Result<PathBuf> {
    let name = format!("swarm-{VERSION}-1.{ARCH}.rpm");
    let payload = match stage.compression {
        Compression::Fast => "w1.zstdio",
        Compression::Small => "w6.xzdio",
    };
    let mut rpmbuild = process::command("rpmbuild");
    for definition in [
        format!("version {VERSION}"),
        format!("tree {}", stage.tree.display()),
        format!("check_floor {}", check_floor().display()),
        format!("_topdir {}", stage.scratch.join("rpm").display()),
        format!("_dbpath {}", stage.scratch.join("rpm/db").display()),
        format!("_rpmdir {}", stage.out.display()),
        format!("_rpmfilename {name}"),
        format!("_binary_payload {payload}"),
    ] {
        rpmbuild.args(["--define", &definition]);
    }
    process::output(rpmbuild.args(["-bb", "packaging/rpm/swarm.spec"]))?;
    Ok(stage.out.join(name))
}

pub(super) fn tarball(stage: &Stage) -> anyhow::Result<PathBuf> {
    let name = format!("swarm-{VERSION}-linux-{ARCH}");
    let root = stage.copy_tree(&name)?;
    copy(
        &workspace::root().join("packaging/tarball/install.sh"),
        &root,
    )?;
    copy(&check_floor(), &root)?;
    normalise_modes(&root.join("install.sh"))?;
    normalise_modes(&root.join("check-floor"))?;
    let tarball = stage.out.join(format!("{name}.tar.gz"));
    let gzip = match stage.compression {
        Compression::Fast => "gzip -1",
        Compression::Small => "gzip -9",
    };
    process::run(tar(&tarball, &stage.scratch).args(["-I", gzip, &name]))?;
    Ok(tarball)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_conffiles_are_as_released() {
        for (file, released) in [
            (
                "packaging/default/swarm-agent",
                "0d90712e38ec87f4c42467ea3cfb7dea7898beee",
            ),
            (
                "packaging/fail2ban/swarm.conf",
                "1cb0c743fa8e2a768b401008f894e4c4e462f6b0",
            ),
        ] {
            let mut git = process::command("git");
            git.arg("hash-object").arg(workspace::root().join(file));
            assert_eq!(
                process::output(&mut git).unwrap().trim(),
                released,
                "{file} must not change: where the operator has edited it, dpkg would stop the upgrade for a question"
            );
        }
    }

    #[test]
    fn versions_of_glibc_are_compared_by_number() {
        let headers =
            "0x01 0x00 05 GLIBC_2.9\n 0x02 GLIBC_2.34\n GLIBC_2.2.5 GLIBC_PRIVATE GCC_4.2.0";
        assert_eq!(newest_glibc(headers), Some("2.34"));
        assert_eq!(newest_glibc("GCC_3.0"), None);
    }
}
