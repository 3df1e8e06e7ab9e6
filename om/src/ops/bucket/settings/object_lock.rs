//! Changes of the object lock of a bucket.

use ozone_proto::settings::ObjectLock;

use super::Rules;

impl Rules for ObjectLock {}
