//! The thread that holds the open files.
//!
//! It has its own descriptor table. A child that inherited a file would flush it at `exec`, and so wait for the very
//! servers that it should start.

use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

use nix::sched::{CloneFlags, unshare};

use super::files::Files;

type Job = Box<dyn FnOnce(&mut Option<Files>) + Send>;

/// Runs jobs on the [`Files`], in order.
pub(super) struct User(Sender<Job>);

impl User {
    /// Must precede the cluster, because the thread keeps copies of all earlier descriptors.
    pub(super) fn spawn() -> Self {
        let (jobs, queued) = mpsc::channel::<Job>();
        thread::spawn(move || {
            unshare(CloneFlags::CLONE_FILES).unwrap();
            let mut files = None;
            queued.into_iter().for_each(|job| job(&mut files));
        });
        let user = Self(jobs);
        user.send(|_| ()).recv().unwrap();
        user
    }

    pub(super) fn create(&self, new: impl FnOnce() -> Files + Send + 'static) {
        self.send(|files| *files = Some(new())).recv().unwrap();
    }

    /// Returns the channel that reports the end of the job.
    pub(super) fn begin(&self, job: impl FnOnce(&mut Files) + Send + 'static) -> Receiver<()> {
        self.send(|files| job(files.as_mut().unwrap()))
    }

    pub(super) fn run(&self, job: impl FnOnce(&mut Files) + Send + 'static) {
        self.begin(job).recv().unwrap();
    }

    fn send(&self, job: impl FnOnce(&mut Option<Files>) + Send + 'static) -> Receiver<()> {
        let (finish, finished) = mpsc::channel();
        let job: Job = Box::new(move |files| {
            job(files);
            let _ = finish.send(());
        });
        self.0.send(job).unwrap();
        finished
    }
}
