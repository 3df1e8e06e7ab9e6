//! MinIO's ListenBucketNotification: the events of a bucket, as an endless response with one JSON document in each line.
//!
//! The stream has no cursor, and clients reconnect silently after a clean end. So it ends only by breaking off, after a line
//! with the reason. `mc mirror --watch` then compares both sides again.

use std::collections::VecDeque;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderValue, Method, Uri};
use http_body_util::StreamBody;
use hyper::body::Frame;
use ozone_admission::{Admission, Limits, Permit};
use ozone_client::ClientError;
use ozone_client::journal::{JournalReader, Selection, Start, TreeReader};
use ozone_client::model::events::{self, Dialect, Source};
use ozone_client::wire::journal::JournalEntry;
use ozone_gateway::Shutdown;
use ozone_telemetry::request;
use s3s::{Body, S3ErrorCode, S3Request, S3Response, S3Result, s3_error};
use serde_json::json;
use tokio::sync::mpsc;

use crate::auth::region::REGION;
use crate::error::{error_with_message, to_s3_error};
use crate::gateway::{Gateway, HandlerResult};
use crate::http::uri::{bucket_and_key, bucket_of, has_parameter, parameters};

pub(crate) const OPERATION: &str = "ListenBucketNotification";
/// The streams of all users. Each holds at most a page of the journal, and one of a tree.
pub(crate) const STREAMS: Limits = Limits {
    capacity: 256,
    queue: 0,
    wait: Duration::ZERO,
};
/// Clients ask for these by default. They never occur.
const SILENT: [&str; 3] = [
    "s3:ObjectAccessed:",
    "s3:BucketCreated:",
    "s3:BucketRemoved:",
];
/// Seconds between the blanks of an idle stream, by default and at most. Only a write shows that a client has gone.
const PING: u64 = 10;
const MAX_PING: u64 = 60;
/// Bytes of lines after which a chunk ends.
const CHUNK_BYTES: usize = 32 << 10;
/// Pause after a request that has reached no leader.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long a client may leave its lines unread while no other stream could begin.
const STALL: Duration = Duration::from_secs(10);
const STALLED: &str = "the client has stopped reading, and others wait for its place";
const GAP: &str = "events are lost: list the bucket to find the changes";

/// Whether the request is ListenBucketNotification, or its form for all buckets.
pub(crate) fn is_match(method: &Method, uri: &Uri) -> bool {
    *method == Method::GET && has_parameter(uri, "events") && bucket_and_key(uri.path()).is_none()
}

#[derive(Debug, Default)]
struct Wanted {
    patterns: Vec<String>,
    prefix: String,
    suffix: String,
    ping: Duration,
}

impl Wanted {
    fn parse(query: &str) -> S3Result<Self> {
        let invalid = |message: String| error_with_message(S3ErrorCode::InvalidArgument, message);
        let query = parameters(query);
        let all = |name: &'static str| {
            let found = query.iter().filter(move |(it, _)| it == name);
            found.map(|(_, value)| value.clone())
        };
        let single = |name| match all(name).count() {
            0 | 1 => Ok(all(name).next().unwrap_or_default()),
            _ => Err(invalid(format!("give at most one {name}"))),
        };
        let is_silent = |pattern: &str| SILENT.iter().any(|family| pattern.starts_with(family));
        let (patterns, others): (Vec<_>, Vec<_>) =
            all("events").partition(|it| events::is_sent(it));
        let unknown = others.iter().find(|it| !is_silent(it));
        if let Some(pattern) = unknown.or(others.first().filter(|_| patterns.is_empty())) {
            return Err(invalid(format!(
                "the event {pattern:?} is never sent: listen for s3:ObjectCreated:* or s3:ObjectRemoved:*"
            )));
        }
        let ping = match single("ping")?.as_str() {
            "" => Some(PING),
            text => text.parse().ok().filter(|seconds| *seconds > 0),
        };
        let ping =
            ping.ok_or_else(|| invalid("give ping as a positive number of seconds".into()))?;
        Ok(Self {
            patterns,
            prefix: single("prefix")?,
            suffix: single("suffix")?,
            ping: Duration::from_secs(ping.min(MAX_PING)),
        })
    }
}

/// The state of one stream. It reads only as fast as its client.
struct Listener {
    wanted: Wanted,
    bucket: String,
    owner: String,
    /// The end of the signing key. The OM lets a transfer outlast its key.
    key_end: Option<SystemTime>,
    reader: JournalReader,
    /// The rest of the last page. The first entry waits for its `tree`.
    entries: VecDeque<JournalEntry>,
    tree: Option<TreeReader>,
    /// The rest of the tree's last page.
    below: VecDeque<JournalEntry>,
    _place: Permit,
}

