//! A process that makes system calls on request (`worker.py`). The test process itself opens nothing in a mount.

use std::io::{BufRead, BufReader, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command};

use crate::check::model::{Outcome, Run};
use crate::long::TIMEOUT;

/// The result of a call as text, or the name of its errno.
pub(crate) type Reply = Result<String, String>;

pub(crate) struct Worker {
    child: Child,
    socket: BufReader<UnixStream>,
}

impl Worker {
    pub(crate) fn start() -> Self {
        let (ours, theirs) = UnixStream::pair().unwrap();
        ours.set_read_timeout(Some(TIMEOUT)).unwrap();
        let child = Command::new("python3")
            .args(["-I", "-c", include_str!("worker.py")])
            .stdin(OwnedFd::from(theirs.try_clone().unwrap()))
            .stdout(OwnedFd::from(theirs))
            .spawn()
            .expect("python3: run scripts/setup.sh");
        Self {
            child,
            socket: BufReader::new(ours),
        }
    }

    /// Closes all files and changes the working directory.
    pub(crate) fn enter(&mut self, dir: &Path) -> Reply {
        self.exchange(&format!("enter\t{}\n", dir.display()))
    }

    /// Panics when the call hangs.
    pub(crate) fn call(&mut self, request: &str) -> Reply {
        self.exchange(&(request.replace(' ', "\t") + "\n"))
    }

    fn exchange(&mut self, request: &str) -> Reply {
        self.socket.get_mut().write_all(request.as_bytes()).unwrap();
        let mut line = String::new();
        let read = self.socket.read_line(&mut line);
        assert!(
            matches!(read, Ok(1..)),
            "{request:?} does not return: {read:?}"
        );
        match line.strip_prefix("ok") {
            Some(result) => Ok(result.trim().to_owned()),
            None => Err(line.trim().to_owned()),
        }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        // A process that waits for a hanging mount ends only after the mount.
        if !std::thread::panicking() {
            let _ = self.child.wait();
        }
    }
}

/// Decodes a reply without a result.
pub(crate) fn done(_: &str) -> Outcome {
    Outcome::Done
}

/// Decodes the content in a reply.
pub(crate) fn runs(text: &str) -> Vec<Run> {
    let run = |word: &str| {
        let (value, count) = word.split_once(':').unwrap();
        (value.parse().unwrap(), count.parse().unwrap())
    };
    text.split_whitespace().map(run).collect()
}
