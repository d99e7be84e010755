//! bpf-linker links the eBPF object. It must use the LLVM version of the compiler, 22 for Rust
//! 1.95. Version 0.10 loads the compiler's own LLVM library; later versions need one on the system.

use crate::process;

const VERSION: &str = "0.10.3";

pub(super) fn ensure() -> anyhow::Result<()> {
    if process::find("bpf-linker").is_some() {
        return Ok(());
    }
    println!("installing bpf-linker {VERSION} (links the eBPF object)");
    let install = ["install", "--locked", "bpf-linker", "--version", VERSION];
    let mut cargo = process::cargo();
    // Optimised, the linker takes twice as long to build and saves 1.6 s of each link.
    cargo.env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "0");
    process::run(cargo.args(install))
}
