//! Changes of the public access block of a bucket.

use ozone_proto::settings::PublicAccessBlock;

use super::Rules;

impl Rules for PublicAccessBlock {}
