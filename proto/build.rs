//! Generates Rust code in `OUT_DIR`: the messages and services from swarm/v1/*.proto, with protox
//! instead of protoc, and the conversions to core types.

#[path = "build/conversions.rs"]
mod conversions;

use std::path::Path;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    const FILES: [&str; 14] = [
        "swarm/v1/types.proto",
        "swarm/v1/backups.proto",
        "swarm/v1/volumes.proto",
        "swarm/v1/bans.proto",
        "swarm/v1/users.proto",
        "swarm/v1/control.proto",
        "swarm/v1/dispatcher.proto",
        "swarm/v1/ca.proto",
        "swarm/v1/raft.proto",
        "swarm/v1/local.proto",
        "swarm/v1/logs.proto",
        "swarm/v1/probes.proto",
        "swarm/v1/matrix.proto",
        "swarm/v1/agents.proto",
    ];
    println!("cargo:rerun-if-changed=swarm/v1");
    println!("cargo:rerun-if-changed=build");
    let out = std::env::var("OUT_DIR")?;
    let descriptors = protox::compile(FILES, ["."])?;
    let conversions = conversions::generate(&descriptors);
    std::fs::write(Path::new(&out).join("conversions.rs"), conversions)?;
    let mut config = tonic_prost_build::Config::new();
    // Maps are ordered, so that equal objects have equal encodings.
    config.btree_map(["."]);
    // Nodes share them.
    config.bytes([".swarm.v1.AssignmentsPart.upserts"]);
    // These messages contain tokens, keys or secrets. `src/redacted.rs` implements `Debug` for them
    // without the secrets.
    config.skip_debug([
        ".swarm.v1.UnlockKey",
        ".swarm.v1.UnlockRequest",
        ".swarm.v1.BackupRequest",
        ".swarm.v1.BackupCall",
        ".swarm.v1.BackupStore",
        ".swarm.v1.RestoreRequest",
        ".swarm.v1.NodeKey",
        ".swarm.v1.RootCa",
        ".swarm.v1.IssueNodeCertificateRequest",
        ".swarm.v1.UpdateClusterRequest",
        ".swarm.v1.FileSpec",
        ".swarm.v1.FileInfo",
        ".swarm.v1.SecretReply",
        ".swarm.v1.AssignmentsPart",
    ]);
    tonic_prost_build::configure().compile_fds_with_config(descriptors, config)?;
    state_reasons(&Path::new(&out).join("swarm.v1.rs"))?;
    Ok(())
}

/// Adds the reasons that this workspace's lints require to the generated `allow` attributes.
fn state_reasons(generated: &Path) -> std::io::Result<()> {
    let text = std::fs::read_to_string(generated)?;
    let text = text.replace(
        "#[allow(non_camel_case_types)]",
        "#[allow(non_camel_case_types, reason = \"generated code\")]",
    );
    let text = text.replace(
        "clippy::let_unit_value,\n    )]",
        "clippy::let_unit_value,\n        reason = \"generated code\"\n    )]",
    );
    std::fs::write(generated, text)
}
