//! A small ext4 file system in a file of a lab, so that a test can fill, freeze or break it. The
//! lab's teardown thaws and unmounts it.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, ensure};

use crate::{netns::run, wait};

#[derive(Debug)]
pub struct Disk {
    directory: PathBuf,
    image: PathBuf,
}

impl Disk {
    /// Mounts a new file system with 2048 inodes on a directory of a lab that nothing uses yet.
    pub fn at(directory: &Path, mebibytes: u64) -> anyhow::Result<Self> {
        Self::with_inodes(directory, mebibytes, 2048)
    }

    /// The same with another number of inodes.
    pub fn with_inodes(directory: &Path, mebibytes: u64, inodes: u32) -> anyhow::Result<Self> {
        let (image, directory) = (directory.with_extension("ext4"), directory.to_owned());
        fs::create_dir_all(&directory)?;
        File::create(&image)?.set_len(mebibytes << 20)?;
        run(Command::new("mkfs.ext4")
            .args(["-q", "-m0", "-b4096", &format!("-N{inodes}")])
            .arg(&image))?;
        let disk = Self { directory, image };
        disk.mount()?;
        Ok(disk)
    }

    /// Mounts the file system, once the kernel has released its previous mount.
    pub fn mount(&self) -> anyhow::Result<()> {
        wait::until(
            "the disk to be unused",
            std::time::Duration::from_secs(20),
            || {
                let devices = run(Command::new("losetup").arg("--associated").arg(&self.image))?;
                ensure!(devices.trim().is_empty(), "{devices}");
                Ok(())
            },
        )?;
        let mut mount = Command::new("mount");
        mount.args(["-o", "loop,errors=remount-ro"]);
        run(mount.arg(&self.image).arg(&self.directory)).map(drop)
    }

    pub fn path(&self) -> &Path {
        &self.directory
    }

    /// Makes every write wait, or lets them continue.
    pub fn set_frozen(&self, is_frozen: bool) -> anyhow::Result<()> {
        // Without the mount, this would freeze the machine's own file system.
        self.loop_number()?;
        let flag = if is_frozen { "--freeze" } else { "--unfreeze" };
        run(Command::new("fsfreeze").arg(flag).arg(&self.directory)).map(drop)
    }

    /// Causes an error of the file system, which is then read-only until its next mount.
    pub fn make_read_only(&self) -> anyhow::Result<()> {
        let trigger = format!("/sys/fs/ext4/loop{}/trigger_fs_error", self.loop_number()?);
        Ok(fs::write(trigger, "test")?)
    }

    /// Fails unless a loop device is mounted on the directory itself.
    fn loop_number(&self) -> anyhow::Result<u32> {
        let mut findmnt = Command::new("findmnt");
        findmnt.args(["--noheadings", "--output=SOURCE", "--mountpoint"]);
        let source = run(findmnt.arg(&self.directory))?;
        let number = source.trim().strip_prefix("/dev/loop");
        Ok(number.context("the disk is not mounted")?.parse()?)
    }
}
