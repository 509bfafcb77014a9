//! Generates what the node's plugins speak: clients for the agent, servers for whoever writes a plugin, or a test.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = protox::compile(
        ["csi.proto", "devices.proto", "dra.proto", "dra_health.proto", "registration.proto"],
        ["proto"],
    )?;
    tonic_prost_build::configure().compile_fds(files)?;
    println!("cargo:rerun-if-changed=proto");
    Ok(())
}
