//! Runs scans of the whole database, one at a time. A scan can outlast any RPC timeout, so the client polls for its result.

use std::collections::VecDeque;
use std::sync::Arc;

use prost::Message;
use tokio::sync::Mutex;

use crate::error::{OmError, Result, refuse};

/// Number of finished scans whose results are kept.
const MAX_RESULTS: usize = 16;

struct FinishedScan {
    id: u64,
    /// The encoded reply, or the text of the error.
    result: Result<Vec<u8>, String>,
}

/// The results of recent scans. The running scan holds the lock.
#[derive(Default)]
pub struct FullScans(Arc<Mutex<VecDeque<FinishedScan>>>);

impl FullScans {
    /// Returns the result of the scan `id`, and runs `scan` on a blocking thread if there is none yet.
    ///
    /// A scan that has started continues when the future is dropped, and the next call with its id gets the result.
    pub async fn run<T: Message + Default>(
        &self,
        id: u64,
        scan: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let mut finished = self.0.clone().lock_owned().await;
        let job = ozone_kv::blocking(move || {
            if let Some(earlier) = finished.iter().find(|scan| scan.id == id) {
                return earlier.result.clone();
            }
            let result = scan().map(|reply| reply.encode_to_vec());
            let result = result.map_err(|error| error.message());
            finished.push_front(FinishedScan {
                id,
                result: result.clone(),
            });
            finished.truncate(MAX_RESULTS);
            result
        });
        let result = job.await.unwrap_or_else(|error| Err(error.to_string()));
        T::decode(&*result.map_err(OmError::Storage)?)
            .map_err(|_| refuse::invalid(format!("scan id {id} belongs to another request")))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn an_abandoned_scan_excludes_others_and_keeps_its_result() {
        let scans = FullScans::default();
        let (finish, gate) = std::sync::mpsc::channel::<u32>();
        let first = scans.run(1, move || Ok(gate.recv().unwrap()));
        assert!(first.now_or_never().is_none());
        assert!(scans.run(2, || Ok(20u32)).now_or_never().is_none());
        finish.send(10).unwrap();
        assert_eq!(scans.run(1, || Ok(11u32)).await.unwrap(), 10);
        assert_eq!(scans.run(2, || Ok(21u32)).await.unwrap(), 21);
    }
}
