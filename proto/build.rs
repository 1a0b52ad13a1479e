//! Compiles the contracts with protox, so that no `protoc` is needed.

use heck::ToShoutySnakeCase;
use prost::Message;
use protox::prost_reflect::prost_types::FileDescriptorSet;

const FILES: &[&str] = &[
    "client/v1/auth.proto",
    "client/v1/backups.proto",
    "client/v1/client.proto",
    "client/v1/erasures.proto",
    "client/v1/fleet.proto",
    "client/v1/imports.proto",
    "client/v1/inventory.proto",
    "client/v1/jobs.proto",
    "client/v1/models.proto",
    "client/v1/pools.proto",
    "client/v1/regions.proto",
    "engine/v1/engine.proto",
    "inference/v2/inference.proto",
    "peer/v1/auth.proto",
    "peer/v1/entry.proto",
    "peer/v1/files.proto",
    "peer/v1/fleet.proto",
    "peer/v1/peer.proto",
    "peer/v1/raft.proto",
    "peer/v1/regions.proto",
    "peer/v1/registry.proto",
    "peer/v1/relay.proto",
    "peer/v1/worker.proto",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    for file in FILES {
        println!("cargo:rerun-if-changed={file}");
    }
    let descriptors = protox::compile(FILES, ["."])?;
    // For gRPC reflection: what the peer tells `grpcurl` of its services.
    let out = std::path::PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), descriptors.encode_to_vec())?;
    std::fs::write(out.join("rpc.rs"), rpc_names(&descriptors))?;
    tonic_prost_build::configure().bytes(".").btree_map(".").compile_fds(descriptors)?;
    Ok(())
}

/// Generates a constant for the name of each client RPC, such as `GET_JOB`.
fn rpc_names(descriptors: &FileDescriptorSet) -> String {
    let files = descriptors.file.iter().filter(|file| file.package() == "atelier.client.v1");
    let methods = files.flat_map(|file| &file.service).flat_map(|service| &service.method);

    let mut source = String::new();
    for method in methods {
        let name = method.name();
        source += &format!("pub const {}: &str = {name:?};\n", name.to_shouty_snake_case());
    }
    source
}
