//! Lets datanodes register a few at a time after a restart of SCM. All their full reports together would take
//! gigabytes of memory, and most of them would time out.

use std::collections::HashMap;
use std::time::Duration;

use ozone_common::ids::DatanodeId;

use crate::lock::Mutex;

const CONCURRENT: usize = 16;
/// After this time, a datanode that has not registered gives way to another.
const VALIDITY: Duration = Duration::from_secs(10);

/// The monotonic time of each open invitation.
#[derive(Debug, Default)]
pub(crate) struct Invitations(Mutex<HashMap<DatanodeId, Duration>>);

impl Invitations {
    /// Returns whether the datanode may register now.
    pub(crate) fn invite(&self, node: DatanodeId, now: Duration) -> bool {
        let mut open = self.0.lock();
        open.retain(|_, since| now < *since + VALIDITY);
        if open.len() < CONCURRENT {
            open.entry(node).or_insert(now);
        }
        open.contains_key(&node)
    }

    pub(crate) fn end(&self, node: DatanodeId) {
        self.0.lock().remove(&node);
    }
}
