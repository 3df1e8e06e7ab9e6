//! Clusters whose buckets are erasure-coded.

/// The default replication of such a cluster.
pub const SCHEME: &str = "rs-3-2-1024k";
/// Enough to write stripes after the loss of two.
pub const DATANODES: u16 = 7;

/// Whether `ERASURE_CODED` is set. [`SCHEME`] and [`DATANODES`] then replace three copies in each cluster.
pub fn is_default() -> bool {
    std::env::var_os("ERASURE_CODED").is_some()
}

/// Makes data cold at once, so that conversions race with the test.
pub const SHORT_DELAY: (&str, &str) = ("ozone.om.conversion.delay", "1s");
