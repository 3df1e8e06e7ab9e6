//! Lists a directory of an object store in the order of its names.
//!
//! That is not the order of keys: the directory `a` precedes the file `a.txt`, but its key `a/x` follows. So a page that ends
//! at `a.txt` also looks for the directories whose names are a beginning of that one.

use std::collections::BTreeMap;

use ozone_common::escape::KeyPart;
use ozone_proto::namespace::{DirRef, InodeRow};

use super::{describe, drafts_in, has_names, marker_content, past};
use crate::error::Result;
use crate::state::namespace::{self, drafts, flat};
use crate::store::rows::Rows;
use crate::tables;

/// Keys that are read at a time: after a file, and after a subdirectory, whose further keys are skipped.
const LONG_SCAN: usize = 128;
const SHORT_SCAN: usize = 4;
/// An empty name would precede all pages. It stands among them as a slash, which is no valid name either.
const EMPTY_NAME: &[u8] = b"/";

/// Consecutive names of a directory.
#[derive(Default)]
pub struct Page {
    /// The key or the prefix of each entry, with its row.
    pub entries: Vec<(Vec<u8>, InodeRow)>,
    /// Whether the page has met keys that are no paths, or whose name a directory has, or a marker with content.
    pub hides_keys: bool,
    /// The object ids of the listed files whose name a directory has.
    pub shadowed: Vec<u64>,
    /// The last name, unless the directory ends here.
    pub resume: Option<Vec<u8>>,
}

impl Page {
    fn add_shadowed(&mut self, key: Vec<u8>, row: InodeRow) {
        self.hides_keys = true;
        self.shadowed.push(row.object_id);
        self.entries.push((key, row));
    }
}

/// All that has one name.
#[derive(Default)]
struct Name {
    file: Option<InodeRow>,
    is_directory: bool,
}

/// Returns the first `limit` names of the directory `prefix` that follow `after`. Keys that are no paths count, but are listed
/// only `with_all_keys`, for a client that escapes their names.
pub fn page(
    rows: &impl Rows,
    root: &DirRef,
    prefix: &[u8],
    after: &[u8],
    limit: usize,
    with_all_keys: bool,
) -> Result<Page> {
    let (names, mut page) = (
        names(rows, root, prefix, after, limit + 1)?,
        Page::default(),
    );
    let has_more = names.len() > limit;
    if after.is_empty()
        && let Some(marker) = marker_content(rows, root, prefix)?
    {
        page.hides_keys = true;
        page.entries
            .extend(with_all_keys.then(|| (prefix.to_vec(), marker.row)));
    }
    // The previous page may have ended between a directory and the file of the same name.
    let previous = [prefix, after].concat();
    if with_all_keys
        && !after.is_empty()
        && after != EMPTY_NAME
        && has_names(rows, root, &[&previous[..], b"/"].concat(), None)?
        && let Some(file) = namespace::entry(rows, root, &previous)?
    {
        page.add_shadowed(previous, file.row);
    }
    for (name, found) in names.into_iter().take(limit) {
        let text: &[u8] = if name == EMPTY_NAME { b"" } else { &name };
        let (key, is_valid) = ([prefix, text].concat(), namespace::check_name(text).is_ok());
        page.hides_keys |= !is_valid
            || (found.is_directory && found.file.is_some())
            || (with_all_keys && KeyPart::needs_mark(text));
        if is_valid || with_all_keys {
            if found.is_directory {
                let key = [&key[..], b"/"].concat();
                let row = describe(rows, root, &key)?.row;
                page.entries.push((key, row));
            }
            match found.file {
                Some(row) if !found.is_directory => page.entries.push((key, row)),
                Some(row) if with_all_keys => page.add_shadowed(key, row),
                _ => {}
            }
        }
        page.resume = has_more.then_some(name);
    }
    Ok(page)
}

/// Returns at least the first `count` names after `after`.
fn names(
    rows: &impl Rows,
    root: &DirRef,
    prefix: &[u8],
    after: &[u8],
    count: usize,
) -> Result<BTreeMap<Vec<u8>, Name>> {
    let (mut names, mut cursor, mut scan) =
        (BTreeMap::<_, Name>::new(), after.to_vec(), SHORT_SCAN);
    while names.len() < count {
        let found = keys(rows, root, prefix, &cursor, scan.min(count))?;
        if found.is_empty() {
            return Ok(names);
        }
        for (rest, row) in found {
            let Some(end) = rest.iter().position(|byte| *byte == b'/') else {
                names.entry(rest.clone()).or_default().file = row;
                (cursor, scan) = (rest, LONG_SCAN);
                continue;
            };
            let name = if end == 0 { EMPTY_NAME } else { &rest[..end] };
            if name > after {
                names.entry(name.to_vec()).or_default().is_directory = true;
            }
            // Keys are UTF-8, and so lack this byte.
            (cursor, scan) = ([&rest[..=end], &[0xff]].concat(), SHORT_SCAN);
        }
    }
    let last = cursor
        .split(|byte| *byte == b'/')
        .next()
        .unwrap_or_default();
    for end in (1..=last.len()).filter(|end| last.get(*end).is_none_or(|next| *next < b'/')) {
        let name = &last[..end];
        if name > after && has_names(rows, root, &[prefix, name, b"/"].concat(), None)? {
            names.entry(name.to_vec()).or_default().is_directory = true;
        }
    }
    Ok(names)
}

/// Returns the next `count` keys, drafts and emptied directories after `cursor`, without the prefix.
fn keys(
    rows: &impl Rows,
    root: &DirRef,
    prefix: &[u8],
    cursor: &[u8],
    count: usize,
) -> Result<Vec<(Vec<u8>, Option<InodeRow>)>> {
    let (objects, mut found) = (
        flat::bucket_key(rows, root)?.objects(prefix),
        BTreeMap::new(),
    );
    for (key, row) in tables::KEY.scan(rows, &past(objects, cursor), count)? {
        found.insert(key.name()[prefix.len()..].to_vec(), Some(row));
    }
    if rows.snapshot() == 0 {
        for key in tables::DRAFT.scan_keys(rows, &past(drafts_in(root, prefix), cursor), count)? {
            let rest = key.name[prefix.len()..].to_vec();
            // Reading a draft further down would recall the delegation of its directory.
            let draft = if rest.contains(&b'/') {
                None
            } else {
                drafts::at(rows, root, &key.name)?
            };
            found.insert(rest, draft.map(|it| it.row));
        }
    }
    Ok(found.into_iter().take(count).collect())
}