impl Gateway {
    pub(crate) async fn listen(&self, request: &S3Request<Body>) -> HandlerResult<Body> {
        let bucket = bucket_of(request.uri.path());
        if bucket.is_empty() {
            return Err(s3_error!(
                NotImplemented,
                "the events of all buckets are not implemented: listen to each bucket"
            ));
        }
        let wanted = Wanted::parse(request.uri.query().unwrap_or_default())?;
        let objects = self.objects_for_setting(request, &bucket).await?;
        let user = self.users.name(request.credentials.as_ref());
        let place = self.streams.try_acquire(&user, 1).ok_or_else(|| {
            self.streams.refuse();
            s3_error!(
                SlowDown,
                "too many streams of events: end one, or use a webhook"
            )
        })?;
        let selection = Selection {
            volume: self.volume.clone(),
            bucket: bucket.clone(),
            path: wanted.prefix.clone().into(),
            is_prefix: true,
            ..Selection::default()
        };
        // The position is fixed before the response begins, so that a listing after that misses nothing.
        let mut reader = objects.journal(selection, Start::Now);
        reader.read().await.map_err(to_s3_error)?;
        let process = objects.as_process();
        let properties = process.bucket_properties(&self.volume, &bucket).await;
        let listener = Listener {
            owner: properties.map_err(to_s3_error)?.owner.unwrap_or_default(),
            key_end: self.users.key_end(request.credentials.as_ref()).await?,
            wanted,
            bucket,
            reader,
            entries: VecDeque::new(),
            tree: None,
            below: VecDeque::new(),
            _place: place,
        };
        let shutdown = request.extensions.get::<Shutdown>().cloned();
        let chunks = listener.chunks(shutdown.unwrap_or_default(), self.streams.clone());
        let frames = StreamBody::new(chunks.map(|chunk| chunk.map(Frame::data)));
        let mut response = S3Response::new(Body::http_body_unsync(frames));
        let headers = &mut response.headers;
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        // nginx would otherwise hold back the lines.
        headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
        Ok(response)
    }
}

impl Listener {
    /// Returns the body: lines, blanks while there are none, and at last the reason of the end.
    fn chunks(
        self,
        shutdown: Shutdown,
        streams: Admission,
    ) -> impl Stream<Item = std::io::Result<Bytes>> + Send + use<> {
        let ping = self.wanted.ping;
        let context = request::current_context();
        let lines = stream::unfold(Some(self), move |listener| {
            let (shutdown, context) = (shutdown.clone(), context.clone());
            async move {
                let mut listener = listener?;
                let next = async {
                    tokio::select! {
                        biased;
                        () = shutdown.begun() => Err("the gateway is shutting down".to_owned()),
                        lines = listener.next_lines() => lines,
                    }
                };
                let next = request::proceed(("s3", OPERATION), context.as_deref(), next);
                Some(match Box::pin(next).await {
                    Ok(lines) => (lines, Some(listener)),
                    Err(reason) => (last_line(&reason), None),
                })
            }
        });
        let lines = until_stalled(lines, STALL, move || streams.free() == 0);
        let with_blanks = stream::unfold(Box::pin(lines), move |mut lines| async move {
            let chunk = tokio::time::timeout(ping, lines.next()).await;
            Some((Ok(chunk.unwrap_or(Some(Bytes::from_static(b" ")))?), lines))
        });
        with_blanks.chain(stream::once(async {
            // The connection sends the last line only once its body has had to wait.
            tokio::task::yield_now().await;
            Err(std::io::Error::other("the stream of events has ended"))
        }))
    }

    /// Waits for events. An error is the reason for which the stream ends.
    async fn next_lines(&mut self) -> Result<Bytes, String> {
        let mut lines = Vec::new();
        loop {
            if self.key_end.is_some_and(|end| end <= SystemTime::now()) {
                return Err("the key has expired".to_owned());
            }
            while lines.len() < CHUNK_BYTES
                && let Some(entry) = self.next_entry()
            {
                self.write(&entry, &mut lines);
            }
            if !lines.is_empty() {
                return Ok(lines.into());
            }
            match self.fetch().await {
                Ok(false) => {}
                Ok(true) => return Err(GAP.to_owned()),
                Err(error) if error.is_transient() => tokio::time::sleep(RETRY_PAUSE).await,
                Err(error) => return Err(error.to_string()),
            }
        }
    }

