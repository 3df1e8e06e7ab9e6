//! The places of content among the tags of authenticated encryption (docs/design/security.md). No key is needed to find them.
//!
//! An offset is always that of a stored byte, in a block or an inline value. A length counts only content.

use std::ops::Range;

use crate::namespace::extent::Source;
use crate::namespace::{BlockSource, Extent, InlineSource, Secret};
use crate::secret::Suite;

/// The stored bytes of a full window.
pub const WINDOW: u64 = ozone_cipher::WINDOW_BYTES as u64;
/// The content of a full window.
pub const WINDOW_CONTENT: u64 = WINDOW - TAG;
const TAG: u64 = ozone_cipher::TAG_BYTES as u64;

impl Suite {
    /// Returns the stored length of a run with `length` bytes of content.
    pub fn stored_length(self, length: u64) -> u64 {
        match self {
            Self::Legacy => length,
            Self::Authenticated => length.saturating_add(length.div_ceil(WINDOW_CONTENT) * TAG),
        }
    }

    /// Returns the most content that a run of `stored` bytes can have.
    pub fn capacity(self, stored: u64) -> u64 {
        match self {
            Self::Legacy => stored,
            Self::Authenticated => {
                stored / WINDOW * WINDOW_CONTENT + (stored % WINDOW).saturating_sub(TAG)
            }
        }
    }
}

/// The layout of stored bytes. Plain data and AES-CTR have no tags, so each byte counts as a window. No value panics.
#[derive(Debug, Clone, Copy)]
pub struct Framing {
    shift: u64,
    end: u64,
}

impl Framing {
    /// Returns the layout of the data under `secret`, which may be wrapped.
    pub fn of(secret: Option<&Secret>) -> Self {
        let (shift, end) = secret.map_or((0, 0), |it| (it.shift, it.windows_end));
        Self { shift, end }
    }

    /// Whether the data is authenticated.
    pub fn has_tags(self) -> bool {
        self.end != 0
    }

    /// Returns the bytes of its window before `offset`.
    pub fn lead(self, offset: u64) -> u64 {
        if self.has_tags() {
            offset.wrapping_add(self.shift) % WINDOW
        } else {
            0
        }
    }

    /// Returns the offset of the content that is `length` bytes after that at `offset`.
    pub fn advance(self, offset: u64, length: u64) -> u64 {
        let windows = self.lead(offset).saturating_add(length) / WINDOW_CONTENT;
        offset
            .saturating_add(length)
            .saturating_add(windows * self.tag())
    }

    /// Returns the content between two offsets. It reverses [`advance`](Self::advance).
    pub fn distance(self, from: u64, to: u64) -> u64 {
        let stored = to.saturating_sub(from);
        let windows = self.lead(from).saturating_add(stored) / WINDOW;
        stored.saturating_sub(windows * self.tag())
    }

    /// Returns the windows that a reader of the content needs.
    pub fn stored(self, offset: u64, length: u64) -> Range<u64> {
        if !self.has_tags() || length == 0 {
            return offset..offset.saturating_add(length);
        }
        let last = self.advance(offset, length - 1);
        let rest = self.end.saturating_sub(last.wrapping_add(self.shift));
        offset.saturating_sub(self.lead(offset))
            ..last.saturating_add(rest.min(WINDOW - self.lead(last)))
    }

    /// Returns the content with the tags that directly follow it. The parts of an extent have disjoint spans.
    pub fn span(self, offset: u64, length: u64) -> Range<u64> {
        let (next, end) = (
            self.advance(offset, length),
            self.stored(offset, length).end,
        );
        offset..if next.saturating_add(self.tag()) >= end {
            end
        } else {
            next
        }
    }

    /// Returns the part of `0..length` that shares no window with other content.
    pub fn exclusive(self, offset: u64, length: u64) -> Range<u64> {
        let head = (WINDOW_CONTENT.saturating_sub(self.lead(offset)) % WINDOW_CONTENT).min(length);
        let end = self.span(offset, length).end;
        let tail = if end == self.stored(offset, length).end {
            0
        } else {
            self.lead(end)
        };
        head..length.saturating_sub(tail).max(head)
    }

    /// Whether the windows have such content.
    pub fn holds(self, offset: u64, length: u64) -> bool {
        let (lead, position) = (self.lead(offset), offset.wrapping_add(self.shift));
        let available = self.end.saturating_sub(position - lead);
        !self.has_tags()
            || (lead < WINDOW_CONTENT
                && lead <= offset
                && lead.saturating_add(length) <= Suite::Authenticated.capacity(available))
    }

    fn tag(self) -> u64 {
        if self.has_tags() { TAG } else { 0 }
    }
}

