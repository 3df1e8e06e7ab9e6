//! Hadoop RPC at the OM.
