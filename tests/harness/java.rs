//! A JVM with Apache Ozone's published client, in which a test calls any method by its name.
//!
//! Arguments are a JSON array, and take the types of the parameters. A string also fits `Path`, `URI`, `Text`,
//! `AclEntry` and enums, a number `FsPermission`, an array `List`, and an object `Map<String, String>`. Pass `byte[]`
//! with [`bytes`], and other objects with [`Object::handle`].
//!
//! In results, collections and iterators become arrays, and other objects their getters: a `FileStatus` is
//! `{"path": "ofs://…", "len": 3, "directory": false, …}`. Steps that need Java code are static methods of a class in
//! `tests/java/client`. `JAVA_LOGLEVEL=DEBUG` shows the client's log.

use std::collections::HashMap;
use std::fmt;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::cluster::send_signal;

const CALL_TIMEOUT: Duration = Duration::from_secs(600);
const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts");

/// Returns `scripts/java.sh run SET`. The caller adds flags of the JVM, a class and its arguments.
pub fn java(set: &str) -> Command {
    let mut command = Command::new(format!("{SCRIPTS}/java.sh"));
    command.args(["run", set]);
    command
}

/// Like `java("client")`, with the further jar that `webhdfs://` needs.
pub fn webhdfs_client() -> Command {
    let mut command = java("client");
    command.env("WITH_JARS", "webhdfs");
    command
}

/// Returns Python with the packages of `tests/conformance/requirements.txt`.
pub fn python() -> Command {
    Command::new(format!("{SCRIPTS}/python.sh"))
}

/// Encodes a `byte[]` argument.
pub fn bytes(content: &[u8]) -> Value {
    json!({ "$bytes": BASE64_STANDARD.encode(content) })
}

/// Decodes a `byte[]` result.
pub fn to_bytes(result: &Value) -> Vec<u8> {
    let text = result.as_str().expect("a byte array");
    BASE64_STANDARD.decode(text).expect("base64")
}

/// An exception that a method has thrown.
#[derive(Clone)]
pub struct Exception {
    /// The name of its class, without the package.
    pub class: String,
    /// Its message.
    pub message: String,
    /// The stack trace, with the classes and messages of all causes.
    pub trace: String,
}

impl fmt::Debug for Exception {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.trace)
    }
}

/// The callers that wait for a reply, by request id. `None` after the JVM has exited.
type Callers = Mutex<Option<HashMap<u64, mpsc::Sender<Value>>>>;

struct Process {
    child: Mutex<Child>,
    pid: u32,
    callers: Arc<Callers>,
    next_id: AtomicU64,
}

impl Process {
    fn exchange(&self, mut request: Value) -> Value {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        request["id"] = id.into();
        let (sender, reply) = mpsc::channel();
        let mut callers = self.callers.lock().unwrap();
        callers.as_mut().expect("the JVM runs").insert(id, sender);
        drop(callers);
        let line = format!("{request}\n");
        let mut child = self.child.lock().unwrap();
        let sent = child.stdin.as_mut().unwrap().write_all(line.as_bytes());
        drop(child);
        sent.expect("the JVM runs");
        let reply = reply.recv_timeout(CALL_TIMEOUT);
        reply.unwrap_or_else(|e| panic!("the JVM did not reply to {}: {e}", request["method"]))
    }

    fn kill9(&self) {
        let mut child = self.child.lock().unwrap();
        let _ = child.kill();
        let _ = child.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill9();
    }
}

fn deliver_replies(stdout: ChildStdout, callers: &Callers) {
    for line in BufReader::new(stdout).lines().map_while(Result::ok) {
        let reply: Value = serde_json::from_str(&line).unwrap_or_default();
        let Some(id) = reply["id"].as_u64() else {
            eprintln!("{line}");
            continue;
        };
        let caller = callers.lock().unwrap().as_mut().unwrap().remove(&id);
        // The caller may have timed out.
        let _ = caller.expect("one reply per request").send(reply);
    }
    *callers.lock().unwrap() = None;
}

