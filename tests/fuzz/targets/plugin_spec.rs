#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| swarm_agent_plugin::fuzz::plugin_spec(input));
