//! The entries of one directory in the order of their keys, which have [escapes](escape).
//!
//! `aws s3 sync` merges two sorted listings, so a key out of order makes it delete or copy other files. An escape sorts
//! differently from its byte, but both are beyond ASCII. Two names can therefore only change places within a *group*: the names
//! with the same *stem* of ASCII, after which they continue with another byte. The cursor sorts a group that has escapes.

use ozone_common::escape;
use ozone_kv::Keys;
use ozone_om_schema::ChildKey;
use ozone_proto::namespace::DirRef;

use super::directory::{DirectoryCursor, Entry, Order, before};
use crate::error::Result;
use crate::state::namespace;
use crate::store::rows::Rows;
use crate::tables;

/// A larger group stays in the order of its bytes, because each page of a listing reads all names of its group.
const MAX_GROUP: usize = 20_000;

/// Returns `None` if all of `name` is ASCII.
fn stem_of(name: &[u8]) -> Option<&[u8]> {
    Some(&name[..name.iter().position(|byte| !byte.is_ascii())?])
}

pub(super) struct TextCursor<'a> {
    rows: &'a dyn Rows,
    dir: DirRef,
    stored: DirectoryCursor<'a>,
    /// An entry of `stored` that was read ahead.
    ahead: Option<Entry>,
    /// The stem of the last group, and whether that was sorted.
    group: Option<(Vec<u8>, bool)>,
    /// The remaining names of a sorted group, the last one first.
    sorted: Vec<Vec<u8>>,
}

impl<'a> TextCursor<'a> {
    /// Starts at the entry that is or contains the relative key `from`, or else at the next one.
    pub(super) fn at(rows: &'a dyn Rows, dir: &DirRef, from: &[u8], scan: usize) -> Result<Self> {
        let start = from
            .split_inclusive(|it| *it == b'/')
            .next()
            .unwrap_or(from);
        let stored = |start: &[u8]| DirectoryCursor::at(rows, dir, Order::Key, start, scan);
        let mut cursor = Self {
            rows,
            dir: *dir,
            stored: stored(start)?,
            ahead: None,
            group: None,
            sorted: Vec::new(),
        };
        if let Some(stem) = stem_of(start)
            && !cursor.enter(stem, start)?
        {
            cursor.stored = stored(&escape::from_text(start))?;
        }
        Ok(cursor)
    }

    /// Reads the names of a group. If any has an escape, it sorts those from the key `start` on. Returns false if the group is
    /// too large for that.
    fn enter(&mut self, stem: &[u8], start: &[u8]) -> Result<bool> {
        let first = before(&[stem, &[0x80]].concat()).map(|it| ChildKey::of(&self.dir, &it));
        let keys = Keys::starting_with(&ChildKey::of(&self.dir, stem)).after(&first);
        let mut found = Vec::new();
        for (table, slash) in [(tables::DIRECTORY, "/"), (tables::FILE, "")] {
            let names = table.scan_keys(self.rows, &keys, MAX_GROUP + 1 - found.len())?;
            found.extend(names.into_iter().map(|key| (key, slash)));
            if found.len() > MAX_GROUP {
                self.group = Some((stem.to_vec(), false));
                return Ok(false);
            }
        }
        let is_escaped = |name: &[u8]| escape::to_text(name).len() != name.len();
        let has_escapes = found.iter().any(|(key, _)| is_escaped(key.name()));
        self.group = Some((stem.to_vec(), has_escapes));
        if has_escapes {
            let text = |(key, slash): (ChildKey, &str)| {
                let text = escape::to_text(key.name()).into_owned() + slash;
                (text, key.name().to_vec())
            };
            let mut texts = Vec::from_iter(found.into_iter().map(text));
            texts.retain(|(text, name)| text.as_bytes() >= start && stem_of(name) == Some(stem));
            texts.sort_unstable();
            self.sorted = texts.into_iter().rev().map(|(_, name)| name).collect();
        }
        Ok(true)
    }

    /// Returns the next entry, with its stored name.
    pub(super) fn next_entry(&mut self) -> Result<Option<Entry>> {
        loop {
            if let Some(name) = self.sorted.pop() {
                match namespace::child(&self.rows, &self.dir, &name)? {
                    Some(found) => return Ok(Some((name, found))),
                    None => continue,
                }
            }
            let entry = match self.ahead.take() {
                None => self.stored.next_entry()?,
                ahead => ahead,
            };
            let Some(stem) = entry.as_ref().and_then(|(name, _)| stem_of(name)) else {
                return Ok(entry);
            };
            if self.group.as_ref().is_none_or(|(last, _)| last != stem) {
                self.ahead = self.stored.next_entry()?;
                // A name that is alone in its group needs no search.
                if self.ahead.as_ref().and_then(|(name, _)| stem_of(name)) != Some(stem) {
                    return Ok(entry);
                }
                self.enter(stem, b"")?;
            }
            if matches!(self.group, Some((_, false))) {
                return Ok(entry);
            }
        }
    }
}
