//! The recent load of a server by user, client, bucket and disk, in bounded memory and without a timer.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::time::Duration;

use ozone_proto::monitor::load_row::Source as Named;
use ozone_proto::monitor::{LoadReport, LoadRow};
use ozone_proto::namespace::DirRef;
use ozone_telemetry::audit::shortened;
use parking_lot::Mutex;
use tokio::time::Instant;

/// A report covers the current window and the previous one.
const WINDOW_MS: u64 = 5000;
/// The sources of one kind in a window. A full table forgets its lighter half.
const MAX_COUNTED: usize = 1024;
/// The sources of one kind in a report.
const MAX_REPORTED: usize = 32;

/// Something to which load is attributed.
#[derive(Debug, Clone, Copy, Hash)]
pub enum Source<'a> {
    /// A user name.
    User(&'a str),
    /// A mount.
    Session(u64),
    /// Any other client.
    Address(IpAddr),
    /// The names of a volume and a bucket.
    BucketPath(&'a str, &'a str),
    /// The ids of a volume and a bucket.
    BucketId(u64, u64),
    /// The directory of a disk.
    Disk(&'a str),
}

impl Source<'_> {
    /// Returns the mount of `session` unless that is 0, or else the client that a gateway has `relayed`, or else `peer`.
    pub fn client(session: u64, relayed: &str, peer: IpAddr) -> Self {
        match session {
            0 => Self::Address(relayed.parse::<IpAddr>().unwrap_or(peer).to_canonical()),
            session => Self::Session(session),
        }
    }

    /// Returns the bucket that contains `dir`, if any.
    pub fn bucket(dir: Option<&DirRef>) -> Option<Self> {
        let dir = dir.filter(|it| it.volume_id != 0 && it.bucket_id != 0)?;
        Some(Self::BucketId(dir.volume_id, dir.bucket_id))
    }

    fn table(self) -> usize {
        match self {
            Self::User(_) => 0,
            Self::Session(_) | Self::Address(_) => 1,
            Self::BucketPath(..) | Self::BucketId(..) => 2,
            Self::Disk(_) => 3,
        }
    }

    fn named(self) -> Named {
        match self {
            Self::User(user) => Named::User(shortened(user)),
            Self::Session(session) => Named::Session(session),
            Self::Address(address) => Named::Address(address.to_string()),
            Self::BucketPath(volume, bucket) => {
                Named::BucketPath(shortened(&format!("/{volume}/{bucket}")))
            }
            Self::BucketId(volume_id, bucket_id) => Named::BucketRoot(DirRef {
                volume_id,
                bucket_id,
                parent_id: bucket_id,
                snapshot: 0,
            }),
            Self::Disk(dir) => Named::Disk(dir.to_owned()),
        }
    }
}

/// An amount of load.
#[derive(Debug, Clone, Copy)]
pub enum Work {
    /// One request.
    Request,
    /// Bytes that were read.
    Read(u64),
    /// Bytes that were written.
    Written(u64),
}

/// Sorts the busiest first: by the greater of their shares of all requests and of all bytes, which `load` returns.
pub fn sort_by_load<T>(rows: &mut [T], load: impl Fn(&T) -> [f64; 2]) {
    let total = |at: usize| rows.iter().map(|row| load(row)[at]).sum::<f64>().max(1.0);
    let (all_requests, all_bytes) = (total(0), total(1));
    let share = |row: &T| {
        let [requests, bytes] = load(row);
        (requests / all_requests).max(bytes / all_bytes)
    };
    rows.sort_by(|a, b| share(b).total_cmp(&share(a)));
}

/// By the hash of the source, so that a known source needs no allocation.
type Table = BTreeMap<u64, LoadRow>;

fn busiest(table: Table, count: usize) -> impl Iterator<Item = (u64, LoadRow)> {
    let mut rows = Vec::from_iter(table);
    sort_by_load(&mut rows, |(_, row)| {
        [
            row.requests as f64,
            (row.read_bytes + row.written_bytes) as f64,
        ]
    });
    rows.into_iter().take(count)
}

