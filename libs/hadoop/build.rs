//! Compiles the protocol files, and the table of nested messages for `src/om.rs`.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Write;
use std::path::Path;

use protox::prost_reflect::{Kind, MessageDescriptor};

const INCLUDES: [&str; 2] = ["protos", "../../proto/protos"];
/// Field numbers from here on are extensions.
const FIRST_EXTENSION: u32 = 2000;

fn main() -> Result<(), Box<dyn Error>> {
    for dir in INCLUDES {
        println!("cargo:rerun-if-changed={dir}");
    }
    let mut compiler = protox::Compiler::new(INCLUDES)?;
    compiler.include_source_info(true).include_imports(true);
    compiler.open_files(["ipc.proto", "om.proto"])?;
    let mut shapes = BTreeMap::new();
    for name in ["hadoop.om.OMRequest", "hadoop.om.OMResponse"] {
        let envelope = compiler.descriptor_pool().get_message_by_name(name);
        add_shape(&envelope.ok_or(name)?, &mut shapes);
    }
    let mut table = format!("const FIRST_EXTENSION: u32 = {FIRST_EXTENSION};\n");
    for (name, fields) in shapes {
        // Constants cannot form a cycle, which bounds the depth of a message.
        writeln!(table, "const {name}: Shape = Shape(&[{fields}]);")?;
    }
    std::fs::write(
        Path::new(&std::env::var("OUT_DIR")?).join("shapes.rs"),
        table,
    )?;
    tonic_prost_build::configure()
        .bytes(".")
        .build_client(false)
        .build_server(false)
        .extern_path(".hadoop.hdds", "::ozone_proto::hdds")
        .extern_path(".hadoop.ozone", "::ozone_proto::om")
        .extern_path(".ozone", "::ozone_proto")
        .compile_fds(compiler.file_descriptor_set())?;
    Ok(())
}

/// Adds the constants for `message` and the messages in it. Returns the name of the former.
fn add_shape(message: &MessageDescriptor, shapes: &mut BTreeMap<String, String>) -> String {
    let mut nested = Vec::new();
    for field in message
        .fields()
        .filter(|field| field.number() < FIRST_EXTENSION)
    {
        if let Kind::Message(inner) = field.kind() {
            nested.push(format!(
                "({}, {})",
                field.number(),
                add_shape(&inner, shapes)
            ));
        }
    }
    let name = message.full_name().replace('.', "_").to_uppercase();
    shapes.insert(name.clone(), nested.join(", "));
    name
}
