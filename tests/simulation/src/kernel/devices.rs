//! Descriptors whose reads and writes the simulation serves.

use std::collections::BTreeMap;
use std::ffi::c_int;
use std::fs::File;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::{Arc, Mutex, MutexGuard};

/// A character device that transfers whole messages.
pub(crate) trait Device: Send + Sync {
    /// Waits for the next message. Returns `None` once the device is gone.
    fn read(&self) -> Option<Vec<u8>>;
    fn write(&self, message: Vec<u8>);
}

type Table = BTreeMap<c_int, Arc<dyn Device>>;

fn table() -> MutexGuard<'static, Table> {
    static TABLE: Mutex<Table> = Mutex::new(BTreeMap::new());
    TABLE.try_lock().expect("only one thread runs")
}

/// Returns a descriptor that supports `read`, `writev` and `close`.
pub(crate) fn open_device(device: Arc<dyn Device>) -> OwnedFd {
    // The real file only reserves the number.
    let file = File::open("/dev/null").expect("a free descriptor");
    table().insert(file.as_raw_fd(), device);
    file.into()
}

pub(super) fn find(file: c_int) -> Option<Arc<dyn Device>> {
    table().get(&file).cloned()
}

pub(super) fn remove(file: c_int) -> Option<Arc<dyn Device>> {
    table().remove(&file)
}
