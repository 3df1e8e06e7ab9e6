//! Request counters by interface and by source, and the slowest recent requests.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ozone_proto::latency;
use ozone_proto::monitor::{InterfaceCount, SlowRequest};
use ozone_proto::om::{OmRequest, Status};
use ozone_rpc::load::{LoadCounter, Source, Work};
use ozone_telemetry::audit::shortened;
use parking_lot::Mutex;

use crate::ops;
use crate::ops::operation::Kind;
use crate::request::callers::INTERFACES;
use crate::request::peer::Peer;
use crate::state::message::session_of;
use crate::state::reads::paths::Place;
use crate::state::target::Target;
use crate::store::rows::Rows;

/// Faster requests are not listed.
const SLOW: Duration = Duration::from_millis(2);
const LISTED: usize = 10;
/// How long a slow request is listed.
const LISTED_FOR: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Activity {
    counters: [Counters; INTERFACES.len()],
    slowest: Mutex<Vec<Slow>>,
    pub(crate) load: LoadCounter,
}

#[derive(Default)]
struct Counters {
    requests: AtomicU64,
    failed: AtomicU64,
    micros: AtomicU64,
    latencies: Histogram,
}

struct Histogram([AtomicU64; latency::BUCKETS]);

impl Default for Histogram {
    fn default() -> Self {
        Self(std::array::from_fn(|_| AtomicU64::new(0)))
    }
}

#[derive(Clone)]
struct Slow {
    /// Monotonic time of the reply.
    at: Duration,
    place: Option<Place>,
    request: SlowRequest,
}

fn interface_of(request: &OmRequest) -> usize {
    let name = request.context.as_ref().map_or("", |it| it.interface());
    INTERFACES
        .iter()
        .position(|known| *known == name)
        .unwrap_or(INTERFACES.len() - 1)
}

fn bucket_of(target: Target<'_>) -> Option<Source<'_>> {
    match target {
        Target::Bucket(volume, bucket)
        | Target::BucketMetadata(volume, bucket)
        | Target::Key(volume, bucket, _)
        | Target::Upload(volume, bucket, _) => Some(Source::BucketPath(volume, bucket)),
        Target::Entry(dir, _) | Target::EntryInBucket(dir, _) | Target::Blocks(dir) => {
            Source::bucket(dir)
        }
        Target::Listing(page) => Source::bucket(page.dir.as_ref()),
        Target::Inode(inode) => Source::bucket(inode?.dir.as_ref()),
        _ => None,
    }
}

impl Activity {
    /// Counts an authenticated request for its user, its client and its first bucket, even if the OM then refuses it.
    pub(super) fn attribute(&self, request: &OmRequest, peer: &Peer) {
        let body = request
            .body
            .as_ref()
            .filter(|body| !ops::verb(body).is_heartbeat);
        let (Some(body), Some(user)) = (body, &request.user_info) else {
            return;
        };
        let mut has_bucket = false;
        ops::targets(body, &mut |target| {
            if !has_bucket && let Some(bucket) = bucket_of(target) {
                self.load.count([bucket], Work::Request);
                has_bucket = true;
            }
        });
        let peer = peer.address().unwrap_or(Ipv4Addr::LOCALHOST.into());
        let client = Source::client(session_of(request), user.remote_address(), peer);
        let sources = [Source::User(user.user_name()), client];
        self.load.count(sources, Work::Request);
    }

    /// Counts a request that has ended at `now`. Requests for soft state do not count: many of them wait by design.
    pub(crate) fn record(
        &self,
        request: &OmRequest,
        status: Status,
        (took, now): (Duration, Duration),
    ) {
        let Some(body) = request
            .body
            .as_ref()
            .filter(|body| ops::kind(body) != Kind::Leader)
        else {
            return;
        };
        let (interface, micros) = (
            interface_of(request),
            u64::try_from(took.as_micros()).unwrap_or(u64::MAX),
        );
        let counters = &self.counters[interface];
        counters.requests.fetch_add(1, Ordering::Relaxed);
        counters.micros.fetch_add(micros, Ordering::Relaxed);
        counters.latencies.0[latency::bucket(micros)].fetch_add(1, Ordering::Relaxed);
        if matches!(
            status,
            Status::InternalError | Status::RatisError | Status::Timeout | Status::MetadataError
        ) {
            counters.failed.fetch_add(1, Ordering::Relaxed);
        }
        if took < SLOW {
            return;
        }
        let mut slowest = self.slowest.lock();
        slowest.retain(|slow| now < slow.at + LISTED_FOR);
        let rank = slowest.partition_point(|slow| slow.request.micros >= micros);
        if rank == LISTED {
            return;
        }
        let mut place = None;
        ops::targets(body, &mut |target| {
            place = place.take().or_else(|| Place::of(target))
        });
        let request = SlowRequest {
            op: ops::name(body).trim_end_matches("Request").to_owned(),
            path: String::new(),
            user: shortened(
                request
                    .user_info
                    .as_ref()
                    .map_or("", |user| user.user_name()),
            ),
            interface: INTERFACES[interface].to_owned(),
            micros,
            request_id: shortened(ozone_telemetry::request::split(request.trace_id()).0),
        };
        slowest.insert(
            rank,
            Slow {
                at: now,
                place,
                request,
            },
        );
        slowest.truncate(LISTED);
    }

    pub(crate) fn interfaces(&self) -> Vec<InterfaceCount> {
        let count = |(name, counters): (&&str, &Counters)| InterfaceCount {
            name: (*name).to_owned(),
            requests: counters.requests.load(Ordering::Relaxed),
            failed: counters.failed.load(Ordering::Relaxed),
            micros: counters.micros.load(Ordering::Relaxed),
            latencies: counters
                .latencies
                .0
                .iter()
                .map(|count| count.load(Ordering::Relaxed))
                .collect(),
        };
        INTERFACES.iter().zip(&self.counters).map(count).collect()
    }

    /// Returns the slowest requests of the last minute, the slowest first.
    pub(crate) fn slowest(&self, now: Duration, rows: &impl Rows) -> Vec<SlowRequest> {
        let slowest = self.slowest.lock().clone();
        let recent = slowest
            .into_iter()
            .filter(|slow| now < slow.at + LISTED_FOR);
        let named = |slow: Slow| SlowRequest {
            path: slow.place.map(|it| it.path(rows)).unwrap_or_default(),
            ..slow.request
        };
        recent.map(named).collect()
    }
}
