//! Changes of the lifecycle rules of a bucket.

use ozone_proto::settings::Lifecycle;

use super::Rules;

impl Rules for Lifecycle {}
