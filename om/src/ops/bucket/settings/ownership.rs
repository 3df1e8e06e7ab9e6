//! Changes of the object ownership of a bucket.

use ozone_proto::settings::Ownership;

use super::Rules;

impl Rules for Ownership {}
