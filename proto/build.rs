//! Compiles the protocol files without a system protoc.

use std::collections::BTreeMap;
use std::path::Path;

use heck::{ToSnakeCase, ToUpperCamelCase};
use protox::prost_reflect::prost_types::FileDescriptorSet;
use protox::prost_reflect::prost_types::field_descriptor_proto::Type;
use protox::prost_reflect::{DescriptorPool, Kind, MessageDescriptor};

const FILES: &[&str] = &[
    "hdds.proto",
    "backup.proto",
    "bucket_settings.proto",
    "cluster_settings.proto",
    "encryption.proto",
    "epoch.proto",
    "fsck.proto",
    "identity.proto",
    "journal.proto",
    "namespace.proto",
    "restore.proto",
    "sign_in.proto",
    "undelete.proto",
    "webhook.proto",
    "OmClientProtocol.proto",
    "DatanodeClientProtocol.proto",
    "ScmServerProtocol.proto",
    "monitor.proto",
    "hosts.proto",
    "scm.proto",
    "discovery.proto",
    "local.proto",
    "virtual_block.proto",
];

/// Message, field and enum of `hdds.proto`. `protoc` allows no proto2 enum in a proto3 message, so the files declare
/// these fields as `int32`. An absent field has the first value of its enum.
const ENUM_FIELDS: &[(&str, &str, &str)] = &[
    ("Replication", "type", "ReplicationType"),
    ("Replication", "factor", "ReplicationFactor"),
    (
        "SetOperationalStateRequest",
        "state",
        "NodeOperationalState",
    ),
    ("CreateContainerRequest", "factor", "ReplicationFactor"),
    ("CreatePipelineRequest", "factor", "ReplicationFactor"),
    ("SetPipelineStateRequest", "state", "PipelineState"),
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = Path::new("protos");
    println!("cargo:rerun-if-changed=protos");
    let files: Vec<_> = FILES.iter().map(|f| root.join(f)).collect();
    let mut descriptors = protox::compile(&files, [root])?;
    std::fs::write(
        Path::new(&std::env::var("OUT_DIR")?).join("request_shapes.rs"),
        request_shapes(&DescriptorPool::from_file_descriptor_set(
            descriptors.clone(),
        )?),
    )?;
    type_enum_fields(&mut descriptors)?;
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
        .boxed(".ozone.sign_in.ChangeIssuerRequest.change.set")
        .boxed(".ozone.sign_in.RecordSignInRequest.key")
        .boxed(".hadoop.ozone.KeyArgs.checksum")
        .boxed(".hadoop.ozone.KeyArgs.copyOf")
        .boxed(".ozone.namespace.InodeRow.checksum")
        .boxed(".ozone.namespace.InodeRow.lock")
        .boxed(".ozone.namespace.InodeRow.receipt")
        .boxed(".ozone.namespace.InodeRow.uploaded")
        .boxed(".ozone.namespace.BucketRow.mirror")
        .boxed(".hadoop.ozone.BucketInfo.mirror")
        .boxed(".hadoop.ozone.GetBucketPolicyResponse.bucketOfSnapshot")
        .boxed(".ozone.namespace.CopyRangeRequest.page")
        .boxed(".ozone.namespace.InodeRow.object_version")
        .boxed(".hadoop.ozone.BucketInfo.conversion")
        .boxed(".ozone.namespace.InodeRow.encryption")
        .boxed(".ozone.namespace.InlineSource.secret")
        .boxed(".hadoop.ozone.KeyArgs.encryption")
        .boxed(".hadoop.ozone.CallContext.keys")
        .boxed(".ozone.namespace.SettleCompactionRequest.journal")
        .type_attribute(
            ".ozone.journal.JournalPosition",
            "#[derive(PartialOrd, Ord)]",
        )
        .skip_debug([".ozone.namespace.Secret", ".ozone.encryption.CallerKeys"])
        .compile_fds(descriptors)?;
    Ok(())
}

