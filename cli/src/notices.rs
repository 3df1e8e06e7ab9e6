//! Tells the user of a command, on stderr, which servers it waits for.

use std::collections::HashMap;
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use ozone_common::terminal::printable;
use ozone_common::waiting::{Observer, Pending};
use tokio::time::Instant;

/// Pacing: a shorter wait gets no notice.
const DELAY: Duration = Duration::from_secs(2);
/// Pacing of the notices with one subject.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);
/// Pacing.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

static USES_LOG: AtomicBool = AtomicBool::new(false);

/// Prints notices until it is dropped.
pub(crate) struct Notices {
    _stop: Sender<()>,
}

impl Notices {
    /// Turns all later notices of this process into log records.
    pub(crate) fn use_log() {
        USES_LOG.store(true, Ordering::Relaxed);
    }

    pub(crate) fn start() -> Self {
        let (observer, (_stop, stopped)) = (Observer::start(), channel());
        let print = move || {
            let mut recent = Recent::default();
            while stopped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                // Locked first, so that a notice never follows the error that has ended its wait.
                let mut stderr = std::io::stderr().lock();
                for line in recent.due(observer.pending(), Instant::now()) {
                    if USES_LOG.load(Ordering::Relaxed) {
                        tracing::warn!("{}", line.trim_end());
                        continue;
                    }
                    // A closed stderr must not fail the command.
                    let _ = stderr.write_all(line.as_bytes());
                }
            }
        };
        // A thread, because stderr may block. The command also works without it.
        let _ = std::thread::Builder::new()
            .name("notices".into())
            .spawn(print);
        Self { _stop }
    }
}

/// The subjects of recent notices, with their times.
#[derive(Default)]
struct Recent(HashMap<String, Instant>);

impl Recent {
    fn due(&mut self, waits: Vec<Pending>, now: Instant) -> Vec<String> {
        self.0.retain(|_, at| now < *at + REPEAT_INTERVAL);
        let mut lines = Vec::new();
        for Pending {
            subject,
            reason,
            since,
        } in waits
        {
            if now < since + DELAY || self.0.contains_key(&subject) {
                continue;
            }
            let reason = reason.map(|it| format!(": {it}")).unwrap_or_default();
            let seconds = (now - since).as_secs();
            let line = format!("ozone: waiting for {subject} ({seconds} s){reason}");
            lines.push(printable(&line) + "\n");
            self.0.insert(subject, now);
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_with_one_subject_share_a_notice_after_two_seconds_and_then_every_ten() {
        let (since, mut recent) = (Instant::now(), Recent::default());
        let wait = Pending {
            subject: "SCM".into(),
            reason: Some("down".into()),
            since,
        };
        let at = |seconds| recent.due(vec![wait.clone(); 3], since + Duration::from_secs(seconds));
        assert_eq!(
            (0..20).flat_map(at).collect::<String>(),
            "ozone: waiting for SCM (2 s): down\nozone: waiting for SCM (12 s): down\n"
        );
    }
}
