//! Generates the client side of the etcd v3 API from the files of `etcd-shim`, without protoc.

/// A link to the definition of the API, so that `cargo package` includes the files.
const PROTOS: &str = "proto";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed={PROTOS}");
    let files = protox::compile(["rpc.proto"], [PROTOS])?;
    tonic_prost_build::configure().build_server(false).build_transport(false).bytes(".").compile_fds(files)?;
    Ok(())
}
