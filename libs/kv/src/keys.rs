//! Typed selections of keys.

use std::marker::PhantomData;

use crate::codec::KeyCodec;

/// The keys of type `K` that a scan reads: those with a prefix, optionally after a position.
#[derive(Debug)]
pub struct Keys<K> {
    prefix: Vec<u8>,
    after: Option<Vec<u8>>,
    key: PhantomData<fn() -> K>,
}

impl<K: KeyCodec> Keys<K> {
    /// All keys of the type.
    pub fn all() -> Self {
        Self::with_prefix(K::TAG)
    }

    /// The keys whose encoding starts with `prefix`. Key types build their named selections with it.
    pub fn with_prefix(prefix: impl Into<Vec<u8>>) -> Self {
        Self {
            prefix: prefix.into(),
            after: None,
            key: PhantomData,
        }
    }

    /// `key`, and the keys that extend it.
    pub fn starting_with(key: &K) -> Self {
        Self::with_prefix(key.encode())
    }

    /// Begins after `key`, which need not exist. `None` begins at the first key.
    pub fn after<'k>(mut self, key: impl Into<Option<&'k K>>) -> Self
    where
        K: 'k,
    {
        self.after = key.into().map(K::encode);
        self
    }

    /// Begins after a position that a client has sent back. It need not be a valid key.
    pub fn after_cursor(mut self, cursor: impl Into<Vec<u8>>) -> Self {
        self.after = Some(cursor.into());
        self
    }

    /// Begins after the key that consists of the prefix and `name`.
    pub fn after_name(mut self, name: &[u8]) -> Self {
        self.after = Some([&self.prefix, name].concat());
        self
    }

    /// Continues after `key`, the last one of a page.
    pub fn advance(&mut self, key: &K) {
        self.after = Some(key.encode());
    }

    /// The bytes that all selected keys start with.
    pub fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    /// The exclusive start.
    pub fn position(&self) -> Option<&[u8]> {
        self.after.as_deref()
    }
}
