//! Threads that send blocking invalidations to the kernel, isolated from the rest of the process.
//!
//! An invalidation waits for a page lock or a directory lock, whose holder may be a system call that waits for this
//! mount. If the process is killed then, the thread stays in the kernel until that call ends. Each thread therefore has
//! a private descriptor table that holds only a clone of the FUSE device, from which no request is read. All other
//! descriptors close when the other threads exit, which frees ports and locks and wakes the
//! guard or the [reaper](crate::mount::reaper).

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, mpsc};
use std::{io, thread};

use nix::libc;
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::SigSet;
use parking_lot::{Condvar, Mutex};

use crate::kernel::invalidator::locked_pages::MAX_BLOCKED;

/// Further jobs queue up while this many threads are blocked.
const MAX_THREADS: usize = 2 * MAX_BLOCKED;
const MAX_IDLE_THREADS: usize = 2;
/// In bytes.
const STACK_SIZE: usize = 128 << 10;

/// A job must use no descriptor except the device. It must not wake a task either, because that uses one.
type Job = Box<dyn FnOnce(&File) + Send>;

#[derive(Default)]
struct State {
    jobs: VecDeque<Job>,
    threads: usize,
    idle: usize,
    ended: bool,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    due: Condvar,
}

/// The notification thread pool of one mount.
pub(crate) struct NotifyThreads {
    shared: Arc<Shared>,
    device: Arc<File>,
}

nix::ioctl_read!(fuse_dev_ioc_clone, 229, 0, u32);

/// Opens another FUSE device on the connection of `session`.
pub(crate) fn clone_device(session: impl AsFd) -> io::Result<File> {
    let device = OpenOptions::new()
        .read(true)
        .write(true)
        .open("/dev/fuse")?;
    let mut source = session.as_fd().as_raw_fd().cast_unsigned();
    // SAFETY: the ioctl only reads `source`, a descriptor that stays open while `session` is borrowed.
    #[allow(unsafe_code)]
    let cloned = unsafe { fuse_dev_ioc_clone(device.as_raw_fd(), &raw mut source) };
    cloned?;
    Ok(device)
}

impl NotifyThreads {
    /// Starts the first thread for the connection of `session`.
    pub(crate) fn start(session: impl AsFd) -> io::Result<Self> {
        let notify_threads = Self {
            shared: Arc::default(),
            device: Arc::new(clone_device(session)?),
        };
        notify_threads.shared.state.lock().threads += 1;
        notify_threads.spawn()?;
        Ok(notify_threads)
    }

    /// The device for other threads, for notifications that cannot block.
    pub(crate) fn shared_device(&self) -> &File {
        &self.device
    }

    /// Runs `jobs` concurrently, and waits for their results. The panic of a job continues in the caller, because a
    /// notification thread can neither log it nor wake the supervisor.
    pub(crate) fn run_all<T, J>(&self, jobs: impl IntoIterator<Item = J>) -> Vec<T>
    where
        T: Send + 'static,
        J: FnOnce(&File) -> T + Send + 'static,
    {
        let (sender, outcomes) = mpsc::channel();
        for job in jobs {
            let sender = sender.clone();
            self.run(move |device| {
                // The receiver is gone only after the panic of another job.
                let _ = sender.send(catch_unwind(AssertUnwindSafe(|| job(device))));
            });
        }
        drop(sender);
        outcomes
            .into_iter()
            .map(|outcome| outcome.unwrap_or_else(|panic| resume_unwind(panic)))
            .collect()
    }

    /// Runs `job` concurrently with all other jobs, on a new thread if none is idle.
    fn run(&self, job: impl FnOnce(&File) + Send + 'static) {
        let mut state = self.shared.state.lock();
        state.jobs.push_back(Box::new(job));
        if state.idle >= state.jobs.len() || state.threads >= MAX_THREADS {
            self.shared.due.notify_one();
            return;
        }
        state.threads += 1;
        drop(state);
        if let Err(error) = self.spawn() {
            // At least one thread exists, and will run the job later.
            tracing::warn!(%error, "cannot start another notification thread: invalidations may be delayed");
        }
    }

    /// Starts a thread that the caller has already counted. Returns once it has its private descriptor table.
    fn spawn(&self) -> io::Result<()> {
        let (shared, source) = (self.shared.clone(), self.device.clone());
        let (started, startup) = mpsc::channel();
        let thread = move || {
            // Signal handlers write to a descriptor in the table of the process.
            let masked = SigSet::all().thread_block();
            let device = masked
                .map_err(io::Error::from)
                .and_then(|()| isolate_device(&source));
            // This thread must not hold the last reference: it would close the descriptor in the wrong table.
            drop(source);
            let failed = device.as_ref().err().map(io::Error::kind);
            let _ = started.send(failed);
            match device {
                Ok(device) => work(&shared, &device),
                Err(_) => shared.state.lock().threads -= 1,
            }
        };
        let builder = thread::Builder::new()
            .name("fuse-notify".to_owned())
            .stack_size(STACK_SIZE);
        if let Err(error) = builder.spawn(thread) {
            self.shared.state.lock().threads -= 1;
            return Err(error);
        }
        match startup.recv() {
            Ok(None) => Ok(()),
            Ok(Some(kind)) => Err(kind.into()),
            Err(_) => Err(io::Error::other(
                "the notification thread exited during startup",
            )),
        }
    }
}

impl Drop for NotifyThreads {
    fn drop(&mut self) {
        self.shared.state.lock().ended = true;
        self.shared.due.notify_all();
    }
}

/// Gives the calling thread a private descriptor table that holds only `device`.
fn isolate_device(device: &File) -> io::Result<File> {
    if let Err(errno) = unshare(CloneFlags::CLONE_FILES) {
        tracing::warn!(%errno, "cannot unshare the descriptor table: kill -9 may leave a hung mount");
        return device.try_clone();
    }
    let own: OwnedFd = device.as_fd().try_clone_to_owned()?;
    let number = own.as_raw_fd().cast_unsigned();
    let others = [(0, number.checked_sub(1)), (number + 1, Some(u32::MAX))];
    for (first, last) in others {
        let Some(last) = last else { continue };
        // SAFETY: the table is private to this thread, which owns only `own` in it. The owners of the other descriptors
        // use the table of the process.
        #[allow(unsafe_code)]
        let closed = unsafe { libc::syscall(libc::SYS_close_range, first, last, 0) };
        if closed != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(own.into())
}

fn work(shared: &Shared, device: &File) {
    let mut state = shared.state.lock();
    loop {
        if let Some(job) = state.jobs.pop_front() {
            drop(state);
            job(device);
            state = shared.state.lock();
        } else if state.ended || state.idle >= MAX_IDLE_THREADS {
            state.threads -= 1;
            return;
        } else {
            state.idle += 1;
            shared.due.wait(&mut state);
            state.idle -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use ozone_common::supervisor::panic_message;

    use super::*;

    #[test]
    fn the_panic_of_a_job_continues_in_its_caller() {
        let threads = NotifyThreads {
            shared: Arc::default(),
            device: Arc::new(File::open("/dev/null").unwrap()),
        };
        let faulty = |_: &File| -> u8 { panic!("a fault") };
        let panic = catch_unwind(AssertUnwindSafe(|| threads.run_all([faulty]))).unwrap_err();
        assert_eq!(panic_message(&*panic), "a fault");
        assert_eq!(threads.run_all([|_: &File| 7u8]), [7u8]);
    }
}
