//! Operations on shared buffers.

use bytes::{Bytes, BytesMut};
use ozone_proto::namespace::Secret;

/// Concatenates parts of `length` bytes in total. A single part is not copied.
pub fn join(parts: impl IntoIterator<Item = Bytes>, length: usize) -> Bytes {
    let mut parts = parts.into_iter();
    let Some(first) = parts.next() else {
        return Bytes::new();
    };
    if first.len() == length {
        return first;
    }
    let mut whole = BytesMut::with_capacity(length);
    whole.extend_from_slice(&first);
    parts.for_each(|part| whole.extend_from_slice(&part));
    whole.freeze()
}

/// Encrypts or decrypts `data` at `offset` of its block, with AES-CTR. A shared buffer is copied first.
pub fn apply_secret(secret: &Secret, offset: u64, data: Bytes) -> Bytes {
    let mut data = BytesMut::from(data);
    secret.apply(offset, &mut data);
    data.freeze()
}
