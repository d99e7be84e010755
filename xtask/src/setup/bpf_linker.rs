//! bpf-linker links the eBPF object. It must use the LLVM version of the compiler, 22 for Rust
//! 1.95. Version 0.10 loads the compiler's own LLVM library; later versions need one on the system.

use crate::{process, workspace};

const VERSION: &str = "0.10.3";

pub(super) fn ensure() -> anyhow::Result<()> {
    let printed = process::output(process::command("bpf-linker").arg("--version"));
    if printed.is_ok_and(|text| is_wanted(&text)) {
        return Ok(());
    }
    println!("installing bpf-linker {VERSION} (links the eBPF object)");
    let install = ["install", "--locked", "bpf-linker", "--version", VERSION];
    let mut cargo = process::cargo();
    // Optimised, the linker takes twice as long to build and saves 1.6 s of each link.
    cargo.env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "0");
    cargo.args(install);
    if let Some(other) = process::find("bpf-linker") {
        // Another project may need that one. `target/tools` comes first on our search path.
        println!("{} is another version, and stays", other.display());
        cargo.arg("--force").arg("--root").arg(workspace::tools());
    }
    process::run(&mut cargo)
}

fn is_wanted(printed: &str) -> bool {
    printed.split_whitespace().nth(1) == Some(VERSION)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_pinned_version_of_the_linker_is_accepted() {
        assert!(is_wanted(&format!("bpf-linker {VERSION}\n")));
        for printed in ["bpf-linker 0.13.0", &format!("bpf-linker {VERSION}1"), ""] {
            assert!(!is_wanted(printed), "{printed}");
        }
    }
}