impl BlockSource {
    /// Returns the layout of its bytes.
    pub fn framing(&self) -> Framing {
        Framing::of(self.secret.as_ref())
    }

    /// Returns the source of the content that is `length` bytes further on.
    #[must_use]
    pub fn advanced(self, length: u64) -> Self {
        let offset = self.framing().advance(self.offset, length);
        Self { offset, ..self }
    }

    /// Returns the range of the block that a reader of `length` bytes needs.
    pub fn stored(&self, length: u64) -> Range<u64> {
        self.framing().stored(self.offset, length)
    }

    /// Returns a value that is equal for all sources of the same byte.
    #[must_use]
    pub fn origin(self) -> Self {
        Self {
            bcsid: 0,
            secret: self.secret.map(Secret::stream),
            ..self
        }
    }
}

impl InlineSource {
    /// Returns the layout of its value.
    pub fn framing(&self) -> Framing {
        Framing::of(self.secret.as_deref())
    }
}

impl Extent {
    /// Returns the layout of its source.
    pub fn framing(&self) -> Framing {
        Framing::of(self.secret())
    }

    /// Returns the offset of its first byte in the block or the inline value.
    pub fn source_offset(&self) -> u64 {
        match &self.source {
            Some(Source::Block(block)) => block.offset,
            Some(Source::Inline(inline)) => inline.offset.into(),
            None => 0,
        }
    }

    /// Returns its [span](Framing::span) in its source.
    pub fn span(&self) -> Range<u64> {
        self.framing().span(self.source_offset(), self.length)
    }

    /// Returns the length of the windows that a reader needs.
    pub fn stored_length(&self) -> u64 {
        let stored = self.framing().stored(self.source_offset(), self.length);
        stored.end - stored.start
    }

    /// Appends `next` if it follows both in the file and in one block, under one secret. Returns whether it did.
    pub fn try_merge(&mut self, next: &Self) -> bool {
        let (Some(Source::Block(a)), Some(Source::Block(b))) = (&mut self.source, &next.source)
        else {
            return false;
        };
        let follows = self.file_offset.saturating_add(self.length) == next.file_offset
            && a.advanced(self.length).origin() == b.origin();
        if follows {
            // The later secret knows the end of the last window.
            (a.bcsid, a.secret) = (a.bcsid.max(b.bcsid), b.secret);
            self.length += next.length;
        }
        follows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 77;

    fn encrypted(length: u64) -> (Secret, Vec<u8>, Vec<u8>) {
        let content = Vec::from_iter((0..length).map(|at| (at % 251) as u8));
        let secret = Secret::generate(|| 7).for_run(Suite::Authenticated, 0, START, length);
        let mut block = vec![0; START as usize];
        secret.encrypt(content.chunks(1000), &mut block);
        (secret, content, block)
    }

    #[test]
    fn each_range_is_decrypted_from_its_windows() {
        for total in [1, 4079, 4080, 4081, 8160, 9000] {
            let (secret, content, block) = encrypted(total);
            let framing = Framing::of(Some(&secret));
            assert!(!framing.holds(START, total + 1));
            assert_eq!(framing.span(START, total), START..block.len() as u64);
            let cuts = [0, 1, 4064, 4079, 4080, 4081, 8160, total - 1, total];
            let ranges = cuts.iter().flat_map(|from| cuts.map(|to| (*from, to)));
            for (from, to) in ranges.filter(|(from, to)| from < to && *to <= total) {
                let (offset, length) = (framing.advance(START, from), to - from);
                assert!(framing.holds(offset, length));
                assert_eq!(framing.distance(START, offset), from);
                assert_eq!(framing.span(START, from).end, offset);
                let stored = framing.stored(offset, length);
                let stored = &block[stored.start as usize..stored.end as usize];
                let read = secret.decrypt(offset, length, stored.into()).unwrap();
                assert_eq!(read, content[from as usize..to as usize]);
                let is_exclusive = |at: &u64| {
                    let window = (from + at) / WINDOW_CONTENT * WINDOW_CONTENT;
                    from <= window && total.min(window + WINDOW_CONTENT) <= to
                };
                assert!(
                    framing
                        .exclusive(offset, length)
                        .eq((0..length).filter(is_exclusive))
                );
            }
        }
    }

    #[test]
    fn changed_swapped_and_missing_windows_are_refused() {
        let (secret, _, block) = encrypted(9000);
        let changes: [fn(&mut Vec<u8>); _] = [
            |it| it[0] ^= 1,
            |it| it[9047] ^= 1,
            |it| it[..8192].rotate_left(4096),
            |it| it.truncate(8192),
        ];
        for change in changes {
            let mut stored = block[START as usize..].to_vec();
            change(&mut stored);
            assert_eq!(secret.decrypt(START, 9000, stored[..].into()), None);
        }
    }
}
