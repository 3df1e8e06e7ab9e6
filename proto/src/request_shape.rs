//! The memory that decoding a request takes. An empty element of a list has two bytes, but hundreds once decoded.

use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use tonic::Status;

use crate::om::Type;

const OM_PATH: &str = "/hadoop.ozone.OzoneManagerService/submitRequest";
/// The lists and messages of any request may take this many bytes.
const ALLOWANCE: usize = 16 << 20;
/// The further allowance for each byte of the request.
const ALLOWANCE_PER_BYTE: usize = 64;
const MAX_DECODED: usize = 256 << 20;
/// The recursion limit of prost.
const MAX_DEPTH: usize = 100;

/// A list or a message within a message. Other fields take no memory beyond their parent and their encoded bytes.
struct Field {
    number: u32,
    /// The bytes of one element.
    size: usize,
    is_list: bool,
    kind: Kind,
}

enum Kind {
    Number,
    Text,
    /// With its fields, in the order of their numbers.
    Message(&'static [Field]),
}

#[allow(clippy::all, clippy::too_many_lines)]
mod table {
    use super::{Field, Kind};

    include!(concat!(env!("OUT_DIR"), "/request_shapes.rs"));
}

enum Refusal {
    Malformed(DecodeError),
    TooLarge,
}

impl From<DecodeError> for Refusal {
    fn from(error: DecodeError) -> Self {
        Self::Malformed(error)
    }
}

/// The lists and messages that the request of a method can contain.
#[derive(Clone, Copy)]
pub struct RequestShape {
    fields: &'static [Field],
    is_for_om: bool,
}

impl RequestShape {
    /// Takes the path of a gRPC method. Returns `None` if the method is unknown or has a stream.
    pub fn of(path: &str) -> Option<Self> {
        Some(Self {
            fields: table::fields_of(path)?,
            is_for_om: path == OM_PATH,
        })
    }

    /// Returns the shape of each message in a stream of container commands.
    pub fn of_command() -> Self {
        Self {
            fields: table::COMMAND,
            is_for_om: false,
        }
    }

    /// Whether a request, which may be incomplete, begins like a heartbeat to the OM.
    pub fn is_heartbeat(self, mut request: &[u8]) -> bool {
        const TYPES: [u64; 2] = [Type::KeepAlive as u64, Type::RenewLeases as u64];
        self.is_for_om
            && matches!(decode_key(&mut request), Ok((1, WireType::Varint)))
            && decode_varint(&mut request).is_ok_and(|it| TYPES.contains(&it))
    }

