//! A client of root for the tests of a shared cluster.

use ozone_tests::Cluster;
use ozone_tests::s3::{S3, endpoint};
use ozone_tests::shell::parse_key;

/// Creates a further key of root. [`S3::of`] would fail, because the OM returns the secret of a user only once.
pub(crate) fn client_of_root(cluster: &Cluster) -> S3 {
    let [id, secret] = parse_key(&cluster.succeed(&["s3", "createkey", "-u", "root"]));
    S3 {
        endpoint: endpoint(cluster),
        id,
        secret,
    }
}
