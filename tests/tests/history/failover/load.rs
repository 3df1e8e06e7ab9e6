//! Ledger clients that work without a break, and the durations of their operations.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use ozone_tests::wait::wait_for;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::ledger::{Interface, Ledger};
use crate::TIMEOUT;

/// The time between the operations of one client. It leaves CPU time for the servers.
const THINK_TIME: Duration = Duration::from_millis(100);
/// A client has recovered from an event after this many operations.
const PROGRESS: usize = 4;

/// The start and the end of each operation.
type Times = Arc<Mutex<Vec<(Instant, Instant)>>>;

struct Running {
    name: String,
    times: Times,
    thread: JoinHandle<(Ledger, Interface)>,
}

#[derive(Default)]
pub(super) struct Load {
    clients: Vec<Running>,
    stop: Arc<AtomicBool>,
}

impl Load {
    /// Starts a client in the directory `name`. Its thread panics at the first wrong result.
    pub(super) fn add(&mut self, name: String, mut via: Interface, rng: &mut StdRng) {
        let (mut ledger, mut rng) = (Ledger::new(name.clone()), StdRng::from_rng(rng));
        let times = Times::default();
        let (stop, record) = (self.stop.clone(), times.clone());
        let work = move || {
            while !stop.load(Ordering::Relaxed) {
                let start = Instant::now();
                if let Err(error) = ledger.step(&mut via, &mut rng) {
                    let now = time::OffsetDateTime::now_utc().time();
                    panic!("at {now}, after {:?}: {error}", start.elapsed());
                }
                record.lock().unwrap().push((start, Instant::now()));
                thread::sleep(THINK_TIME);
            }
            (ledger, via)
        };
        let thread = thread::spawn(work);
        self.clients.push(Running {
            name,
            times,
            thread,
        });
    }

    /// Waits until every client has completed some operations that began after `since`.
    pub(super) fn await_progress(&self, since: Instant) {
        for Running {
            name,
            times,
            thread,
        } in &self.clients
        {
            wait_for(TIMEOUT, || {
                assert!(!thread.is_finished(), "the client {name} has failed");
                let times = times.lock().unwrap();
                match times.iter().rev().nth(PROGRESS - 1) {
                    Some((start, _)) if *start > since => Ok(()),
                    _ => Err(format!("the client {name} makes no progress")),
                }
            });
        }
    }

    /// The longest operation that has ended after `since`, and its client.
    pub(super) fn longest(&self, since: Instant) -> (Duration, &str) {
        let longest = self.clients.iter().filter_map(|client| {
            let times = client.times.lock().unwrap();
            let recent = times.iter().rev().take_while(|(_, end)| *end > since);
            let longest = recent.map(|(start, end)| *end - *start).max()?;
            Some((longest, client.name.as_str()))
        });
        longest.max().unwrap_or_default()
    }

    /// Stops the clients. Returns the number of their operations, and the state of each.
    pub(super) fn finish(mut self) -> (usize, Vec<(Ledger, Interface)>) {
        self.stop.store(true, Ordering::Relaxed);
        let mut operations = 0;
        let join = |client: Running| {
            let result = client
                .thread
                .join()
                .expect("a client without wrong results");
            operations += client.times.lock().unwrap().len();
            result
        };
        let clients = self.clients.drain(..).map(join).collect();
        (operations, clients)
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}
