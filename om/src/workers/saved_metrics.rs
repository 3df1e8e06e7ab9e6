//! Writes the key count as JSON to the file `omMetrics` beside the database, for offline inspection. The OM never reads
//! the file.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_disk::{Disk, replace_file};
use ozone_kv::Keys;
use ozone_macros::boxed_async;
use tokio_util::sync::CancellationToken;

use crate::error::{OmError, Result};
use crate::replica::state::OmState;
use crate::store::rows::Rows;
use crate::tables;

pub const NAME: &str = "omMetrics";

/// Writes the file periodically.
#[derive(Clone)]
pub struct SavedMetrics {
    state: Arc<OmState>,
    disk: Arc<dyn Disk>,
    path: PathBuf,
    interval: Duration,
}

impl SavedMetrics {
    /// `dir` is the directory that contains the database.
    pub fn new(
        state: Arc<OmState>,
        (disk, dir): (Arc<dyn Disk>, &Path),
        interval: Duration,
    ) -> Self {
        Self {
            state,
            disk,
            path: dir.join(NAME),
            interval,
        }
    }

    /// Atomically replaces the file with the current count.
    pub async fn save(&self) -> Result<()> {
        let this = self.clone();
        ozone_kv::blocking(move || {
            let keys = count_keys(&*this.state.store()?)?;
            let text = serde_json::json!({ "numKeys": keys }).to_string();
            let written = replace_file(&*this.disk, &this.path, text.as_bytes());
            written.map_err(|e| OmError::Storage(format!("{}: {e}", this.path.display())))
        })
        .await
        .map_err(|e| OmError::Storage(e.to_string()))?
    }
}

/// Returns the number of names in all buckets. As in Apache Ozone, directories count as keys.
pub fn count_keys(rows: &impl Rows) -> Result<u64> {
    let mut keys = 0u64;
    tables::BUCKET.for_each(rows, Keys::all(), |_, bucket| {
        keys = keys.saturating_add(bucket.used_namespace);
        Ok(())
    })?;
    Ok(keys)
}

#[boxed_async]
impl Worker for SavedMetrics {
    fn name(&self) -> String {
        "saved-metrics".to_owned()
    }

    async fn work(&mut self, _gate: &CancellationToken) -> Result<Next, WorkError> {
        self.save().await?;
        Ok(Next::After(self.interval))
    }
}

#[cfg(test)]
mod tests {
    use ozone_disk::RealDisk;
    use ozone_om_schema::BucketKey;
    use ozone_proto::namespace::BucketRow;

    use super::*;

    #[tokio::test]
    async fn the_saved_key_count_covers_all_buckets() {
        let dir = tempfile::tempdir().unwrap();
        let state = Arc::new(OmState::open(dir.path(), 1).unwrap());
        let store = state.store().unwrap();
        let mut rows = store.overlay();
        for (name, used_namespace) in [("a", 3), ("b", 4)] {
            let bucket = BucketRow {
                version: 1,
                used_namespace,
                ..Default::default()
            };
            tables::BUCKET.put(&mut rows, &BucketKey::new("v", name), &bucket);
        }
        store.write(rows).unwrap();
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let metrics = SavedMetrics::new(state, (disk, dir.path()), Duration::from_secs(1));
        metrics.save().await.unwrap();
        let text = std::fs::read_to_string(dir.path().join("omMetrics")).unwrap();
        assert_eq!(text, r#"{"numKeys":7}"#);
    }
}
