//! Compiles proto/vault.proto into messages, without a system protoc.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto/vault.proto");
    let descriptors = protox::compile(["vault.proto"], ["proto"])?;
    prost_build::Config::new()
        .bytes(["."])
        .skip_debug(["NodeFile"])
        .boxed("ObjectRef.pack")
        .compile_fds(descriptors)?;
    Ok(())
}
