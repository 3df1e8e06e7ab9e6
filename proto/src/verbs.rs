//! Type codes and field numbers of the OM's verbs. `build.rs` derives the table from `OMRequest.body`.

use prost::encoding::{DecodeContext, decode_key, skip_field};

use crate::om::Type;
use crate::om::om_request::Body;

macro_rules! verbs {
    ($($variant:ident = $number:literal => $code:ident,)*) => {
        impl Body {
            /// Returns the type code that Ozone's envelope carries beside this body.
            pub fn cmd_type(&self) -> Type {
                match self {
                    $(Self::$variant(_) => Type::$code,)*
                }
            }

            fn empty(field_number: u32) -> Option<Self> {
                match field_number {
                    $($number => Some(Self::$variant(Default::default())),)*
                    _ => None,
                }
            }
        }
    };
}

include!(concat!(env!("OUT_DIR"), "/om_verbs.rs"));

impl Body {
    /// Returns whether a follower can serve this request: a read that uses none of the leader's soft state.
    pub fn is_follower_read(&self) -> bool {
        matches!(
            self,
            Self::GetKeyInfoRequest(_)
                | Self::InfoBucketRequest(_)
                | Self::InfoVolumeRequest(_)
                | Self::ListBucketsRequest(_)
                | Self::ListKeysRequest(_)
                | Self::ListObjects(_)
                | Self::ListVolumeRequest(_)
                | Self::Lookup(_)
                | Self::LookupKeyRequest(_)
                | Self::LookupS3Secret(_)
                | Self::ReadDir(_)
                | Self::ReadKey(_)
        )
    }

    /// Returns an empty body of the same verb as the encoded `OMRequest`, without decoding any field.
    /// Returns `None` if the bytes are malformed or contain no known body.
    pub fn peek_verb(mut request: &[u8]) -> Option<Self> {
        let mut verb = None;
        while !request.is_empty() {
            let (number, wire_type) = decode_key(&mut request).ok()?;
            skip_field(wire_type, number, &mut request, DecodeContext::default()).ok()?;
            if let Some(body) = Self::empty(number) {
                verb = Some(body);
            }
        }
        verb
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::om::{OmRequest, SnapshotInfoRequest};

    #[test]
    fn the_verb_comes_from_the_body_and_not_from_the_envelope() {
        let request = OmRequest {
            cmd_type: Type::Lookup.into(),
            context: Some(Default::default()),
            body: Some(Body::SnapshotInfoRequest(SnapshotInfoRequest {
                volume_name: Some("volume".into()),
                ..Default::default()
            })),
            ..Default::default()
        };
        let verb = Body::peek_verb(&request.encode_to_vec());
        assert_eq!(
            verb.map(|body| body.cmd_type()),
            Some(Type::GetSnapshotInfo)
        );
        assert_eq!(Body::peek_verb(&OmRequest::default().encode_to_vec()), None);
        assert_eq!(Body::peek_verb(&[0xff]), None);
    }
}
