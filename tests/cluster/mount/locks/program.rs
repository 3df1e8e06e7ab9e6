//! A process that has one file open and locks it on command (`program.py`).

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use nix::libc;
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use ozone_tests::signal::kill;
use ozone_tests::wait::wait_for;

/// After this time a test counts as hung.
pub(super) const TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) fn signal(pid: u32, signal: Signal) {
    kill(Pid::from_raw(pid.try_into().unwrap()), signal).unwrap();
}

pub(crate) fn wait_until(goal: &str, mut reached: impl FnMut() -> bool) {
    wait_for(TIMEOUT, || {
        reached()
            .then_some(())
            .ok_or_else(|| format!("expected: {goal}"))
    });
}

pub(crate) struct Program {
    child: Child,
    replies: Receiver<String>,
}

impl Program {
    /// Opens or creates the file for reading and writing.
    pub(crate) fn open(path: &Path) -> Self {
        Self::start(path, "start()")
    }

    pub(crate) fn start(path: &Path, first_command: &str) -> Self {
        let mut command = Command::new("python3");
        command.args(["-Sc", include_str!("program.py")]).arg(path);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let (sender, replies) = channel();
        std::thread::spawn(move || {
            lines
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(line))
        });
        let program = Self { child, replies };
        program.run(first_command);
        program
    }

    /// Like [`Program::open`], but leaves the path alone until the first command.
    pub(crate) fn at(path: &Path) -> Self {
        Self::start(path, "None")
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn send(&self, command: &str) {
        writeln!(self.child.stdin.as_ref().unwrap(), "{command}").unwrap();
    }

    #[track_caller]
    pub(crate) fn reply(&self) -> String {
        self.replies.recv_timeout(TIMEOUT).unwrap()
    }

    #[track_caller]
    pub(crate) fn eval(&self, command: &str) -> String {
        self.send(command);
        self.reply()
    }

    /// Runs a command that must succeed.
    #[track_caller]
    pub(crate) fn run(&self, command: &str) {
        assert_eq!(self.eval(command), "ok", "{command}");
    }

    /// Requests a write lock that is taken, and returns when the process is in the system call.
    pub(crate) fn block_on(&self, kind: &str) {
        self.send(&format!("lock('{kind}', 'write', wait=True)"));
        wait_until("the process blocks", || {
            self.assert_waiting();
            let call = std::fs::read_to_string(format!("/proc/{}/syscall", self.pid())).unwrap();
            matches!(
                call.split(' ').next().unwrap().parse(),
                Ok(libc::SYS_flock | libc::SYS_fcntl)
            )
        });
    }

    #[track_caller]
    pub(crate) fn assert_waiting(&self) {
        assert_eq!(self.replies.try_recv().ok(), None);
    }

    pub(crate) fn kill9(mut self) {
        self.child.kill().unwrap();
        wait_until("the process ends", || {
            self.child.try_wait().unwrap().is_some()
        });
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.child.kill();
        // After a failure its mount may be stopped, and its exit would wait for that.
        if !std::thread::panicking() {
            let _ = self.child.wait();
        }
    }
}
