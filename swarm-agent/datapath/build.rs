//! Provides the eBPF object that the library embeds, as `SWARM_EBPF_OBJECT_PATH`. It is the file
//! that `SWARM_EBPF_OBJECT` names, or the one that `cargo xtask ebpf` has built. Where there is
//! neither, as under `cargo install`, it is built here.

use std::{
    env,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

const TARGET: &str = "bpfel-unknown-none";
/// Below a target directory.
const OBJECT: &str = "bpfel-unknown-none/release/swarm-ebpf";

fn main() -> ExitCode {
    match object() {
        Ok(object) => println!(
            "cargo::rustc-env=SWARM_EBPF_OBJECT_PATH={}",
            object.display()
        ),
        Err(problem) => {
            for line in problem.lines() {
                println!("cargo::error={line}");
            }
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

fn object() -> Result<PathBuf, String> {
    println!("cargo::rerun-if-env-changed=SWARM_EBPF_OBJECT");
    let workspace = variable("CARGO_MANIFEST_DIR")?.join("../..");
    let of_xtask = Some(workspace.join("target/ebpf").join(OBJECT)).filter(|path| path.exists());
    let Some(object) = variable("SWARM_EBPF_OBJECT").ok().or(of_xtask) else {
        return build(&workspace);
    };
    println!("cargo::rerun-if-changed={}", object.display());
    object.canonicalize().map_err(|error| {
        format!(
            "cannot read the eBPF object {} ({error}): run `cargo xtask ebpf`, or unset \
             SWARM_EBPF_OBJECT",
            object.display()
        )
    })
}

/// Builds the object with the settings of `xtask/src/ebpf.rs` and `.cargo/config.toml`.
fn build(workspace: &Path) -> Result<PathBuf, String> {
    for source in ["swarm-ebpf", "swarm-common", "Cargo.toml", "Cargo.lock"] {
        println!(
            "cargo::rerun-if-changed={}",
            workspace.join(source).display()
        );
    }
    require_tools()?;
    // The cargo that runs this script has locked its own target directory.
    let directory = variable("OUT_DIR")?.join("ebpf");
    let status = Command::new(variable("CARGO")?)
        .current_dir(workspace)
        .args(["build", "--locked", "--release", "--package", "swarm-ebpf"])
        .args(["--target", TARGET, "-Zbuild-std=core", "--target-dir"])
        .arg(&directory)
        .env("CARGO_BUILD_BUILD_DIR", &directory)
        // Lets a stable compiler build `core` for the BPF target.
        .env("RUSTC_BOOTSTRAP", "1")
        // In place of the flags for the host. BTF is made from the debug information.
        .env("CARGO_ENCODED_RUSTFLAGS", "-Cdebuginfo=2")
        .env("CARGO_PROFILE_RELEASE_LTO", "false")
        .env("CARGO_PROFILE_RELEASE_CODEGEN_UNITS", "16")
        .env_remove("RUSTC_WORKSPACE_WRAPPER")
        .status()
        .map_err(|error| format!("cannot start cargo for the eBPF object: {error}"))?;
    if !status.success() {
        return Err(format!("building the eBPF object failed ({status})"));
    }
    Ok(directory.join(OBJECT))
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
    let linker = "cargo install --locked bpf-linker --version 0.10.3";
    let tools = [
        (is_on_path("bpf-linker"), "bpf-linker", linker),
        (has_source, "rust-src", "rustup component add rust-src"),
        (has_protoc, "protoc", "apt install protobuf-compiler"),
    ];
    let missing = tools.iter().filter(|(is_there, ..)| !is_there);
    let lines: Vec<_> = missing
        .map(|(_, tool, command)| format!("{tool} is not installed: run `{command}`"))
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
