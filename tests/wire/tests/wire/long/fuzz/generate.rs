//! Random messages of any type. Plausible values come from earlier replies, so that requests name real objects and get
//! past the first checks. Mutations then replace single fields with hostile values.

use std::collections::{HashMap, VecDeque};

use prost::Message;
use protox::prost_reflect::{
    Cardinality, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, ReflectMessage, Value,
};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};

use super::protocol::visit;
use crate::secure::UNPRIVILEGED_USER;

/// Number of values kept per field name and message type.
const MAX_RECORDED_VALUES: usize = 16;
/// Nesting depth from which messages stay empty.
const MAX_DEPTH: usize = 6;
/// Maximum size to which a mutation inflates a list.
const MAX_LIST_BYTES: usize = 400 << 10;

/// Plausible strings, by substring of the field name. The first match wins.
const TEXTS: &[(&[&str], &[&str])] = &[
    (&["volume"], &["vol", "vol", "vol", "vol", "vol", "other"]),
    (
        &["bucket"],
        &["tree", "tree", "own", "own", "flat", "spare"],
    ),
    (&["snapshot"], &["kept", "one", "two"]),
    (
        &["keyname"],
        &[
            "a",
            "b",
            "d",
            "d/a",
            "d/e/",
            "log",
            "program",
            "data",
            ".snapshot/kept/data",
        ],
    ),
    (
        &["user", "owner", "admin", "kerberos", "accessid", "nodeuuid"],
        &[UNPRIVILEGED_USER, "root"],
    ),
    (&["nodetype"], &["CLIENT", "OM", "DATANODE", "SCM", "JOIN"]),
    (
        &["prefix", "delimiter", "after", "marker"],
        &["", "/", "d", "d/"],
    ),
    (&["secretkey"], &["a-secret-of-the-fuzzer"]),
    (
        &["name", "xattr"],
        &[
            "a",
            "b",
            "d",
            "program",
            "own",
            "user.a",
            "security.capability",
            "trusted.a",
        ],
    ),
];
const HOSTILE_TEXTS: &[&str] = &[
    "",
    ".",
    "..",
    "/",
    "//",
    "../..",
    "a/../b",
    "\0",
    "a\0b",
    ".snapshot",
    ".snapshot/",
    ".Trash",
    "root",
    "0",
    "-1",
    "é",
    "\u{10ffff}",
    "a\nb",
    "x,OU=root",
    "18446744073709551615",
    "system.posix_acl_access",
];

pub(super) struct Generator {
    pub(super) rng: StdRng,
    seen: HashMap<String, VecDeque<Value>>,
}

/// Returns the key under which a field's values are recorded. Fields with the same meaning share a key.
fn value_key(field: &FieldDescriptor) -> String {
    if let Kind::Message(message) = field.kind() {
        return message.full_name().to_owned();
    }
    let name = field.name().to_lowercase().replace('_', "");
    match name.as_str() {
        "objectids" | "openfiles" | "first" => "objectid",
        "sessions" => "session",
        "ackedseq" | "returnedseq" => "seq",
        "multipartuploadid" => "uploadid",
        "container" | "containerids" => "containerid",
        "local" => "localid",
        "clientid" if field.kind() == Kind::Uint64 => "id",
        other => other,
    }
    .to_owned()
}

impl Generator {
    pub(super) fn new(rng: StdRng) -> Self {
        Self {
            rng,
            seen: HashMap::new(),
        }
    }

    /// Clears the recorded values, because most objects of an earlier round are gone.
    pub(super) fn clear(&mut self) {
        self.seen.clear();
    }

    /// Records the values of a message for reuse.
    pub(super) fn learn(&mut self, message: &DynamicMessage) {
        visit(message, &mut |field, value| {
            let value_key = value_key(field);
            // These types occur only in replies.
            if ["Response", "Inode", "Row", "KeyInfo"]
                .iter()
                .any(|end| value_key.ends_with(end))
            {
                return;
            }
            let values = self.seen.entry(value_key).or_default();
            if !values.contains(value) {
                values.push_front(value.clone());
                values.truncate(MAX_RECORDED_VALUES);
            }
        });
    }