#[derive(Debug, Clone, Default)]
struct Windows {
    /// The number of the current window.
    number: u64,
    current: [Table; 4],
    previous: [Table; 4],
}

impl Windows {
    fn advance(&mut self, now: Duration) {
        let number = now.as_millis() as u64 / WINDOW_MS;
        for _ in 0..number.saturating_sub(self.number).min(2) {
            self.previous = std::mem::take(&mut self.current);
        }
        self.number = self.number.max(number);
    }

    fn count(&mut self, source: Source<'_>, work: Work) {
        let mut hasher = DefaultHasher::new();
        source.hash(&mut hasher);
        let table = &mut self.current[source.table()];
        if table.len() >= MAX_COUNTED {
            *table = busiest(std::mem::take(table), MAX_COUNTED / 2).collect();
        }
        let row = table.entry(hasher.finish()).or_insert_with(|| LoadRow {
            source: Some(source.named()),
            ..LoadRow::default()
        });
        match work {
            Work::Request => row.requests += 1,
            Work::Read(bytes) => row.read_bytes += bytes,
            Work::Written(bytes) => row.written_bytes += bytes,
        }
    }

    fn into_rows(self) -> Vec<LoadRow> {
        let mut rows = Vec::new();
        for (mut table, previous) in self.current.into_iter().zip(self.previous) {
            for (key, old) in previous {
                let row = table.entry(key).or_default();
                row.source = old.source;
                row.requests += old.requests;
                row.read_bytes += old.read_bytes;
                row.written_bytes += old.written_bytes;
            }
            rows.extend(busiest(table, MAX_REPORTED).map(|(_, row)| row));
        }
        rows
    }
}

/// Counts the load of one server.
#[derive(Debug)]
pub struct LoadCounter {
    started: Instant,
    windows: Mutex<Windows>,
}

impl Default for LoadCounter {
    fn default() -> Self {
        Self {
            started: Instant::now(),
            windows: Mutex::default(),
        }
    }
}

impl LoadCounter {
    /// Attributes `work` to each of `sources`.
    pub fn count<'a>(&self, sources: impl IntoIterator<Item = Source<'a>>, work: Work) {
        let now = self.started.elapsed();
        let mut windows = self.windows.lock();
        windows.advance(now);
        for source in sources {
            windows.count(source, work);
        }
    }

    /// Returns the busiest sources of the last 5 to 10 seconds, or `None` if the server was idle.
    pub fn report(&self) -> Option<LoadReport> {
        let now = self.started.elapsed();
        let windows = {
            let mut windows = self.windows.lock();
            windows.advance(now);
            windows.clone()
        };
        let since_ms = windows.number.saturating_sub(1) * WINDOW_MS;
        let period_ms = (now.as_millis() as u64).saturating_sub(since_ms);
        let rows = windows.into_rows();
        (!rows.is_empty()).then_some(LoadReport { period_ms, rows })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_sources_is_bounded_and_hides_no_busy_one() {
        let mut windows = Windows::default();
        windows.count(Source::Session(1), Work::Read(1 << 30));
        for session in 3..5000 {
            windows.count(Source::Session(2), Work::Request);
            windows.count(Source::Session(session), Work::Request);
            assert!(windows.current[1].len() <= MAX_COUNTED);
        }
        let rows = windows.into_rows();
        assert_eq!(rows.len(), MAX_REPORTED);
        assert_eq!((rows[0].read_bytes, rows[1].requests), (1 << 30, 4997));
    }

    #[test]
    fn load_is_forgotten_after_two_windows() {
        let mut windows = Windows::default();
        for (number, expected) in [(0, 1), (1, 2), (2, 2), (4, 1)] {
            windows.advance(Duration::from_millis(number * WINDOW_MS));
            windows.count(Source::User("ann"), Work::Request);
            assert_eq!(windows.clone().into_rows()[0].requests, expected);
        }
    }
}
