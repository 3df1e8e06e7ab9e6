//! The state of one listing. It holds one page, so its memory does not depend on the size of the directory.

use std::future::Future;
use std::sync::Arc;

use bytes::Bytes;
use nix::errno::Errno;

use crate::cache::leases::RequestEpoch;
use crate::cache::listing::DOTS;
use crate::cache::listing::positions::{PageIndex, Positions, position_after};
use crate::errno::Result;
use crate::wire;

/// Entries in the order of names, whether more follow, and when they were requested.
pub(crate) type Fetched = (Vec<wire::Inode>, bool, RequestEpoch);

struct Page {
    entries: Vec<wire::Inode>,
    index: Arc<PageIndex>,
    more: bool,
    issued: RequestEpoch,
    /// The entry at which the last call started.
    start: usize,
}

/// The position of a handle in its directory.
#[derive(Default)]
pub(crate) struct Cursor {
    /// The number of the handle, or 0 in a snapshot, which loses no names.
    pub(crate) handle: u64,
    page: Option<Page>,
    /// The earlier pages of the last call. The kernel may continue in one of them, after [`Positions`] has evicted it.
    passed: Vec<Arc<PageIndex>>,
}

impl Cursor {
    /// Passes the entries from `position` on to `emit`, each with the position after it, until `emit` returns true
    /// because it is full. `fetch` requests the entries after a name.
    pub(crate) async fn walk<F, Fut>(
        &mut self,
        positions: &Positions,
        position: u64,
        mut fetch: F,
        mut emit: impl FnMut(&wire::Inode, u64, RequestEpoch) -> Result<bool>,
    ) -> Result<()>
    where
        F: FnMut(Bytes) -> Fut,
        Fut: Future<Output = Result<Fetched>>,
    {
        let current = self.page.as_ref().map(|page| page.index.clone());
        let held = self
            .passed
            .drain(..)
            .chain(current)
            .rfind(|it| it.find(position).is_some());
        let page = match self.page.take().and_then(|page| page.advance(position)) {
            Some(page) => page,
            None => {
                let after = match held.as_ref().and_then(|it| it.name_before(position)) {
                    Some(name) => name,
                    None => name_before(positions, position, &mut fetch).await?,
                };
                self.passed.extend(held);
                Page::new(positions, self.handle, fetch(after).await?)
            }
        };
        let page = self.page.insert(page);
        let mut given = false;
        loop {
            for (entry, next) in page
                .entries
                .iter()
                .zip(&page.index.positions)
                .skip(page.start)
            {
                if emit(entry, *next, page.issued)? {
                    return Ok(());
                }
                given = true;
            }
            let Some(last) = page.entries.last().filter(|_| page.more) else {
                return Ok(());
            };
            match fetch(Bytes::copy_from_slice(name_of(last))).await {
                Ok(fetched) => {
                    self.passed.push(page.index.clone());
                    *page = Page::new(positions, self.handle, fetched);
                }
                // The entries so far count; the next call reports the failure.
                Err(_) if given => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }
}

impl Page {
    fn new(positions: &Positions, handle: u64, (entries, more, issued): Fetched) -> Self {
        let index = positions.add(handle, entries.iter().map(name_of));
        Self {
            entries,
            index,
            more,
            issued,
            start: 0,
        }
    }

    /// Moves forward to `position`. `None` after a seek backwards or out of the page, which reads the directory again.
    fn advance(self, position: u64) -> Option<Self> {
        let start = self.index.find(position)? + 1;
        (start >= self.start).then_some(Self { start, ..self })
    }
}

fn name_of(entry: &wire::Inode) -> &[u8] {
    entry.r#ref.as_ref().map_or(&[], |location| &location.name)
}

/// The name after which a listing continues. One that is not cached is searched for in the directory. If it was also
/// removed, the call fails with ESTALE: any guess could repeat or omit names.
async fn name_before<F, Fut>(positions: &Positions, position: u64, fetch: &mut F) -> Result<Bytes>
where
    F: FnMut(Bytes) -> Fut,
    Fut: Future<Output = Result<Fetched>>,
{
    if position <= DOTS {
        return Ok(Bytes::new());
    }
    if let Some(name) = positions.name_before(position) {
        return Ok(name);
    }
    let mut after = Bytes::new();
    loop {
        let (entries, more, _) = fetch(after).await?;
        if let Some(found) = entries
            .iter()
            .find(|entry| position_after(name_of(entry)) == position)
        {
            return Ok(Bytes::copy_from_slice(name_of(found)));
        }
        match entries.last().filter(|_| more) {
            Some(last) => after = Bytes::copy_from_slice(name_of(last)),
            None => return Err(Errno::ESTALE.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// A directory of one-byte names that returns pages of three, and fails after `requests` pages.
    struct Directory {
        names: Vec<u8>,
        requests: Cell<usize>,
        positions: Positions,
    }

    impl Directory {
        fn new(names: &str, requests: usize) -> Self {
            Self {
                names: names.into(),
                requests: requests.into(),
                positions: Positions::default(),
            }
        }

        fn fetch(&self, after: &[u8]) -> Result<Fetched> {
            self.requests
                .set(self.requests.get().checked_sub(1).ok_or(Errno::EIO)?);
            let mut rest = self.names.chunks(1).filter(|name| *name > after);
            let entry = |name: &[u8]| wire::Inode {
                r#ref: Some(wire::InodeRef {
                    name: name.to_vec().into(),
                    ..Default::default()
                }),
                ..Default::default()
            };
            let entries = rest.by_ref().take(3).map(entry).collect();
            Ok((
                entries,
                rest.next().is_some(),
                RequestEpoch {
                    epoch: 0,
                    generation: 0,
                },
            ))
        }

        /// Up to four names from `position`, which moves past them.
        async fn read(&self, cursor: &mut Cursor, position: &mut u64) -> Result<String> {
            let (mut names, from) = (String::new(), *position);
            let emit = |entry: &wire::Inode, next, _| {
                let full = names.len() == 4;
                if !full {
                    names.push(name_of(entry)[0].into());
                    *position = next;
                }
                Ok(full)
            };
            let fetch = |after: Bytes| async move { self.fetch(&after) };
            cursor.walk(&self.positions, from, fetch, emit).await?;
            Ok(names)
        }

        async fn read_on_new_handle(&self, mut position: u64) -> String {
            self.read(&mut Cursor::default(), &mut position)
                .await
                .unwrap()
        }
    }

    #[tokio::test]
    async fn a_listing_requests_each_page_once() {
        let dir = Directory::new("abcdefghij", 4);
        let (mut cursor, mut at) = (Cursor::default(), DOTS);
        for expected in ["abcd", "efgh", "ij", ""] {
            assert_eq!(dir.read(&mut cursor, &mut at).await.unwrap(), expected);
        }
    }

    #[tokio::test]
    async fn entries_before_a_failed_page_count_and_the_next_call_fails() {
        let dir = Directory::new("abcdefghij", 1);
        let (mut cursor, mut at) = (Cursor::default(), DOTS);
        assert_eq!(dir.read(&mut cursor, &mut at).await.unwrap(), "abc");
        assert!(dir.read(&mut cursor, &mut at).await.is_err());
    }

    #[tokio::test]
    async fn a_position_outlives_its_handle_and_its_entry() {
        let mut dir = Directory::new("abcdef", 9);
        dir.read_on_new_handle(DOTS).await;
        dir.names = "aef".into();
        assert_eq!(dir.read_on_new_handle(position_after(b"d")).await, "ef");
    }

    #[tokio::test]
    async fn a_position_that_is_not_cached_is_found_or_refused() {
        let dir = Directory::new("acdefg", 9);
        assert_eq!(dir.read_on_new_handle(position_after(b"e")).await, "fg");
        let (mut cursor, mut at) = (Cursor::default(), position_after(b"b"));
        let refused = dir.read(&mut cursor, &mut at).await;
        assert!(refused.unwrap_err().is(Errno::ESTALE));
    }

    #[tokio::test]
    async fn a_handle_continues_within_its_last_reply_without_the_cache() {
        let mut dir = Directory::new("abcdefg", 9);
        let (mut cursor, mut at) = (Cursor::default(), DOTS);
        dir.read(&mut cursor, &mut at).await.unwrap();
        (dir.names, dir.positions) = ("cdefg".into(), Positions::default());
        at = position_after(b"b");
        assert_eq!(dir.read(&mut cursor, &mut at).await.unwrap(), "cdef");
    }
}
