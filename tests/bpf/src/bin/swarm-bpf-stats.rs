//! Prints the verified instructions and the stack depth of each program, for
//! `cargo xtask ebpf`. Where the kernel lets it load nothing, it says so and succeeds.
#![expect(clippy::print_stdout, reason = "the table is the output")]

use anyhow::Result;
use aya::{Ebpf, EbpfLoader};
use swarm_abi::config::CONFIG_GLOBAL;
use swarm_tests_bpf::{fixture::OBJECT, stack, verifier};

fn main() -> Result<()> {
    let chains = stack::deepest(OBJECT)?;
    let maps = match create_maps(OBJECT) {
        Ok(maps) => maps,
        Err(error) => {
            println!("no verifier statistics: cannot load programs, which needs root ({error})");
            return Ok(());
        }
    };
    let row = |[name, instructions, frame, stack, old]: [&str; 5]| {
        println!("  {name:<22}{instructions:>22}{frame:>11}{stack:>13}{old:>18}");
    };
    let stats = verifier::stats(OBJECT, &maps)?;
    let instructions = "verified instructions";
    row([
        "program",
        instructions,
        "own frame",
        "stack depth",
        "before Linux 6.8",
    ]);
    for (name, stats) in stats {
        let stack = stats
            .stack
            .map_or_else(|| "-".into(), |bytes| bytes.to_string());
        let (instructions, frame) = (stats.instructions.to_string(), stats.frame.to_string());
        let old = chains[&name].bytes.to_string();
        row([&name, &instructions, &frame, &stack, &old]);
    }
    let (limit, stack) = (
        verifier::INSTRUCTION_LIMIT.to_string(),
        stack::LIMIT.to_string(),
    );
    row(["limit", &limit, "", &stack, &stack]);
    Ok(())
}

fn create_maps(object: &[u8]) -> Result<Ebpf> {
    let config = verifier::full_config()?;
    let mut loader = EbpfLoader::new();
    Ok(loader
        .override_global(CONFIG_GLOBAL, &config, true)
        .load(object)?)
}
