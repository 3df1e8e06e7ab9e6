//! The contents that a read of an object or of a range may return, if one client writes it.

use std::fmt::Display;

use bytes::Bytes;
use ozone_common::checksum::crc32c;

use crate::kernel;

/// `None` stands for a missing object.
pub(super) type Content = Option<Bytes>;

/// Returns bytes that differ from all others, and from themselves at another offset.
pub(super) fn unique_bytes(length: usize) -> Bytes {
    let (step, mut bytes) = (kernel::below(u64::MAX) | 1, vec![0; length]);
    for (word, number) in bytes.chunks_mut(8).zip(1..) {
        word.copy_from_slice(&step.wrapping_mul(number).to_le_bytes()[..word.len()]);
    }
    bytes.into()
}

#[derive(Clone, Default)]
pub(super) struct Register {
    current: Content,
    /// The writes that have failed. Each may take effect once, at any later time: a paused gateway can send a PUT on
    /// after its client has given up and has written the object again.
    unresolved: Vec<Content>,
    /// Whether the first read decides the content for ever.
    is_frozen: bool,
}

impl Register {
    pub(super) fn of(current: Content) -> Self {
        Self {
            current,
            ..Self::default()
        }
    }

    pub(super) fn record_write(&mut self, content: Content, is_acknowledged: bool) {
        match is_acknowledged {
            true => self.current = content,
            false => self.unresolved.push(content),
        }
    }

    /// Returns the bytes, if no others are possible.
    pub(super) fn certain_bytes(&self) -> Option<Bytes> {
        self.current.clone().filter(|_| self.unresolved.is_empty())
    }

    /// Returns the register of a snapshot that was just taken.
    pub(super) fn frozen(&self) -> Self {
        Self {
            is_frozen: true,
            ..self.clone()
        }
    }

    /// Panics unless a read of `name` may return `found`.
    pub(super) fn check_read(&mut self, name: impl Display, found: &Content) {
        if *found != self.current {
            let Some(late) = self.unresolved.iter().position(|it| it == found) else {
                let (found, expected) = (describe(found), describe(&self.current));
                panic!("{name} has {found} instead of {expected}");
            };
            self.current = self.unresolved.swap_remove(late);
        }
        if self.is_frozen {
            self.unresolved.clear();
        }
    }
}

pub(super) fn describe(content: &Content) -> String {
    match content {
        Some(bytes) => format!("{} bytes with the CRC {:08x}", bytes.len(), crc32c(bytes)),
        None => "nothing".to_owned(),
    }
}
