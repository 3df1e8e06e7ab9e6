//! Ledger clients in threads, and the durations of their operations.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use ozone_tests::wait::wait_for;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::ledger::{Interface, Ledger};
use crate::long::TIMEOUT;

/// The time between the operations of one client. It leaves CPU time for the servers.
const THINK_TIME: Duration = Duration::from_millis(100);
/// A client has recovered from an event after this many operations.
const PROGRESS: usize = 3;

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
    resting: Arc<AtomicBool>,
}

impl Load {
    /// Starts a client in the directory `name`. Its thread panics at the first wrong result.
    pub(super) fn add(&mut self, name: String, mut via: Interface, rng: &mut StdRng) {
        let (mut ledger, mut rng) = (Ledger::new(name.clone()), StdRng::from_rng(rng));
        let times = Times::default();
        let (stop, resting, record) = (self.stop.clone(), self.resting.clone(), times.clone());
        let work = move || {
            while !stop.load(Ordering::Relaxed) {
                thread::sleep(THINK_TIME);
                if resting.load(Ordering::Relaxed) {
                    continue;
                }
                let start = Instant::now();
                if let Err(error) = ledger.step(&mut via, &mut rng) {
                    let now = time::OffsetDateTime::now_utc().time();
                    panic!("at {now}, after {:?}: {error}", start.elapsed());
                }
                record.lock().unwrap().push((start, Instant::now()));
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

    /// Resting clients start no operations.
    pub(super) fn set_resting(&self, resting: bool) {
        self.resting.store(resting, Ordering::Relaxed);
    }

    /// Waits until every client has completed some operations that began after `since`.
    pub(super) fn await_progress(&self, since: Instant) {
        wait_for(TIMEOUT, || {
            for client in &self.clients {
                assert!(
                    !client.thread.is_finished(),
                    "the client {} has failed",
                    client.name
                );
            }
            self.clients.iter().try_for_each(|client| {
                let times = client.times.lock().unwrap();
                match times.iter().rev().nth(PROGRESS - 1) {
                    Some((start, _)) if *start > since => Ok(()),
                    _ => Err(format!("the client {} makes no progress", client.name)),
                }
            })
        });
    }

    /// The longest operation of each client that has ended after `since`, with the client's name.
    pub(super) fn pauses(&self, since: Instant) -> Vec<(Duration, &str)> {
        let pauses = self.clients.iter().filter_map(|client| {
            let times = client.times.lock().unwrap();
            let recent = times.iter().rev().take_while(|(_, end)| *end > since);
            let longest = recent.map(|(start, end)| *end - *start).max()?;
            Some((longest, client.name.as_str()))
        });
        pauses.collect()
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
