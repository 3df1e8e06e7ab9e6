//! The first extents of a stored segment, which a change does not reach. They stay encoded.
//!
//! A log that is synced after each record has up to a thousand inline extents in one row. Decoding and encoding them
//! would be most of the work of each commit.

use ozone_proto::namespace::{Extent, ExtentSegment};
use prost::Message;
use prost::encoding::decode_varint;

use crate::state::namespace::ROW_VERSION;

/// Keys of protobuf fields: `ExtentSegment.version` and `.extents`, and `Extent.inline`.
const VERSION: u8 = 1 << 3;
const EXTENT: u8 = 2 << 3 | 2;
const INLINE: u8 = 4 << 3 | 2;
/// The keys of the first two fields of `Extent` and of `InlineSource`, which are numbers.
const FIRST: u8 = 1 << 3;
const SECOND: u8 = 2 << 3;

#[derive(Default)]
pub(super) struct Head {
    /// Its fields of `ExtentSegment`.
    encoded: Vec<u8>,
    /// The values of its inline extents.
    pub(super) inline_ids: Vec<u64>,
    /// Its other extents, in order.
    pub(super) others: Vec<Extent>,
}

/// Takes a field with a number or a length, if `bytes` start with its `key`. An absent field is 0.
#[inline]
fn number(bytes: &mut &[u8], key: u8) -> Option<u64> {
    match bytes {
        [first, rest @ ..] if *first == key => {
            *bytes = rest;
            decode_varint(bytes).ok()
        }
        _ => Some(0),
    }
}

impl Head {
    /// Splits an encoded row before the last extent that begins below `offset`, and returns the rest as a row. Returns
    /// `None` if the row is not as [`join`](Self::join) would write it.
    pub(super) fn split(mut row: &[u8], offset: u64) -> Option<(Self, &[u8])> {
        number(&mut row, VERSION)?;
        let (mut head, mut unread, mut rest) = (Self::default(), row, row);
        let mut latest = None;
        while unread.first() == Some(&EXTENT) {
            let start = unread;
            let length = usize::try_from(number(&mut unread, EXTENT)?).ok()?;
            let extent = unread.split_off(..length)?;
            let mut fields = extent;
            if number(&mut fields, FIRST)? >= offset {
                break;
            }
            if let Some((extent, fields)) = latest.replace((extent, fields)) {
                head.add(extent, fields)?;
            }
            rest = start;
        }
        head.encoded = row[..row.len() - rest.len()].to_vec();
        Some((head, rest))
    }

    /// `unread` is the part of `extent` after its offset.
    fn add(&mut self, extent: &[u8], mut unread: &[u8]) -> Option<()> {
        number(&mut unread, SECOND)?;
        if unread.first() == Some(&INLINE) {
            number(&mut unread, INLINE)?;
            self.inline_ids.push(number(&mut unread, FIRST)?);
        } else {
            self.others.push(Extent::decode(extent).ok()?);
        }
        Some(())
    }

    /// Returns the number of its extents.
    pub(super) fn len(&self) -> usize {
        self.inline_ids.len() + self.others.len()
    }

    /// Returns the encoded row that continues with `extents`.
    pub(super) fn join(&self, extents: Vec<Extent>) -> Vec<u8> {
        let part = |version, extents| ExtentSegment { version, extents }.encode_to_vec();
        [
            &part(ROW_VERSION, Vec::new())[..],
            &self.encoded,
            &part(0, extents),
        ]
        .concat()
    }
}

#[cfg(test)]
mod tests {
    use ozone_proto::namespace::extent::Source;
    use ozone_proto::namespace::{BlockSource, InlineSource};

    use super::*;

    #[test]
    fn a_split_row_joins_to_the_same_bytes_and_keeps_the_left_neighbour_decoded() {
        let extents = Vec::from_iter((0..6).map(|n: u64| Extent {
            file_offset: n * 300,
            length: 200,
            source: match n {
                1 => Some(Source::Block(BlockSource {
                    local: 9,
                    ..Default::default()
                })),
                2 => None,
                _ => Some(Source::Inline(InlineSource {
                    id: n << 40,
                    offset: 5,
                    ..Default::default()
                })),
            },
        }));
        let row = ExtentSegment {
            version: ROW_VERSION,
            extents: extents.clone(),
        }
        .encode_to_vec();
        for (offset, count) in [
            (0, 0),
            (1, 0),
            (300, 0),
            (301, 1),
            (1200, 3),
            (1201, 4),
            (u64::MAX, 5),
        ] {
            let (head, rest) = Head::split(&row, offset).unwrap();
            let rest = ExtentSegment::decode(rest).unwrap().extents;
            assert_eq!(
                (head.len(), &rest[..]),
                (count, &extents[count..]),
                "{offset}"
            );
            assert_eq!(head.join(rest), row);
        }
        let (head, _) = Head::split(&row, u64::MAX).unwrap();
        assert_eq!(
            (&head.inline_ids[..], &head.others[..]),
            (&[0, 3 << 40, 4 << 40][..], &extents[1..3])
        );
        assert!(Head::split(&row[..row.len() - 1], u64::MAX).is_none());
    }
}
