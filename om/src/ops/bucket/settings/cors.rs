//! Changes of the CORS rules of a bucket.

use ozone_proto::settings::Cors;

use super::Rules;

impl Rules for Cors {}
