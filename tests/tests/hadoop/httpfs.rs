//! The WebHDFS gateway.
