//! Compiles the init process of containers (`init/main.rs`) into a binary that needs no shared
//! library. The crate carries it as bytes, see `src/oci/init.rs`.

use std::{env, path::Path, process::Command};

const SOURCE: &str = "init/main.rs";

fn main() -> Result<(), String> {
    println!("cargo::rerun-if-changed=init");
    let variable = |name: &str| env::var(name).map_err(|error| format!("{name}: {error}"));
    let binary = Path::new(&variable("OUT_DIR")?).join("swarm-init");
    let mut rustc = Command::new(variable("RUSTC")?);
    rustc
        .args(["--edition=2024", "--crate-name=swarm_init"])
        .args(["-Copt-level=s", "-Cpanic=abort", "-Cstrip=symbols"])
        .arg("-Ctarget-feature=+crt-static")
        .arg(format!("--target={}", variable("TARGET")?))
        .arg("-o")
        .arg(binary)
        .arg(SOURCE);
    if let Ok(linker) = env::var("RUSTC_LINKER") {
        rustc.arg(format!("-Clinker={linker}"));
    }
    let status = rustc.status().map_err(|error| error.to_string())?;
    if status.success() {
        return Ok(());
    }
    Err(format!(
        "{SOURCE} could not be compiled: it needs the C library as a static archive (libc.a; in Debian's package libc6-dev)"
    ))
}
