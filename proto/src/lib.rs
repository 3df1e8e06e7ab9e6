//! The protobuf messages of the cluster, generated at build time from `protos/`.
//!
//! The `hadoop.*` packages have Apache Ozone's service names, field numbers and enum values. The `ozone.*` packages are
//! specific to this system.

#[allow(
    missing_docs,
    unreachable_pub,
    non_camel_case_types,
    clippy::all,
    clippy::pedantic,
    clippy::too_many_lines
)]
mod generated {
    pub mod hadoop {
        pub mod hdds {
            tonic::include_proto!("hadoop.hdds");
            pub mod datanode {
                tonic::include_proto!("hadoop.hdds.datanode");
            }
            pub mod block {
                tonic::include_proto!("hadoop.hdds.block");
            }
        }
        pub mod ozone {
            tonic::include_proto!("hadoop.ozone");
        }
    }
    pub mod ozone {
        pub mod backup {
            tonic::include_proto!("ozone.backup");
        }
        pub mod encryption {
            tonic::include_proto!("ozone.encryption");
        }
        pub mod epoch {
            tonic::include_proto!("ozone.epoch");
        }
        pub mod fsck {
            tonic::include_proto!("ozone.fsck");
        }
        pub mod identity {
            tonic::include_proto!("ozone.identity");
        }
        pub mod journal {
            tonic::include_proto!("ozone.journal");
        }
        pub mod local {
            tonic::include_proto!("ozone.local");
        }
        pub mod monitor {
            tonic::include_proto!("ozone.monitor");
        }
        pub mod namespace {
            tonic::include_proto!("ozone.namespace");
        }
        pub mod restore {
            tonic::include_proto!("ozone.restore");
        }
        pub mod sign_in {
            tonic::include_proto!("ozone.sign_in");
        }
        pub mod scm {
            tonic::include_proto!("ozone.scm");
        }
        pub mod settings {
            tonic::include_proto!("ozone.settings");
        }
        pub mod undelete {
            tonic::include_proto!("ozone.undelete");
        }
        pub mod virtual_block {
            tonic::include_proto!("ozone.virtual_block");
        }
        pub mod webhook {
            tonic::include_proto!("ozone.webhook");
        }
    }
}

pub mod acl_entry;
pub mod address;
pub mod bucket;
mod cluster_settings;
mod codec;
mod commit;
pub mod encryption;
pub mod facts;
mod framing;
pub mod fsck;
mod identities;
pub mod ids;
mod issuer_rule;
mod key_info;
pub mod latency;
mod object_lock;
mod quota;
pub mod ranges;
mod request_shape;
pub mod restore;
mod secret;
pub mod settings;
pub mod space;
mod verbs;
pub mod version;
pub mod virtual_block;

pub use generated::hadoop::hdds;
/// Client to OM (`hadoop.ozone`).
pub use generated::hadoop::ozone as om;
/// Backups of metadata.
pub use generated::ozone::backup;
/// The history of the OM's state.
pub use generated::ozone::epoch;
/// Groups, named policies and administrators.
pub use generated::ozone::identity;
/// The journals of buckets.
pub use generated::ozone::journal;
/// The short-circuit protocol between a client and a datanode on the same host.
pub use generated::ozone::local;
/// The reports of servers, and the OM's change feed.
pub use generated::ozone::monitor;
/// The OM's table rows and POSIX operations.
pub use generated::ozone::namespace;
/// The internal protocols of SCM and datanodes.
pub use generated::ozone::scm;
/// Issuers of OpenID Connect, and the exchange of their tokens.
pub use generated::ozone::sign_in;
/// The requests for deleted files.
pub use generated::ozone::undelete;
/// Webhooks, and the delivery of events to them.
pub use generated::ozone::webhook;
pub use request_shape::RequestShape;

/// The role with which a program asks for a key of its token's own user.
pub const OWN_ROLE: &str = "self";

/// Version of the protocol between clients and the OM. An OM serves newer clients too, except for unknown requests.
pub const CLIENT_VERSION: u32 = 10;
/// The oldest version that the OM serves over gRPC: that of release 0.6.0.
pub const OLDEST_CLIENT_VERSION: u32 = 9;

/// A fencing token that no stamp voids. Its change has no quota reserved.
pub const UNFENCED: u64 = u64::MAX;
/// The fencing token of a change that was buffered under a delegation. No stamp voids it.
pub const BUFFERED: u64 = UNFENCED - 1;

/// The name of the live tree in a snapshot diff. No snapshot can have it.
pub const LIVE_TREE: &str = ".";
