//! Multipart uploads were begun long ago, and neither completed nor aborted.

use super::{counted, time};
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Notice;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let stale = seen.om().into_iter().flat_map(|om| &om.uploads);
    stale
        .map(|uploads| {
            let name = uploads.bucket.rsplit('/').next().unwrap_or_default();
            Finding::new(Notice, format!("{} has {}", uploads.bucket, counted(uploads.count, "unfinished upload")))
                .about(&uploads.bucket)
                .cause(format!("an S3 client began a multipart upload {} ago, and has neither completed nor aborted it", time(uploads.oldest_age_ms)))
                .effect("the parts take space and quota, and no listing shows them, until a lifecycle rule aborts them, or without one until ozone.om.open.mpu.expire.threshold")
                .command(format!("aws s3api list-multipart-uploads --bucket {name}"))
        })
        .collect()
}
