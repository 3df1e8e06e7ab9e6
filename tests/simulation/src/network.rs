//! The simulated network: connections with delays, limited bandwidth, resets and partitions.
//!
//! As with TCP, bytes arrive in order or the connection fails. A partition delays them until it heals.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use ozone_client::ClientConfig;
use ozone_common::net::{BoxStream, Net, NetListener};
use ozone_config::Config;
use ozone_macros::boxed_async;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep, sleep, sleep_until};

use crate::hosts::Host;
use crate::{kernel, trace};

/// How often a connection attempt is repeated across a partition.
const CONNECT_INTERVAL: Duration = Duration::from_millis(250);
/// On a narrow link, the connections of a host take turns to send this many bytes.
const BURST_BYTES: usize = 16 << 10;

static NETWORK: Mutex<Network> = Mutex::new(Network {
    quality: Quality::GOOD,
    cuts: BTreeSet::new(),
    powerless: BTreeSet::new(),
    isolated: BTreeSet::new(),
    busy_until: BTreeMap::new(),
    listeners: BTreeMap::new(),
    pipes: Vec::new(),
});

type Accepted = (BoxStream, SocketAddr);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Quality {
    pub(crate) max_delay_ms: u64,
    /// The rate at which each host sends.
    pub(crate) bytes_per_second: Option<u64>,
    /// One write in this many is lost, and resets its connection.
    pub(crate) reset_one_in: Option<u64>,
}

impl Quality {
    pub(crate) const GOOD: Self = Self {
        max_delay_ms: 2,
        bytes_per_second: None,
        reset_one_in: None,
    };
}

enum Segment {
    Data(Bytes),
    End,
    Reset,
}

/// One direction of a connection. The opposite direction has the index `index ^ 1`.
struct Pipe {
    from: Host,
    to: Host,
    /// With their times of arrival.
    segments: VecDeque<(Instant, Segment)>,
    reader: Option<Waker>,
}

struct Network {
    quality: Quality,
    /// Senders and receivers between which nothing arrives.
    cuts: BTreeSet<(Host, Host)>,
    powerless: BTreeSet<Host>,
    isolated: BTreeSet<Host>,
    /// When the narrow link of each host has sent its queue.
    busy_until: BTreeMap<Host, Instant>,
    listeners: BTreeMap<SocketAddr, mpsc::UnboundedSender<Accepted>>,
    pipes: Vec<Pipe>,
}

impl Network {
    fn is_open(&self, from: Host, to: Host) -> bool {
        let is_isolated = self.isolated.contains(&from) || self.isolated.contains(&to);
        !is_isolated && !self.cuts.contains(&(from, to)) && !self.powerless.contains(&from)
    }

    /// Queues `bytes` on the link of the sender, and returns when they have left it.
    fn occupy_link(&mut self, pipe: usize, bytes: usize, rate: u64) -> Instant {
        let now = Instant::now();
        let until = self.busy_until.entry(self.pipes[pipe].from).or_insert(now);
        *until = now.max(*until) + Duration::from_micros(bytes as u64 * 1_000_000 / rate);
        *until
    }

    fn send(&mut self, pipe: usize, segment: Segment) {
        self.send_at(Instant::now(), pipe, segment);
    }

    fn send_at(&mut self, departure: Instant, pipe: usize, segment: Segment) {
        let arrival = departure + kernel::up_to_ms(self.quality.max_delay_ms);
        let pipe = &mut self.pipes[pipe];
        pipe.segments.push_back((arrival, segment));
        if let Some(reader) = pipe.reader.take() {
            reader.wake();
        }
    }

    fn wake_readers(&mut self) {
        let readers = self.pipes.iter_mut().filter_map(|pipe| pipe.reader.take());
        readers.for_each(Waker::wake);
    }

    /// Returns the ends of a new connection at `from` and at `to`.
    fn connection(&mut self, from: Host, to: Host) -> [BoxStream; 2] {
        [(from, to), (to, from)].map(|(from, to)| {
            self.pipes.push(Pipe {
                from,
                to,
                segments: VecDeque::new(),
                reader: None,
            });
            Box::new(Stream {
                outgoing: self.pipes.len() - 1,
                timer: Box::pin(sleep(Duration::ZERO)),
                sending: None,
            }) as BoxStream
        })
    }
}

pub(crate) fn set_quality(quality: Quality) {
    NETWORK.lock().quality = quality;
}

/// Replaces the pairs of senders and receivers between which nothing arrives.
pub(crate) fn set_cuts(cuts: BTreeSet<(Host, Host)>) {
    let mut network = NETWORK.lock();
    network.cuts = cuts;
    network.wake_readers();
}

/// A host without power is silent: its peers see the resets of its connections only when it is back.
pub(crate) fn set_power(host: Host, on: bool) {
    let mut network = NETWORK.lock();
    match on {
        true => network.powerless.remove(&host),
        false => network.powerless.insert(host),
    };
    network.wake_readers();
}