    /// A message of plausible values.
    pub(super) fn message(
        &mut self,
        descriptor: &MessageDescriptor,
        depth: usize,
    ) -> DynamicMessage {
        let mut message = DynamicMessage::new(descriptor.clone());
        let density = *[0.1, 0.5, 0.95].choose(&mut self.rng).unwrap();
        for field in descriptor.fields().filter(|_| depth < MAX_DEPTH) {
            let value_key = value_key(&field);
            let essential = field.cardinality() == Cardinality::Required
                || ["Ref", "name", "fromsnapshot", "tosnapshot"]
                    .iter()
                    .any(|end| value_key.ends_with(end));
            if essential || self.rng.random_bool(density) {
                let value = self.field(&field, depth);
                message.set_field(&field, value);
            }
        }
        message
    }

    /// A plausible value of a field, or a short list of them.
    pub(super) fn field(&mut self, field: &FieldDescriptor, depth: usize) -> Value {
        assert!(
            !field.is_map(),
            "the fuzzer does not support map fields: {}",
            field.full_name()
        );
        if !field.is_list() {
            return self.plausible(field, depth);
        }
        let count = self.rng.random_range(1..=3);
        Value::List((0..count).map(|_| self.plausible(field, depth)).collect())
    }

    fn plausible(&mut self, field: &FieldDescriptor, depth: usize) -> Value {
        let (value_key, kind) = (value_key(field), field.kind());
        let is_text = matches!(kind, Kind::String | Kind::Bytes);
        let texts = TEXTS
            .iter()
            .find(|(parts, _)| is_text && parts.iter().any(|part| value_key.contains(part)));
        let reuse = match kind {
            Kind::Bool | Kind::Enum(_) => 0.0,
            Kind::Message(_) if !value_key.ends_with("Ref") => 0.5,
            _ if texts.is_some() => 0.2,
            _ => 0.9,
        };
        let seen = self
            .seen
            .get(&value_key)
            .and_then(|seen| seen.iter().choose(&mut self.rng));
        if let Some(seen) = seen.filter(|_| self.rng.random_bool(reuse)) {
            if seen.is_valid(&kind) {
                return seen.clone();
            }
            if let Some(value) = as_number(seen).and_then(|n| number(&kind, n)) {
                return value;
            }
        }
        let text = *texts
            .map_or(&["x"][..], |found| found.1)
            .choose(&mut self.rng)
            .unwrap();
        match &kind {
            Kind::Message(inner) => Value::Message(self.message(inner, depth + 1)),
            Kind::Enum(values) => {
                Value::EnumNumber(values.values().choose(&mut self.rng).unwrap().number())
            }
            Kind::String => Value::String(text.to_owned()),
            Kind::Bytes => Value::Bytes(text.into()),
            _ => number(
                &kind,
                *[0, 0, 1, 1, 2, 3, 7, 4096, 0o6755]
                    .choose(&mut self.rng)
                    .unwrap(),
            )
            .unwrap(),
        }
    }

    /// Changes one field, at any depth.
    pub(super) fn mutate(&mut self, message: &mut DynamicMessage) {
        let nested = message.fields().map(|(field, _)| field);
        let nested: Vec<_> = nested
            .filter(|field| field.kind().as_message().is_some())
            .collect();
        let is_body = |field: &FieldDescriptor| {
            field
                .containing_oneof()
                .is_some_and(|oneof| oneof.name() == "body")
        };
        let descend = if nested.iter().any(is_body) {
            0.85
        } else {
            0.5
        };
        let chosen =
            nested.choose_weighted(&mut self.rng, |field| if is_body(field) { 8 } else { 1 });
        if let Some(field) = chosen.ok().filter(|_| self.rng.random_bool(descend)) {
            let inner = match message.get_field_mut(field) {
                Value::List(list) => list.iter_mut().choose(&mut self.rng),
                single => Some(single),
            };
            if let Some(Value::Message(inner)) = inner {
                return self.mutate(inner);
            }
        }
        let descriptor = message.descriptor();
        let Some(field) = descriptor
            .fields()
            .filter(|field| !is_body(field))
            .choose(&mut self.rng)
        else {
            return;
        };
        let value = match self.rng.random_range(0..10) {
            0 => return message.clear_field(&field),
            1..=3 => self.field(&field, 1),
            _ if field.is_list() => self.long_list(&field),
            _ => self.hostile(&field.kind(), &message.get_field(&field)),
        };
        message.set_field(&field, value);
    }

