//! `cargo xtask dist`: the `.deb`, the `.rpm`, the tarball and the agent's image, for the
//! architecture of this machine. `packaging/` has their scripts and metadata.

mod formats;
mod image;
mod man;
mod notices;
pub(crate) mod release_files;
mod tree;

use std::{
    env::consts::ARCH,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, bail};
use clap::Args;

use crate::{
    build::{self, Binaries, Compiler},
    phase::phase,
    process,
    setup::{self, Need},
    workspace,
};

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Pack unoptimised binaries, with little compression
    #[arg(long)]
    debug: bool,
    /// Build nothing: pack the binaries and the web page (swarm-ui/) in this directory
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
    /// Write to this directory [default: target/dist]
    #[arg(long, value_name = "DIRECTORY")]
    out: Option<PathBuf>,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let (compiler, compression) = if options.debug {
        (Compiler::Plain, Compression::Fast)
    } else {
        (Compiler::Optimising, Compression::Small)
    };
    let binaries = if let Some(directory) = &options.binaries {
        // The notices need the licences of the page's libraries.
        setup::page::ensure()?;
        Binaries::in_directory(&std::path::absolute(directory)?)
    } else {
        setup::run(&[Need::Dist, Need::Page])?;
        build::with_page(compiler, &[])?
    };
    let out = match &options.out {
        Some(out) => std::path::absolute(out)?,
        None => workspace::target().join("dist"),
    };
    let pack = || Stage::new(&binaries, out, compression)?.pack_all();
    for file in phase("packages", pack)? {
        println!("{}", file.display());
    }
    Ok(())
}

/// Where tests find their packages. Those of a release, one directory above, are left alone.
pub(crate) fn of_tests() -> PathBuf {
    workspace::target().join("dist/tests")
}

/// Makes every format for the tests.
pub(crate) fn for_tests(binaries: &Binaries) -> anyhow::Result<()> {
    let stage = Stage::new(binaries, of_tests(), Compression::Fast)?;
    stage.pack_all().map(drop)
}

/// Makes only the `.deb`, for a test.
pub(crate) fn deb(binaries: &Binaries) -> anyhow::Result<PathBuf> {
    formats::deb(&Stage::new(binaries, of_tests(), Compression::Fast)?)
}

/// The same with cross-compiled binaries. The native ones write the man pages and completions.
pub(crate) fn arm64_deb(native: &Binaries, arm64: &Binaries) -> anyhow::Result<PathBuf> {
    let stage = Stage::new(
        native,
        workspace::target().join("dist/arm64"),
        Compression::Fast,
    )?;
    for (from, to) in [&arm64.agent, &arm64.manager]
        .into_iter()
        .zip(tree::binaries_in(&stage.tree))
    {
        process::run(
            process::command("aarch64-linux-gnu-strip")
                .arg(from)
                .arg("-o")
                .arg(to),
        )?;
    }
    formats::deb_for(&stage, "arm64")
}

/// The `.deb` of a release, with the scripts and units of its source.
pub(crate) fn release_deb(version: &str, binaries: &Binaries) -> anyhow::Result<PathBuf> {
    let out = workspace::target().join("dist").join(version);
    let source = out.join("source");
    build::commit::unpack(&build::release::locate(version)?.0, &source)?;
    let deb = formats::deb(&Stage::of_release(
        source.clone(),
        version,
        binaries,
        out,
        Compression::Fast,
    )?)?;
    fs::remove_dir_all(source)?;
    // The manual installs `swarm_*.deb`.
    let renamed = deb.with_file_name("previous.deb");
    fs::rename(deb, &renamed)?;
    Ok(renamed)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Compression {
    Fast,
    Small,
}

/// The staged tree and the scratch space of the formats. Both are removed with this value.
#[derive(Debug)]
struct Stage {
    /// The checkout that has the packaging files, and its version.
    source: PathBuf,
    version: String,
    out: PathBuf,
    scratch: PathBuf,
    tree: PathBuf,
    compression: Compression,
}

impl Stage {
    fn new(binaries: &Binaries, out: PathBuf, compression: Compression) -> anyhow::Result<Self> {
        Self::of_release(
            workspace::root().into(),
            VERSION,
            binaries,
            out,
            compression,
        )
    }

    fn of_release(
        source: PathBuf,
        version: &str,
        binaries: &Binaries,
        out: PathBuf,
        compression: Compression,
    ) -> anyhow::Result<Self> {
        let scratch = out.join(format!("stage-{}", std::process::id()));
        fs::create_dir_all(&out).with_context(|| out.display().to_string())?;
        fs::create_dir(&scratch).with_context(|| scratch.display().to_string())?;
        let stage = Self {
            source,
            version: version.to_owned(),
            tree: scratch.join("tree"),
            out,
            scratch,
            compression,
        };
        tree::stage(&stage.source, binaries, &stage.tree)?;
        Ok(stage)
    }

    fn pack_all(&self) -> anyhow::Result<Vec<PathBuf>> {
        let formats = [formats::deb, formats::rpm, formats::tarball, image::archive];
        let mut files: Vec<PathBuf> = std::thread::scope(|scope| {
            let running = formats.map(|format| scope.spawn(move || format(self)));
            running
                .into_iter()
                .map(process::joined)
                .collect::<anyhow::Result<_>>()
        })?;
        let mut sha256sum = process::command("sha256sum");
        sha256sum.args(files.iter().filter_map(|file| file.file_name()));
        let sums = self.out.join("SHA256SUMS");
        write(&sums, &process::output(sha256sum.current_dir(&self.out))?)?;
        files.push(sums);
        Ok(files)
    }

    /// A copy of the tree, to which a format adds its own files.
    fn copy_tree(&self, name: &str) -> anyhow::Result<PathBuf> {
        let root = self.scratch.join(name);
        process::run(process::command("cp").arg("-a").args([&self.tree, &root]))?;
        Ok(root)
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.scratch) {
            println!("could not remove {}: {error}", self.scratch.display());
        }
    }
}

/// This machine's architecture as Debian and the OCI specification name it.
fn debian_arch() -> anyhow::Result<&'static str> {
    match ARCH {
        "x86_64" => Ok("amd64"),
        "aarch64" => Ok("arm64"),
        other => bail!("no packages for {other}: the agent runs on x86_64 and aarch64"),
    }
}

/// Copies a file or a directory into a directory, which is created.
fn copy(from: &Path, into: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(into)?;
    process::run(process::command("cp").arg("-RL").args([from, into]))
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    fs::create_dir_all(path.parent().context("a file is in a directory")?)?;
    fs::write(path, text).with_context(|| path.display().to_string())
}

/// 755 and 644, whatever the umask of the checkout and of this process.
fn normalise_modes(directory: &Path) -> anyhow::Result<()> {
    process::run(
        process::command("chmod")
            .args(["-R", "u=rwX,go=rX,a-s"])
            .arg(directory),
    )
}

/// tar, to write an archive of root's files from a directory. The caller names the members.
fn tar(archive: &Path, directory: &Path) -> Command {
    let mut tar = process::command("tar");
    tar.args(["--owner=0", "--group=0", "--numeric-owner", "--sort=name"]);
    tar.arg("-cf").arg(archive).arg("-C").arg(directory);
    tar
}