/// Separates a host from all others, or ends that.
pub(crate) fn isolate(host: Host, on: bool) {
    let mut network = NETWORK.lock();
    match on {
        true => network.isolated.insert(host),
        false => network.isolated.remove(&host),
    };
    network.wake_readers();
}

/// Closes the listeners and resets the connections of a host whose process has died.
pub(crate) fn close_sockets(host: Host) {
    let mut network = NETWORK.lock();
    network.listeners.retain(|at, _| at.ip() != host.ip());
    for pipe in 0..network.pipes.len() {
        if network.pipes[pipe].from == host {
            network.send(pipe, Segment::Reset);
        }
    }
}

/// The network as one host sees it.
#[derive(Debug)]
struct Interface(Host);

pub(crate) fn interface(host: Host) -> Arc<dyn Net> {
    Arc::new(Interface(host))
}

/// Returns the settings of a client on `host`.
pub(crate) fn client_config(host: Host, site: &Config) -> ClientConfig {
    ClientConfig {
        net: interface(host),
        ..ClientConfig::from_config(site).expect("a valid configuration")
    }
}

#[boxed_async]
impl Net for Interface {
    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        let address: SocketAddr = address.parse().map_err(io::Error::other)?;
        let (from, to) = (self.0, Host::at(address.ip()));
        let max_delay_ms = NETWORK.lock().quality.max_delay_ms;
        sleep(kernel::up_to_ms(2 * max_delay_ms)).await;
        let is_open = |network: &Network| network.is_open(from, to) && network.is_open(to, from);
        while !is_open(&NETWORK.lock()) {
            sleep(CONNECT_INTERVAL).await;
        }
        let listener = NETWORK.lock().listeners.get(&address).cloned();
        let listener = listener.ok_or(io::ErrorKind::ConnectionRefused)?;
        let [near, far] = NETWORK.lock().connection(from, to);
        let accepted = listener.send((far, SocketAddr::new(from.ip(), 0)));
        accepted.map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(near)
    }

    async fn bind(&self, address: SocketAddr) -> io::Result<Box<dyn NetListener>> {
        assert_eq!(address.ip(), self.0.ip(), "{address} is on another host");
        let (sender, queue) = mpsc::unbounded_channel();
        NETWORK.lock().listeners.insert(address, sender);
        let queue = queue.into();
        Ok(Box::new(Listener { address, queue }))
    }
}

struct Listener {
    address: SocketAddr,
    queue: tokio::sync::Mutex<mpsc::UnboundedReceiver<Accepted>>,
}

#[boxed_async]
impl NetListener for Listener {
    async fn accept(&self) -> io::Result<Accepted> {
        let accepted = self.queue.lock().await.recv().await;
        accepted.ok_or_else(|| io::ErrorKind::NotConnected.into())
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}

struct Stream {
    outgoing: usize,
    timer: Pin<Box<Sleep>>,
    /// Ends when the last write has left a narrow link.
    sending: Option<Pin<Box<Sleep>>>,
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (mut network, incoming) = (NETWORK.lock(), self.outgoing ^ 1);
        let is_open = network.is_open(network.pipes[incoming].from, network.pipes[incoming].to);
        let pipe = &mut network.pipes[incoming];
        let Some((arrival, segment)) = pipe.segments.front_mut().filter(|_| is_open) else {
            pipe.reader = Some(context.waker().clone());
            return Poll::Pending;
        };
        if *arrival > Instant::now() {
            self.timer.as_mut().reset(*arrival);
            ready!(self.timer.as_mut().poll(context));
        }
        match segment {
            Segment::Reset => return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
            Segment::End => {}
            Segment::Data(data) => {
                buffer.put_slice(&data.split_to(data.len().min(buffer.remaining())));
                if data.is_empty() {
                    pipe.segments.pop_front();
                }
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        mut data: &[u8],
    ) -> Poll<io::Result<usize>> {
        if let Some(sending) = &mut self.sending {
            ready!(sending.as_mut().poll(context));
            self.sending = None;
        }
        let mut network = NETWORK.lock();
        kernel::record(self.outgoing as u64);
        if network.quality.reset_one_in.is_some_and(kernel::one_in) {
            let Pipe { from, to, .. } = network.pipes[self.outgoing];
            trace::event("reset", format_args!("{from} to {to}"));
            network.send(self.outgoing, Segment::Reset);
            network.send(self.outgoing ^ 1, Segment::Reset);
        } else if !data.is_empty() {
            let mut departure = Instant::now();
            if let Some(rate) = network.quality.bytes_per_second {
                data = &data[..data.len().min(BURST_BYTES)];
                departure = network.occupy_link(self.outgoing, data.len(), rate);
                self.sending = Some(Box::pin(sleep_until(departure)));
            }
            let segment = Segment::Data(Bytes::copy_from_slice(data));
            network.send_at(departure, self.outgoing, segment);
        }
        Poll::Ready(Ok(data.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        NETWORK.lock().send(self.outgoing, Segment::End);
        Poll::Ready(Ok(()))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        NETWORK.lock().send(self.outgoing, Segment::End);
    }
}
