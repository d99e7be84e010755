//! Builds the eBPF object that the library embeds, whenever its sources have changed, and names it
//! in `SWARM_EBPF_OBJECT_PATH`. `SWARM_EBPF_OBJECT` names a file to embed instead.
#![expect(clippy::print_stdout, reason = "cargo reads a build script's output")]

#[path = "../src/btf/reader.rs"]
mod btf;
mod dwarf;
mod network_order;

use std::{
    env, fs,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

const TARGET: &str = "bpfel-unknown-none";
/// Below a target directory.
const OBJECT: &str = "bpfel-unknown-none/ebpf/swarm-ebpf";
/// In place of the flags for the host.
const FLAGS: [&str; 2] = [
    // BTF is made from the debug information.
    "-Cdebuginfo=2",
    // Otherwise every copy and every zeroing of an address calls a loop over its bytes.
    "-Clink-arg=--disable-expand-memcpy-in-order",
];

fn main() -> ExitCode {
    match object().and_then(|object| Ok((hash(&object)?, object))) {
        Ok((hash, object)) => {
            println!(
                "cargo::rustc-env=SWARM_EBPF_OBJECT_PATH={}",
                object.display()
            );
            println!("cargo::rustc-env=SWARM_EBPF_OBJECT_HASH={hash:016x}");
        }
        Err(problem) => {
            for line in problem.lines() {
                println!("cargo::error={line}");
            }
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

/// The hash by which an agent knows that the pinned programs are its own.
fn hash(object: &Path) -> Result<u64, String> {
    let bytes =
        fs::read(object).map_err(|error| format!("cannot read the eBPF object: {error}"))?;
    Ok(BuildHasherDefault::<DefaultHasher>::new().hash_one(bytes))
}

fn object() -> Result<PathBuf, String> {
    println!("cargo::rerun-if-env-changed=SWARM_EBPF_OBJECT");
    let workspace = variable("CARGO_MANIFEST_DIR")?.join("../..");
    let Ok(object) = variable("SWARM_EBPF_OBJECT") else {
        return build(&workspace);
    };
    println!("cargo::rerun-if-changed={}", object.display());
    object.canonicalize().map_err(|error| {
        format!(
            "cannot read the eBPF object {} ({error}): correct or unset SWARM_EBPF_OBJECT",
            object.display()
        )
    })
}

/// Builds the object with the profile `ebpf` of `.cargo/config.toml`.
fn build(workspace: &Path) -> Result<PathBuf, String> {
    for source in ["swarm-ebpf", "Cargo.toml", "Cargo.lock", ".cargo"] {
        println!(
            "cargo::rerun-if-changed={}",
            workspace.join(source).display()
        );
    }
    require_tools()?;
    let directory = target_directory()?;
    let status = Command::new(variable("CARGO")?)
        .current_dir(workspace)
        .args([
            "build",
            "--locked",
            "--profile=ebpf",
            "--package=swarm-ebpf",
        ])
        .args(["--target", TARGET, "-Zbuild-std=core", "--target-dir"])
        .arg(&directory)
        .env("CARGO_BUILD_BUILD_DIR", &directory)
        // Lets a stable compiler build `core` for the BPF target.
        .env("RUSTC_BOOTSTRAP", "1")
        .env("CARGO_ENCODED_RUSTFLAGS", FLAGS.join("\x1f"))
        .env_remove("RUSTC_WORKSPACE_WRAPPER")
        .status()
        .map_err(|error| format!("cannot start cargo for the eBPF object: {error}"))?;
    if !status.success() {
        return Err(format!("building the eBPF object failed ({status})"));
    }
    // The build of another profile or release may replace the original.
    let copy = variable("OUT_DIR")?.join("swarm-ebpf");
    let cannot_copy = |error| format!("cannot copy the eBPF object: {error}");
    let object = fs::read(directory.join(OBJECT)).map_err(cannot_copy)?;
    let mut object = dwarf::strip(&object).ok_or("cannot remove the DWARF of the eBPF object")?;
    network_order::show_as_bytes(&mut object).ok_or("cannot change the BTF of the eBPF object")?;
    fs::write(&copy, object).map_err(cannot_copy)?;
    Ok(copy)
}

/// `target/ebpf`, which all profiles and targets share. The cargo that runs this script has locked
/// its own directory, and `OUT_DIR` is `target/[TRIPLE/]PROFILE/build/CRATE/HASH/out`.
fn target_directory() -> Result<PathBuf, String> {
    let (out, triple) = (variable("OUT_DIR")?, variable("TARGET")?);
    let target = out.ancestors().skip(5).find(|it| !it.ends_with(&triple));
    Ok(target.unwrap_or(&out).join("ebpf"))
}

/// Names all missing tools at once. protoc is for containerd's client, which fails minutes later.
fn require_tools() -> Result<(), String> {
    let sysroot = Command::new(variable("RUSTC")?)
        .args(["--print", "sysroot"])
        .output()
        .map_err(|error| format!("cannot start rustc: {error}"))?;
    let sysroot = PathBuf::from(String::from_utf8_lossy(&sysroot.stdout).trim());
    let has_source = sysroot.join("lib/rustlib/src/rust/library/core").exists();
    let has_protoc = env::var_os("PROTOC").is_some() || is_on_path("protoc");
    let linker = "cargo binstall bpf-linker@0.13.0";
    let tools = [
        (is_on_path("bpf-linker"), "bpf-linker", linker),
        (has_source, "rust-src", "rustup component add rust-src"),
        (has_protoc, "protoc", "apt install protobuf-compiler"),
    ];
    let missing = tools.iter().filter(|(is_there, ..)| !is_there);
    let lines: Vec<_> = missing
        .map(|(_, tool, command)| {
            format!("{tool} is not installed: run `cargo xtask setup`, or `{command}`")
        })
        .collect();
    if lines.is_empty() {
        Ok(())
    } else {
        Err(lines.join("\n"))
    }
}

fn is_on_path(tool: &str) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&path).any(|directory| directory.join(tool).is_file())
}

fn variable(name: &str) -> Result<PathBuf, String> {
    let value = env::var_os(name).ok_or_else(|| format!("{name} is not set"))?;
    Ok(value.into())
}
