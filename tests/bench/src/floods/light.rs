//! The light user. She starts requests at a fixed pace, so a stall delays all requests that fall into it.

use std::fs::File;
use std::thread::{self, Scope};
use std::time::{Duration, Instant};

use nix::unistd::{Uid, setfsuid};
use ozone_tests::content::write_durably;
use uuid::Uuid;

use super::heavy::wait_until;
use super::site::{ANN, SMALL, Site, call};
use crate::error::{BenchError, Result, io_error};

pub(super) const REQUESTS: usize = 100;
const INTERVAL: Duration = Duration::from_millis(50);
/// A request fails if it has no answer so long after the start of the last one.
const PATIENCE: Duration = Duration::from_secs(7);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Probe {
    Put,
    Get,
    Lock,
    Fsync,
}

pub(super) struct Latency {
    /// In milliseconds. An unanswered request counts with the time that it has waited.
    pub(super) p99: f64,
    pub(super) median: f64,
    pub(super) failures: Vec<String>,
}

impl Probe {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Put => "PUT",
            Self::Get => "GET",
            Self::Lock => "lock",
            Self::Fsync => "fsync",
        }
    }

    pub(super) fn needs_mount(self) -> bool {
        matches!(self, Self::Lock | Self::Fsync)
    }

    /// Changes the user of its thread.
    fn send(self, site: &Site) -> Result<()> {
        let name = Uuid::new_v4().to_string();
        let path = site.home(ANN).join(&name);
        if self.needs_mount() {
            setfsuid(Uid::from_raw(ANN));
        }
        match self {
            Self::Put => call(&site.ann, "PUT", &format!("/ann/{name}"), SMALL).map(drop),
            Self::Get => match call(&site.ann, "GET", "/ann/small", &[])? == SMALL {
                true => Ok(()),
                false => Err(BenchError::DataMismatch {
                    path: "/ann/small".into(),
                    block: 0,
                }),
            },
            Self::Lock => File::create(&path)
                .and_then(|file| file.lock())
                .map_err(io_error("lock", &path)),
            Self::Fsync => write_durably(&path, SMALL).map_err(io_error("write", &path)),
        }
    }

    /// Unanswered requests stay in `scope`, so a flood must end before the scope does.
    pub(super) fn measure<'scope>(
        self,
        site: &'scope Site,
        scope: &'scope Scope<'scope, '_>,
    ) -> Latency {
        let mut requests = Vec::new();
        for _ in 0..site.scale.count(REQUESTS) {
            let began = Instant::now();
            requests.push((
                began,
                scope.spawn(move || (self.send(site), began.elapsed())),
            ));
            thread::sleep(INTERVAL);
        }
        wait_until(PATIENCE, || requests.iter().all(|(_, it)| it.is_finished()));
        let (mut times, mut failures) = (Vec::new(), Vec::new());
        for (began, request) in requests {
            if let Some(Ok((outcome, time))) = request.is_finished().then(|| request.join()) {
                times.push(time);
                failures.extend(outcome.err().map(|error| error.to_string()));
            } else {
                times.push(began.elapsed());
                failures.push("no answer, so the percentile is a lower bound".to_owned());
            }
        }
        times.sort();
        let percentile = |n: usize| times[(times.len() * n).div_ceil(100) - 1].as_secs_f64() * 1e3;
        Latency {
            p99: percentile(99),
            median: percentile(50),
            failures,
        }
    }
}
