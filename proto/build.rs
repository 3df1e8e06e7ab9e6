//! Compiles the protocol files without a system protoc.

use std::path::Path;

const FILES: &[&str] = &[
    "hdds.proto",
    "fsck.proto",
    "namespace.proto",
    "OmClientProtocol.proto",
    "DatanodeClientProtocol.proto",
    "ScmServerProtocol.proto",
    "monitor.proto",
    "scm.proto",
    "local.proto",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = Path::new("protos");
    println!("cargo:rerun-if-changed=protos");
    let files: Vec<_> = FILES.iter().map(|f| root.join(f)).collect();
    let descriptors = protox::compile(&files, [root])?;
    let messages = descriptors.file.iter().flat_map(|file| &file.message_type);
    let verbs = messages
        .filter(|message| message.name() == "OMRequest")
        .flat_map(|message| &message.field)
        .filter(|field| field.oneof_index.is_some())
        .map(|field| verb_entry(field.name(), field.number()));
    let table = format!("verbs! {{\n{}}}\n", verbs.collect::<String>());
    std::fs::write(
        Path::new(&std::env::var("OUT_DIR")?).join("om_verbs.rs"),
        table,
    )?;
    tonic_prost_build::configure()
        .bytes(".") // bulk data is shared, never copied
        .codec_path("crate::codec::ReservingCodec")
        // Every request is as large as the largest body.
        .boxed(".hadoop.ozone.CopyKeyPageRequest.page")
        .boxed(".ozone.namespace.CopyRangeRequest.page")
        .skip_debug([".ozone.namespace.Secret"])
        .compile_fds(descriptors)?;
    Ok(())
}

/// Returns the entry of `verbs!` (`src/verbs.rs`) for one field of `OMRequest.body`. The field `fooBar` or
/// `fooBarRequest` has the type code `FooBar`, except for two irregular names in Apache Ozone's protocol.
fn verb_entry(field: &str, number: i32) -> String {
    let variant = field[..1].to_uppercase() + &field[1..];
    let code = match variant.trim_end_matches("Request") {
        "ListSnapshotDiffJob" => "ListSnapshotDiffJobs",
        "SnapshotInfo" => "GetSnapshotInfo",
        regular => regular,
    };
    format!("    {variant} = {number} => {code},\n")
}