/// A JVM, and the user that calls it. Threads may call concurrently. The process is killed when its last object is dropped.
#[derive(Clone)]
pub struct Jvm {
    process: Arc<Process>,
    user: Value,
}

impl Jvm {
    /// Starts a JVM in the network namespace of this thread, and does not wait for it.
    pub fn start() -> Self {
        Self::start_with(&mut java("client"))
    }

    /// Like [`start`](Self::start), from `java("client")` with further variables or flags.
    pub fn start_with(command: &mut Command) -> Self {
        command.arg("Driver");
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("scripts/java.sh starts");
        let stdout = child.stdout.take().expect("a pipe");
        let callers = Arc::new(Mutex::new(Some(HashMap::new())));
        let process = Arc::new(Process {
            pid: child.id(),
            child: Mutex::new(child),
            callers: Arc::clone(&callers),
            next_id: AtomicU64::new(0),
        });
        std::thread::spawn(move || deliver_replies(stdout, &callers));
        let user = Value::Null;
        Self { process, user }
    }

    /// Returns the same JVM for another user, with simple authentication.
    pub fn as_user(&self, name: &str) -> Self {
        let users = self.class("org.apache.hadoop.security.UserGroupInformation");
        self.as_ugi(&users.object("createRemoteUser", json!([name])))
    }

    /// Returns the same JVM, with each call inside `doAs` of a `UserGroupInformation`.
    pub fn as_ugi(&self, ugi: &Object) -> Self {
        Self {
            process: Arc::clone(&self.process),
            user: ugi.handle(),
        }
    }

    /// Returns a class, for its static methods and for its constructors, which are named `new`.
    pub fn class(&self, name: &str) -> Object {
        Object {
            jvm: self.clone(),
            target: name.into(),
        }
    }

    /// Sends a signal, such as SIGSTOP.
    pub fn signal(&self, signal: Signal) {
        send_signal(self.process.pid, signal);
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill9(&self) {
        self.process.kill9();
    }
}

/// An object or a class in a [`Jvm`]. Dropping it closes nothing.
#[derive(Clone)]
pub struct Object {
    jvm: Jvm,
    target: Value,
}

impl fmt::Debug for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.target)
    }
}

impl Object {
    /// Its JVM, with the user that created it.
    pub fn jvm(&self) -> &Jvm {
        &self.jvm
    }

    /// Returns this object as an argument.
    pub fn handle(&self) -> Value {
        self.target.clone()
    }

    /// Calls a method that must succeed, and returns a copy of its result.
    #[track_caller]
    pub fn call(&self, method: &str, args: Value) -> Value {
        self.try_call(method, args).expect(method)
    }

    /// Calls a method that must throw.
    #[track_caller]
    pub fn throws(&self, method: &str, args: Value) -> Exception {
        self.try_object(method, args).expect_err(method)
    }

    /// Calls a method that must succeed, and keeps its result in the JVM.
    #[track_caller]
    pub fn object(&self, method: &str, args: Value) -> Self {
        self.try_object(method, args).expect(method)
    }

    /// Like [`call`](Self::call), but returns an exception.
    pub fn try_call(&self, method: &str, args: Value) -> Result<Value, Exception> {
        self.invoke(method, args, false)
    }

    /// Like [`object`](Self::object), but returns an exception.
    pub fn try_object(&self, method: &str, args: Value) -> Result<Self, Exception> {
        let target = self.invoke(method, args, true)?;
        let jvm = self.jvm.clone();
        Ok(Self { jvm, target })
    }

    fn invoke(&self, method: &str, args: Value, keep: bool) -> Result<Value, Exception> {
        let mut request =
            json!({ "target": self.target, "user": self.jvm.user, "method": method, "keep": keep });
        request["args"] = args;
        let mut reply = self.jvm.process.exchange(request);
        if let Some(value) = reply.get_mut("value") {
            return Ok(value.take());
        }
        let text = |key: &str| reply[key].as_str().unwrap_or_default().to_owned();
        assert!(reply["misuse"].is_null(), "{}", text("misuse"));
        Err(Exception {
            class: text("class"),
            message: text("message"),
            trace: text("trace"),
        })
    }
}
