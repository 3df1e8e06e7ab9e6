//! Changes of the versioning of a bucket.

use ozone_proto::settings::Versioning;

use super::Rules;

impl Rules for Versioning {}
