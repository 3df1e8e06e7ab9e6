//! Datanode management: liveness ([`health`], [`uptime`]), reports ([`registry`], [`report_order`]) and
//! [`commands`]. Except for datanode identities and their [`absence`], this is soft state that is rebuilt from reports.

mod absence;
pub(crate) mod commands;
mod disks;
pub(crate) mod health;
pub(crate) mod identity;
mod invitations;
pub(crate) mod registry;
pub(crate) mod report_order;
pub(crate) mod uptime;
mod view;

pub(crate) use absence::{Absence, OperationalState, is_decommission, is_maintenance};
pub(crate) use commands::{CommandKey, NodeCommand};
pub(crate) use health::Health;
pub(crate) use invitations::Invitations;
pub(crate) use registry::{Nodes, Registration};
pub(crate) use view::NodeView;
