#![allow(clippy::unwrap_used)]

use ozone_om_schema::{KEY, partitions};
use ozone_proto::namespace::{InodeKind, InodeRow};

use super::*;

/// A copy that gets every change stands in for the OM.
struct Pair {
    source: NamespaceCopy,
    copy: NamespaceCopy,
    next: FollowRequest,
    /// The slots that the next gap names.
    changed: Option<Bytes>,
    /// The ranges of all requests.
    ranges: usize,
    _dir: tempfile::TempDir,
}

fn change(name: &str, id: Option<u64>) -> RowChange {
    let row = |object_id| InodeRow {
        version: 1,
        object_id,
        size: object_id,
        kind: InodeKind::File.into(),
        extents_in_table: true,
        ..InodeRow::default()
    };
    RowChange {
        table: KEY.name().to_owned(),
        key: format!("/v/b/dir/{name}").into(),
        value: id.map(|id| row(id).encode_to_vec().into()),
    }
}

fn store(copy: &NamespaceCopy, changes: impl IntoIterator<Item = RowChange>) {
    let mut batch = Batch::new();
    let changes = changes.into_iter().collect();
    copy.add_changes(changes, false, &mut batch).unwrap();
    batch.put(ROWS, FORMAT.to_vec(), format());
    copy.db.write(&batch, false).unwrap();
}

impl Pair {
    fn with_keys(count: u64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let [source, copy] = ["a", "b"].map(|name| {
            let copy = NamespaceCopy::open(&dir.path().join(name)).unwrap();
            store(
                &copy,
                (0..count).map(|n| change(&format!("{n:05}"), Some(n))),
            );
            copy
        });
        Self {
            source,
            copy,
            next: FollowRequest::default(),
            changed: None,
            ranges: 0,
            _dir: dir,
        }
    }

    /// Makes one call, and returns the number of rows that the comparison has fetched.
    fn step(&mut self, gap: bool, changes: Vec<RowChange>) -> usize {
        let request = self.copy.request(self.next.clone()).unwrap();
        store(&self.source, changes.clone());
        let compare = |it| comparison::differences(&self.source.view(), it, |_, row| row).unwrap();
        let differences = request.comparison.as_ref().map(compare);
        self.ranges += request.comparison.as_ref().map_or(0, |it| it.ranges.len());
        let fetched = differences.as_ref().map_or(0, |found| found.rows.len());
        let response = FollowResponse {
            gap,
            changed: self.changed.take_if(|_| gap),
            changes,
            differences,
            ..FollowResponse::default()
        };
        self.copy.apply(self.next.clone(), response).unwrap();
        // As after a restart.
        self.next = self.copy.position().unwrap();
        fetched
    }

    /// Reports a gap, and compares while keys are created. Then all rows, totals and indexes must be equal.
    fn repair(&mut self) -> usize {
        let (mut fetched, mut id) = (self.step(true, Vec::new()), 1 << 20);
        while self.next.comparison.is_some() {
            id += 1;
            fetched += self.step(false, vec![change(&format!("00007-{id}"), Some(id))]);
        }
        let [source, copy] = [&self.source, &self.copy].map(|copy| {
            let mut rows = copy.db.scan(ROWS, b"", b"", usize::MAX).unwrap();
            rows.retain(|(key, _)| key != POSITION);
            rows
        });
        assert!(source == copy, "the copy differs");
        fetched
    }
}

#[test]
fn a_comparison_fetches_only_the_ranges_that_differ() {
    let mut pair = Pair::with_keys(34_000);
    // The new name is compared in an earlier call than the old one.
    store(
        &pair.source,
        [change("33900", None), change("00100-moved", Some(33_900))],
    );
    store(&pair.source, [change("20000", Some(99_999))]);
    store(
        &pair.source,
        (5000..9000).map(|n| change(&format!("{n:05}"), None)),
    );
    let fetched = pair.repair();
    assert!((1..500).contains(&fetched), "{fetched}");
}

#[test]
fn a_range_may_grow_beyond_one_reply() {
    let mut pair = Pair::with_keys(200);
    let new = (1000..35_000).map(|n| change(&format!("00070-{n}"), Some(n)));
    store(
        &pair.source,
        new.chain([change("00071", None), change("00199", None)]),
    );
    assert!(pair.repair() < 34_300);
}

#[test]
fn a_gap_during_a_comparison_repeats_it() {
    let mut pair = Pair::with_keys(100);
    pair.step(true, Vec::new());
    for _ in 1..OBSERVED.len() {
        pair.step(false, Vec::new());
    }
    assert!(pair.next.comparison.is_some());
    store(&pair.source, [change("00099", None)]);
    pair.repair();
}

#[test]
fn a_comparison_skips_the_buckets_that_no_gap_has_changed() {
    let mut pair = Pair::with_keys(10_000);
    let miss = |pair: &mut Pair, key: &'static str, id| {
        let missed = RowChange {
            key: key.into(),
            ..change("", id)
        };
        store(&pair.source, [missed]);
        let slot = partitions::slot(KEY.name(), key.as_bytes());
        pair.changed = Some(partitions::bitmap(slot.into_iter()).into());
    };
    miss(&mut pair, "/v/a/before", Some(1 << 30));
    pair.step(true, Vec::new());
    pair.step(false, Vec::new());
    // Its name continues that of the large bucket.
    miss(&mut pair, "/v/b0/after", Some(1 << 31));
    pair.repair();
    miss(&mut pair, "/v/a/before", None);
    pair.repair();
    assert!(pair.ranges <= 4 * OBSERVED.len(), "{}", pair.ranges);
}
