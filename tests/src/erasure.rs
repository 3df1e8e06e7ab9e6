//! Clusters whose buckets are erasure-coded.

/// The default replication of such a cluster.
pub const SCHEME: &str = "rs-3-2-1024k";
/// Enough to write stripes after the loss of two.
pub const DATANODES: u16 = 7;

/// Whether `ERASURE_CODED` is set. Each cluster with the default replication then has [`SCHEME`] and [`DATANODES`].
pub fn is_default() -> bool {
    std::env::var_os("ERASURE_CODED").is_some()
}
