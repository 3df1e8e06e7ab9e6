//! Data that awaits conversion survives fewer failures than the redundancy of its files promises.

use ozone_model::Redundancy;
use ozone_proto::namespace::{Conversion, PendingConversion};

use super::{counted, quoted, size};
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Notice;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let of_bucket = |(bucket, conversion): (&str, &Conversion)| {
        Vec::from_iter(
            conversion
                .pending
                .iter()
                .filter_map(|it| finding(bucket, it)),
        )
    };
    seen.conversions().flat_map(of_bucket).collect()
}

fn survives(redundancy: Redundancy) -> u64 {
    (redundancy.nodes() - redundancy.min_readable()) as u64
}

fn finding(bucket: &str, pending: &PendingConversion) -> Option<Finding> {
    let [from, to] = [pending.from?, pending.to?].map(|it| Redundancy::of_row(Some(it)));
    (survives(from) < survives(to)).then(|| {
        let problem = format!(
            "{} in {bucket} survive the loss of {}, not of {}",
            size(pending.bytes),
            counted(survives(from), "datanode"),
            survives(to)
        );
        Finding::new(Notice, problem)
            .about(bucket)
            .cause(format!(
                "this data is stored as {from}, and has not yet been converted to {to}"
            ))
            .effect("the data tolerates fewer failures until it is converted. New data is converted after ozone.om.conversion.delay")
            .command(format!("ozone admin compact {}", quoted(bucket)))
    })
}
