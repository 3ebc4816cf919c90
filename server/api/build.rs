//! Compiles proto/*.proto into messages, and with the feature `grpc` into stubs, without a system
//! protoc.

use protox::prost_reflect::prost_types::field_descriptor_proto::Type;

const PROTOS: [&str; 12] = [
    "authpb.proto",
    "etcdserver.proto",
    "etcdserverpb.proto",
    "health.proto",
    "leasepb.proto",
    "membershippb.proto",
    "mvccpb.proto",
    "raft_internal.proto",
    "snappb.proto",
    "v3electionpb.proto",
    "v3lockpb.proto",
    "walpb.proto",
];

/// Messages that hold a secret: src/redact.rs gives them a `Debug` that does not show it.
const SECRET: [&str; 6] = [
    ".authpb.User",
    ".etcdserverpb.AuthUserAddRequest",
    ".etcdserverpb.AuthUserChangePasswordRequest",
    ".etcdserverpb.AuthenticateRequest",
    ".etcdserverpb.AuthenticateResponse",
    ".etcdserverpb.InternalAuthenticateRequest",
];

/// Fields that are taken from the receive buffer without a copy.
const SHARED: [&str; 3] = [".mvccpb.KeyValue", ".etcdserverpb.SnapshotResponse.blob", ".raftpb"];

/// Messages whose strings are names and passwords. They are compared and stored byte by byte, so
/// they are generated as bytes; see src/wire.rs. For the JSON gateway they remain strings.
const ANY_BYTES: [&str; 6] = [
    "AuthUser",
    "AuthRole",
    "AuthenticateRequest",
    "InternalAuthenticate",
    "RequestHeader",
    "User",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let mut descriptors = protox::compile(PROTOS, ["proto"])?;
    // The server's JSON gateway reads the descriptors at run time.
    let folder = std::env::var("OUT_DIR")?;
    let bytes = prost::Message::encode_to_vec(&descriptors);
    std::fs::write(std::path::Path::new(&folder).join("descriptors.bin"), bytes)?;
    let messages = descriptors.file.iter_mut().flat_map(|file| &mut file.message_type);
    for message in messages.filter(|it| ANY_BYTES.iter().any(|start| it.name().starts_with(start)))
    {
        let strings = message.field.iter_mut().filter(|field| field.r#type() == Type::String);
        strings.for_each(|field| field.set_type(Type::Bytes));
    }
    let mut config = prost_build::Config::new();
    config.bytes(SHARED).skip_debug(SECRET).prost_path("crate::wire");
    #[cfg(not(feature = "grpc"))]
    config.compile_fds(descriptors)?;
    #[cfg(feature = "grpc")]
    tonic_prost_build::configure()
        .build_client(true)
        .build_server(cfg!(feature = "grpc-server"))
        .build_transport(false)
        .compile_fds_with_config(descriptors, config)?;
    Ok(())
}
