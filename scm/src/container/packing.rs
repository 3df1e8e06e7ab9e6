//! The encoding of containers and replicas in memory. It is never stored or sent.

use std::collections::HashMap;
use std::hash::Hash;

use ozone_common::ids::PipelineId;
use prost::encoding::{decode_varint, encode_varint};
use uuid::Uuid;

/// Numbers the few distinct values that many records repeat.
#[derive(Debug, Clone)]
pub(super) struct Dictionary<T> {
    values: Vec<T>,
    numbers: HashMap<T, u64>,
}

impl<T> Default for Dictionary<T> {
    fn default() -> Self {
        Self {
            values: Vec::new(),
            numbers: HashMap::new(),
        }
    }
}

pub(super) struct Packer(Vec<u8>);

impl Packer {
    pub(super) fn new() -> Self {
        Self(Vec::with_capacity(256))
    }

    pub(super) fn number(&mut self, number: u64) {
        encode_varint(number, &mut self.0);
    }

    pub(super) fn word<T: Clone + Eq + Hash>(&mut self, dictionary: &mut Dictionary<T>, value: T) {
        let Dictionary { values, numbers } = dictionary;
        self.number(*numbers.entry(value).or_insert_with_key(|value| {
            values.push(value.clone());
            values.len() as u64 - 1
        }));
    }

    pub(super) fn pipeline(&mut self, id: PipelineId) {
        self.0.extend_from_slice(id.0.as_bytes());
    }

    pub(super) fn finish(self) -> Box<[u8]> {
        self.0.as_slice().into()
    }
}

/// Reads the output of a [`Packer`]. Each method returns `None` at the end.
pub(super) struct Unpacker<'a>(pub(super) &'a [u8]);

impl Unpacker<'_> {
    pub(super) fn number(&mut self) -> Option<u64> {
        self.0.first()?;
        decode_varint(&mut self.0).ok()
    }

    pub(super) fn word<T: Clone>(&mut self, dictionary: &Dictionary<T>) -> Option<T> {
        dictionary.values.get(self.number()? as usize).cloned()
    }

    pub(super) fn pipeline(&mut self) -> Option<PipelineId> {
        let (id, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(PipelineId(Uuid::from_bytes(*id)))
    }
}
