//! The exclusive sizes in `snapshot info` and `list`, which are the figures of a dry run of the deletion.

use ozone_client::objects::{BucketName, Objects};
use ozone_client::wire::om::SnapshotInfo;

use super::view::SnapshotView;

/// The requests that one command spends on sizes. Each reads a bounded number of rows.
const MAX_PAGES: usize = 100;

/// Measures the snapshots of a bucket within [`MAX_PAGES`].
pub(super) struct Sizes<'a> {
    objects: &'a Objects,
    bucket: BucketName<'a>,
    pages_each: usize,
    snapshots_left: usize,
}

impl<'a> Sizes<'a> {
    pub(super) fn of_one(objects: &'a Objects, bucket: BucketName<'a>) -> Self {
        Self {
            objects,
            bucket,
            pages_each: MAX_PAGES,
            snapshots_left: 1,
        }
    }

    pub(super) fn of_listing(objects: &'a Objects, bucket: BucketName<'a>) -> Self {
        Self {
            objects,
            bucket,
            pages_each: 1,
            snapshots_left: MAX_PAGES,
        }
    }

    /// Keeps the lower bounds of `info` if the snapshot is too large, or the caller does not own the bucket.
    pub(super) async fn describe(&mut self, info: SnapshotInfo) -> SnapshotView {
        let mut freed = None;
        if self.snapshots_left > 0 {
            self.snapshots_left -= 1;
            let measured =
                self.objects
                    .measure_snapshot_now(self.bucket, info.name(), self.pages_each);
            match measured.await {
                Ok(Some(sum)) => freed = Some(sum),
                // The snapshot was deleted after the listing.
                Err(error) if error.is_not_found() => {}
                Ok(None) | Err(_) => self.snapshots_left = 0,
            }
        }
        SnapshotView::new(info, freed)
    }
}
