//! Generates the messages and the service of the protocol between brokers, without needing `protoc` on the machine.

use std::error::Error;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::compile(["proto/cluster.proto", "proto/moves.proto", "proto/balancer.proto"], ["."])?;
    // `rpc` has its own transport, so tonic's is left out. Fields of bytes are slices of the received buffer.
    tonic_prost_build::configure().build_transport(false).bytes(".").compile_fds(descriptors)?;
    Ok(())
}
