#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| swarm_tests_fuzz::copier(input));