/// Gives the [`ENUM_FIELDS`] their types in the generated code.
fn type_enum_fields(descriptors: &mut FileDescriptorSet) -> Result<(), String> {
    for &(message, name, kind) in ENUM_FIELDS {
        let messages = descriptors
            .file
            .iter_mut()
            .flat_map(|file| &mut file.message_type);
        let field = messages
            .filter(|it| it.name() == message)
            .flat_map(|it| &mut it.field)
            .find(|it| it.name() == name)
            .ok_or_else(|| format!("{message}.{name} does not exist"))?;
        field.set_type(Type::Enum);
        field.type_name = Some(format!(".hadoop.hdds.{kind}"));
    }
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

/// Returns the table of `src/request_shape.rs`, for all methods without a stream and for container commands.
fn request_shapes(pool: &DescriptorPool) -> String {
    let (mut shapes, mut arms) = (BTreeMap::new(), String::new());
    let mut command = String::new();
    for service in pool.services() {
        for method in service.methods() {
            if !method.is_client_streaming() && !method.is_server_streaming() {
                let path = format!("/{}/{}", service.full_name(), method.name());
                let shape = add_shape(&method.input(), &mut shapes);
                arms += &format!("{path:?} => Some({shape}.as_slice()),\n");
            } else if method.input().name() == "ContainerCommandRequestProto" {
                let shape = add_shape(&method.input(), &mut shapes);
                command = format!("pub(super) static COMMAND: &[Field] = &{shape};\n");
            }
        }
    }
    let shapes: String = shapes.into_values().collect();
    let signature = "pub(super) fn fields_of(path: &str) -> Option<&'static [Field]>";
    format!("{shapes}{command}{signature} {{ match path {{\n{arms}_ => None }} }}\n")
}

/// Adds the statics for `message` and the messages in it. Returns the name of the former.
fn add_shape(message: &MessageDescriptor, shapes: &mut BTreeMap<String, String>) -> String {
    let name = message.full_name().replace('.', "_").to_uppercase();
    if shapes.contains_key(&name) {
        return name;
    }
    // A message may contain itself.
    shapes.insert(name.clone(), String::new());
    let mut fields = BTreeMap::new();
    for field in message.fields() {
        let (number, is_list) = (field.number(), field.is_list() || field.is_map());
        let kind = match field.kind() {
            Kind::Message(inner) => format!("Message(&{})", add_shape(&inner, shapes)),
            _ if !is_list => continue,
            Kind::String | Kind::Bytes => "Text".to_owned(),
            _ => "Number".to_owned(),
        };
        let size = element_size(&field.kind());
        let entry =
            format!("number: {number}, size: {size}, is_list: {is_list}, kind: Kind::{kind}");
        fields.insert(number, format!("Field {{ {entry} }},\n"));
    }
    let count = fields.len();
    let fields: String = fields.into_values().collect();
    let shape = format!("static {name}: [Field; {count}] = [\n{fields}];\n");
    shapes.insert(name.clone(), shape);
    name
}

/// Returns an expression for the bytes of one decoded value.
fn element_size(kind: &Kind) -> String {
    match kind {
        Kind::Message(entry) if entry.is_map_entry() => {
            Vec::from_iter(entry.fields().map(|it| element_size(&it.kind()))).join(" + ")
        }
        Kind::Message(message) => {
            let name = message.name().to_upper_camel_case();
            format!("size_of::<{}::{name}>()", module_of(message))
        }
        Kind::String | Kind::Bytes => "size_of::<prost::bytes::Bytes>()".to_owned(),
        _ => "size_of::<u64>()".to_owned(),
    }
}

/// Returns the module in which prost puts the type of `message`.
fn module_of(message: &MessageDescriptor) -> String {
    match message.parent_message() {
        Some(parent) => format!("{}::{}", module_of(&parent), parent.name().to_snake_case()),
        None => format!(
            "crate::generated::{}",
            message.package_name().replace('.', "::")
        ),
    }
}
