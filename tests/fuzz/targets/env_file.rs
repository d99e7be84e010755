#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    swarm_manager_cli::fuzz::env_file(input);
    drop(swarm_agent_core::environment_file::parse(input));
    drop(swarm_model::backup_store::BackupStore::parse_strictly(
        input,
    ));
});
