//! The OM's requests and replies.
//!
//! They contain messages of the native protocol, whose extensions (field numbers from 2000 up) name sessions, owners
//! and extents. [`decode_request`] and [`encode_response`] keep all extensions off this wire, also future ones.

use prost::encoding::{DecodeContext, WireType, decode_key, encode_key, encode_varint, skip_field};
use prost::{DecodeError, Message};

pub use crate::generated::om::*;

/// Maximum number of messages and strings in a request. An empty one takes two bytes, but up to 500 once decoded.
const MAX_ITEMS: usize = 100_000;
/// The field numbers that lead to an encryption key in SetBucketProperty. Decoding would drop the key.
const ENCRYPTION_KEY: [u32; 3] = [23, 1, 12];

/// The numbers and shapes of those fields of a message that are messages.
#[derive(Clone, Copy)]
struct Shape(&'static [(u32, Shape)]);

include!(concat!(env!("OUT_DIR"), "/shapes.rs"));

/// A request that the OM does not look at.
#[derive(Debug, thiserror::Error)]
pub enum InvalidRequest {
    #[error("malformed request: {0}")]
    Malformed(#[from] DecodeError),
    #[error("field {0} is not part of Apache Ozone's protocol: use the native client")]
    Extension(u32),
    #[error("the request has more than {} items: split it", MAX_ITEMS)]
    TooManyItems,
    #[error(
        "this client cannot change an encryption key: use `ozone sh bucket set-encryption-key`"
    )]
    EncryptionKey,
}

/// Decodes a request that has no extension.
pub fn decode_request(bytes: &[u8]) -> Result<OmRequest, InvalidRequest> {
    check(HADOOP_OM_OMREQUEST, bytes, &mut 0)?;
    if contains(bytes, &ENCRYPTION_KEY) {
        return Err(InvalidRequest::EncryptionKey);
    }
    Ok(OmRequest::decode(bytes)?)
}

fn contains(mut message: &[u8], path: &[u32]) -> bool {
    let Some((number, rest)) = path.split_first() else {
        return true;
    };
    while !message.is_empty()
        && let Ok(field) = Field::take(&mut message)
    {
        if field.number == *number && field.content.is_some_and(|inner| contains(inner, rest)) {
            return true;
        }
    }
    false
}

/// Encodes a response without its extensions.
pub fn encode_response(response: &OmResponse) -> Vec<u8> {
    let whole = response.encode_to_vec();
    let mut standard = Vec::with_capacity(whole.len());
    strip(HADOOP_OM_OMRESPONSE, &whole, &mut standard);
    standard
}

/// An encoded field.
struct Field<'a> {
    number: u32,
    /// The key and the value.
    bytes: &'a [u8],
    /// The content of a message or string.
    content: Option<&'a [u8]>,
}

impl<'a> Field<'a> {
    fn take(message: &mut &'a [u8]) -> Result<Self, DecodeError> {
        let start = *message;
        let (number, wire_type) = decode_key(&mut *message)?;
        let mut value = *message;
        skip_field(wire_type, number, &mut *message, DecodeContext::default())?;
        let content = if wire_type == WireType::LengthDelimited {
            let length = prost::decode_length_delimiter(&mut value)?;
            value.get(..length)
        } else {
            None
        };
        Ok(Self {
            number,
            bytes: &start[..start.len() - message.len()],
            content,
        })
    }

    fn as_message(&self, parent: Shape) -> Option<(Shape, &'a [u8])> {
        let content = self.content?;
        let (_, shape) = parent.0.iter().find(|(number, _)| *number == self.number)?;
        Some((*shape, content))
    }
}

fn check(shape: Shape, mut message: &[u8], items: &mut usize) -> Result<(), InvalidRequest> {
    while !message.is_empty() {
        let field = Field::take(&mut message)?;
        if field.number >= FIRST_EXTENSION {
            return Err(InvalidRequest::Extension(field.number));
        }
        *items += usize::from(field.content.is_some());
        if *items > MAX_ITEMS {
            return Err(InvalidRequest::TooManyItems);
        }
        if let Some((shape, content)) = field.as_message(shape) {
            check(shape, content, items)?;
        }
    }
    Ok(())
}

fn strip(shape: Shape, mut message: &[u8], output: &mut Vec<u8>) {
    while !message.is_empty()
        && let Ok(field) = Field::take(&mut message)
    {
        if let Some((shape, content)) = field.as_message(shape) {
            encode_key(field.number, WireType::LengthDelimited, &mut *output);
            let start = output.len();
            strip(shape, content, output);
            // The length precedes the content, but is known only now.
            let length = output.len() - start;
            encode_varint(length as u64, &mut *output);
            output[start..].rotate_left(length);
        } else if field.number < FIRST_EXTENSION {
            output.extend_from_slice(field.bytes);
        }
    }
}
