#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| swarm_manager_cli::fuzz::stack_file(input));
