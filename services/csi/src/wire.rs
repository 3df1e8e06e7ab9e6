//! The messages and services, generated from `protos/`.

#![allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic)]

tonic::include_proto!("csi.v1");

/// The kubelet's discovery of plugins.
pub mod registration {
    tonic::include_proto!("pluginregistration");
}