    fn long_list(&mut self, field: &FieldDescriptor) -> Value {
        let mut values: Vec<_> = (0..20)
            .map(|_| self.plausible(field, MAX_DEPTH - 3))
            .collect();
        if self.rng.random() {
            values[0] = self.hostile(&field.kind(), &values[0]);
        }
        let size = |value: &Value| match value {
            Value::Message(message) => message.encoded_len(),
            Value::String(text) => text.len(),
            Value::Bytes(bytes) => bytes.len(),
            _ => 8,
        };
        let largest = values.iter().map(size).max().unwrap() + 2;
        let count = (1 << self.rng.random_range(0..16)).min(MAX_LIST_BYTES / largest + 1);
        Value::List(values.into_iter().cycle().take(count).collect())
    }

    fn hostile(&mut self, kind: &Kind, old: &Value) -> Value {
        match kind {
            Kind::Message(inner) => Value::Message(DynamicMessage::new(inner.clone())),
            Kind::String => Value::String(self.hostile_text(old.as_str().unwrap())),
            Kind::Bytes if self.rng.random() => Value::Bytes(self.hostile_text("").into()),
            Kind::Bytes => {
                let mut bytes = vec![0; *[1, 4, 16, 255, 60_000].choose(&mut self.rng).unwrap()];
                self.rng.fill(&mut bytes[..]);
                Value::Bytes(bytes.into())
            }
            _ => {
                let power = 1 << self.rng.random_range(0..64);
                let edges = [
                    0,
                    u64::MAX,
                    1 << 63,
                    1 << 31,
                    power,
                    power,
                    as_number(old).unwrap_or(0),
                ];
                let edge = *edges.choose(&mut self.rng).unwrap();
                number(
                    kind,
                    edge.wrapping_add_signed(self.rng.random_range(-1..=1)),
                )
                .unwrap()
            }
        }
    }

    fn hostile_text(&mut self, old: &str) -> String {
        let text = *HOSTILE_TEXTS.choose(&mut self.rng).unwrap();
        match self.rng.random_range(0..6) {
            0 => {
                let count = *[63, 128, 256, 1025, 5000, 70_000]
                    .choose(&mut self.rng)
                    .unwrap();
                ["a", "é", "n/"]
                    .choose(&mut self.rng)
                    .unwrap()
                    .repeat(count)
            }
            1 => format!("{old}{text}"),
            2 => {
                let at = self.rng.random_range(0..=old.len());
                old.char_indices()
                    .map(|(n, c)| if n == at { 'A' } else { c })
                    .collect()
            }
            _ => text.to_owned(),
        }
    }

    /// Truncates an encoded message or flips a bit of it.
    pub(super) fn corrupt(&mut self, bytes: &mut Vec<u8>) {
        let at = self.rng.random_range(0..=bytes.len());
        match bytes.get_mut(at) {
            Some(byte) if self.rng.random() => *byte ^= 1 << self.rng.random_range(0..8),
            _ => bytes.truncate(at),
        }
    }
}

fn as_number(value: &Value) -> Option<u64> {
    let signed = value.as_i64().or(value.as_i32().map(i64::from));
    value
        .as_u64()
        .or(value.as_u32().map(u64::from))
        .or(signed.map(i64::cast_unsigned))
}

/// `n`, truncated to a numeric type.
fn number(kind: &Kind, n: u64) -> Option<Value> {
    Some(match kind {
        Kind::Uint64 | Kind::Fixed64 => Value::U64(n),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Value::I64(n as i64),
        Kind::Uint32 | Kind::Fixed32 => Value::U32(n as u32),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Value::I32(n as i32),
        Kind::Double => Value::F64(f64::from_bits(n)),
        Kind::Float => Value::F32(f32::from_bits(n as u32)),
        Kind::Bool => Value::Bool(n & 1 == 1),
        Kind::Enum(_) => Value::EnumNumber(n as i32),
        Kind::String | Kind::Bytes | Kind::Message(_) => return None,
    })
}
