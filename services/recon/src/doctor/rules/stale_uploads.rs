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
                .effect("the uploaded parts use space and quota, but do not appear in object listings. They stay until a lifecycle rule aborts the upload or, without such a rule, until ozone.om.open.mpu.expire.threshold has passed")
                .command(format!("aws s3api list-multipart-uploads --bucket {name}"))
        })
        .collect()
}