    /// Returns the next entry that needs no request. A directory follows its content.
    fn next_entry(&mut self) -> Option<JournalEntry> {
        if let Some(entry) = self.below.pop_front() {
            return Some(entry);
        }
        let first = self.entries.front()?;
        if events::has_tree(first) {
            let tree = self.tree.get_or_insert_with(|| self.reader.tree(first));
            if !tree.is_at_end() {
                return None;
            }
            self.tree = None;
        }
        self.entries.pop_front()
    }

    /// Reads a page. Returns whether it has a gap.
    async fn fetch(&mut self) -> Result<bool, ClientError> {
        let (page, queue) = match &mut self.tree {
            Some(tree) => (tree.read().await?, &mut self.below),
            None => (self.reader.wait().await?, &mut self.entries),
        };
        *queue = page.entries.into();
        Ok(page.has_gap)
    }

    fn write(&self, entry: &JournalEntry, lines: &mut Vec<u8>) {
        let source = Source {
            bucket: &self.bucket,
            owner: &self.owner,
            region: REGION,
            configuration: "Config",
        };
        let wanted = &self.wanted;
        for event in events::of_entry(entry, Dialect::Minio) {
            if event.matches(&wanted.patterns, &wanted.prefix, &wanted.suffix) {
                let line = json!({ "Records": [event.record(&source, Dialect::Minio)] });
                lines.extend_from_slice(format!("{line}\n").as_bytes());
            }
        }
    }
}

/// Reads `lines` in a task, because the body of a blocked connection is not polled. The task drops them, and so frees their
/// place, if the client has not read for `limit` and the gateway `is_full`.
fn until_stalled(
    lines: impl Stream<Item = Bytes> + Send + 'static,
    limit: Duration,
    is_full: impl Fn() -> bool + Send + 'static,
) -> impl Stream<Item = Bytes> + Send {
    // The second slot is for the last line.
    let (sender, receiver) = mpsc::channel(2);
    tokio::spawn(async move {
        let Ok(last) = sender.reserve().await else {
            return;
        };
        let mut lines = Box::pin(lines);
        loop {
            let slot = match tokio::time::timeout(limit, sender.reserve()).await {
                Ok(Ok(slot)) => slot,
                Ok(Err(_)) => return,
                Err(_) if is_full() => return last.send(last_line(STALLED)),
                Err(_) => continue,
            };
            tokio::select! {
                next = lines.next() => match next {
                    Some(next) => slot.send(next),
                    None => return,
                },
                () = sender.closed() => return,
            }
        }
    });
    tokio_stream::wrappers::ReceiverStream::new(receiver)
}

/// MinIO's client for Go reports a line with `Err` as an error.
fn last_line(reason: &str) -> Bytes {
    format!("{}\n", json!({ "Records": [], "Err": reason })).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_client_that_stops_reading_loses_its_place_only_while_the_gateway_is_full() {
        let (place, freed) = tokio::sync::oneshot::channel::<()>();
        let endless = stream::repeat_with(move || Bytes::from(format!("{}", place.is_closed())));
        let checks = std::sync::atomic::AtomicUsize::new(0);
        let is_full = move || checks.fetch_add(1, std::sync::atomic::Ordering::Relaxed) == 3;
        let lines = until_stalled(endless, Duration::from_millis(1), is_full);
        assert!(freed.await.is_err());
        assert_eq!(
            lines.collect::<Vec<_>>().await,
            [Bytes::from("false"), last_line(STALLED)]
        );
    }

    #[test]
    fn a_stream_that_could_never_send_an_event_is_refused() {
        let put = "events=s3:ObjectCreated:*";
        let wanted = Wanted::parse(&format!(
            "{put}&events=s3:BucketRemoved:*&prefix=a+b&suffix="
        ))
        .unwrap();
        assert_eq!(wanted.patterns, ["s3:ObjectCreated:*"]);
        assert_eq!(
            (wanted.prefix.as_str(), wanted.ping.as_secs()),
            ("a b", PING)
        );
        for query in [
            "events=".to_owned(),
            "events=s3:ObjectAccessed:*".to_owned(),
            format!("{put}&events=s3:Replication:*"),
            format!("{put}&prefix=a&prefix=b"),
            format!("{put}&ping=0"),
        ] {
            let error = Wanted::parse(&query).unwrap_err();
            assert_eq!(*error.code(), S3ErrorCode::InvalidArgument, "{query}");
        }
    }
}