    /// Returns an upper bound of the bytes that the lists and messages in `request` take once decoded. Allocates nothing.
    /// Fails if the request is malformed, or if the bound is out of proportion to its size.
    pub fn decoded_size(self, request: &[u8]) -> Result<usize, Status> {
        let length = request.len();
        let limit = (ALLOWANCE + ALLOWANCE_PER_BYTE * length).min(MAX_DECODED);
        let mut left = limit;
        match subtract(self.fields, request, MAX_DEPTH, &mut left) {
            Ok(()) => Ok(limit - left),
            // The decoder may notice a wrong length only after it has allocated. The code is the one that it returns.
            Err(Refusal::Malformed(error)) => Err(Status::internal(error.to_string())),
            Err(Refusal::TooLarge) => Err(Status::out_of_range(format!(
                "a request of {length} bytes has too many items for {limit} bytes of memory: split it"
            ))),
        }
    }
}

fn subtract(
    fields: &[Field],
    mut message: &[u8],
    depth: usize,
    left: &mut usize,
) -> Result<(), Refusal> {
    let depth = depth.checked_sub(1).ok_or(Refusal::TooLarge)?;
    let mut previous = 0;
    while !message.is_empty() {
        let (number, wire_type) = decode_key(&mut message)?;
        let mut value = message;
        skip_field(wire_type, number, &mut message, DecodeContext::default())?;
        let Ok(at) = fields.binary_search_by_key(&number, |field| field.number) else {
            continue;
        };
        let (field, mut elements) = (&fields[at], 1);
        if wire_type == WireType::LengthDelimited {
            let length = prost::decode_length_delimiter(&mut value)?;
            let content = value.get(..length).unwrap_or_default();
            match field.kind {
                Kind::Message(inner) => subtract(inner, content, depth, left)?,
                Kind::Number => elements = packed_numbers(content),
                Kind::Text => {}
            }
        }
        // A vector starts with room for four elements, and then doubles. A single message may be boxed.
        let slots = match (field.is_list, number == previous) {
            (true, true) => 2 * elements,
            (true, false) => 2 * elements + 2,
            (false, _) => 1,
        };
        previous = number;
        let size = slots * field.size;
        *left = left.checked_sub(size).ok_or(Refusal::TooLarge)?;
    }
    Ok(())
}

/// Returns an upper bound that holds for varints and for numbers of a fixed width.
fn packed_numbers(content: &[u8]) -> usize {
    let varints = content.iter().filter(|byte| **byte < 0x80).count();
    varints.max(content.len() / 4)
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use tonic::Code;

    use super::*;
    use crate::namespace::extent::Source;
    use crate::namespace::{BlockSource, Extent};
    use crate::om::om_request::Body;
    use crate::om::{CallContext, CommitKeyRequest, KeyArgs, OmRequest};

    fn size_of_request(request: &[u8]) -> Result<usize, Status> {
        let shape = RequestShape::of(OM_PATH);
        shape.unwrap().decoded_size(request)
    }

    fn commit(extents: Vec<Extent>) -> Vec<u8> {
        let commit = CommitKeyRequest {
            key_args: KeyArgs {
                extents,
                ..Default::default()
            },
            ..Default::default()
        };
        let request = OmRequest {
            body: Some(Body::CommitKeyRequest(commit)),
            ..Default::default()
        };
        request.encode_to_vec()
    }

    #[test]
    fn the_bound_covers_the_capacity_of_decoded_lists() {
        let empty = size_of_request(&commit(Vec::new())).unwrap();
        for count in [1, 5, 1025] {
            let request = commit(vec![Extent::default(); count]);
            let decoded = OmRequest::decode(&request[..]).unwrap().body;
            let Some(Body::CommitKeyRequest(decoded)) = decoded else {
                panic!("another body");
            };
            let taken = decoded.key_args.extents.capacity() * size_of::<Extent>();
            let bound = size_of_request(&request).unwrap() - empty;
            assert!((taken..=3 * taken).contains(&bound), "{taken} {bound}");
        }
        let context = CallContext {
            gids: vec![1; 1000],
            groups: vec![String::new(); 1000],
            ..Default::default()
        };
        let request = OmRequest {
            context: Some(context),
            ..Default::default()
        };
        let bound = size_of_request(&request.encode_to_vec()).unwrap();
        assert!(bound >= 1024 * (size_of::<u32>() + size_of::<String>()));
        assert!(packed_numbers(&[1; 8]) == 8 && packed_numbers(&[0xff; 8]) == 2);
    }

    #[test]
    fn the_longest_list_of_extents_passes_but_a_list_of_empty_messages_does_not() {
        let extent = Extent {
            length: 1,
            source: Some(Source::Block(BlockSource::default())),
            ..Default::default()
        };
        size_of_request(&commit(vec![extent; 50_000])).unwrap();
        let shape = RequestShape::of("/hadoop.ozone.OzoneManagerPeerService/readIndex");
        let reads = crate::om::ReadIndexRequest {
            reads: vec![OmRequest::default()],
        };
        let request = reads.encode_to_vec().repeat(100_000);
        let refusal = shape.unwrap().decoded_size(&request).unwrap_err();
        assert_eq!(refusal.code(), Code::OutOfRange);
    }

    #[test]
    fn a_truncated_request_is_refused() {
        let request = commit(vec![Extent::default()]);
        let refusal = size_of_request(&request[..request.len() - 1]).unwrap_err();
        assert_eq!(refusal.code(), Code::Internal);
    }
}
