//! The host: resources shared by all groups of a process.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::BoxFuture;
use parking_lot::RwLock;
use tonic::Status;
use uuid::Uuid;

use crate::group::Shared;
use crate::log::Flushers;
use crate::net::{Connections, RaftService, RaftServiceServer};
use crate::types::MemberId;
use crate::wire;
use crate::{Group, GroupConfig, HostConfig, Peer, RaftError, Result, StateMachine};

/// The groups of a process by id. The value is `None` while the group is being opened.
pub(crate) struct Registry {
    pub(crate) node_id: Uuid,
    groups: RwLock<HashMap<Uuid, Option<Arc<Group>>>>,
    /// Groups that failed to open or close. Peers must not conclude that this member has left them.
    broken: RwLock<HashSet<Uuid>>,
    /// Set once all existing groups are open. From then on, an unknown group is one that this member has left.
    complete: AtomicBool,
}

impl Registry {
    fn opened(&self, id: Uuid) -> Option<Arc<Group>> {
        self.groups.read().get(&id).cloned().flatten()
    }

    /// Returns the group that a message addresses. Fails if the message is for another process.
    pub(crate) fn route(&self, group: &[u8], to: &[u8]) -> Result<Arc<Group>, Status> {
        let (group, to) = (wire::read_id(group)?, wire::read_id(to)?);
        if to != self.node_id {
            let message = format!("request is for member {to}, but this is {}", self.node_id);
            return Err(Status::failed_precondition(message));
        }
        if let Some(opened) = self.opened(group) {
            return Ok(opened);
        }
        if self.broken.read().contains(&group) {
            let message = format!("group {group} cannot be opened here");
            return Err(Status::data_loss(message));
        }
        let message = format!("group {group} is not open here");
        Err(match self.complete.load(Ordering::Acquire) {
            true => Status::not_found(message),
            false => Status::unavailable(message),
        })
    }
}

/// How a group is closed on this member. Both modes keep the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseMode {
    /// The group will be reopened later.
    Pause,
    /// This member leaves the group. It may not know which entries are committed, so it applies the whole log. The
    /// state then includes every acknowledged command in that log and possibly uncommitted ones, which the state
    /// machine must tolerate.
    Abandon,
}

/// Runs all groups of one process.
pub struct RaftHost {
    registry: Arc<Registry>,
    connections: Arc<Connections>,
    flushers: Arc<Flushers>,
}

impl RaftHost {
    pub fn new(config: HostConfig) -> Result<Arc<Self>> {
        let HostConfig { node_id, connect } = config;
        Ok(Arc::new(Self {
            registry: Arc::new(Registry {
                node_id,
                groups: RwLock::default(),
                broken: RwLock::default(),
                complete: AtomicBool::new(false),
            }),
            connections: Arc::new(Connections::new(connect)),
            flushers: Arc::default(),
        }))
    }

    /// Returns this process's member id.
    pub fn node_id(&self) -> Uuid {
        self.registry.node_id
    }

    /// Returns the gRPC service for other members, to be added to a tonic router.
    pub fn service(self: &Arc<Self>) -> RaftServiceServer {
        RaftService::server(self.registry.clone())
    }

    /// Declares that all existing groups are open. From now on, the host reports an unknown group to peers as one that
    /// it has left.
    pub fn mark_all_groups_open(&self) {
        self.registry.complete.store(true, Ordering::Release);
    }

    /// Opens an existing group or joins a new one.
    pub fn open_group(
        self: &Arc<Self>,
        config: GroupConfig,
        machine: Arc<dyn StateMachine>,
    ) -> BoxFuture<'_, Result<Arc<Group>>> {
        Box::pin(async move {
            let id = config.group_id;
            match self.registry.groups.write().entry(id) {
                Entry::Occupied(_) => return Err(RaftError::AlreadyOpen(id)),
                Entry::Vacant(slot) => slot.insert(None),
            };
            let shared = Shared {
                me: MemberId(self.node_id()),
                connections: self.connections.clone(),
                flushers: self.flushers.clone(),
            };
            match Group::open(config, machine, shared).await {
                Ok(group) => {
                    let opened = Some(group.clone());
                    self.registry.groups.write().insert(id, opened);
                    self.registry.broken.write().remove(&id);
                    Ok(group)
                }
                Err(cause) => {
                    self.registry.broken.write().insert(id);
                    self.registry.groups.write().remove(&id);
                    Err(cause)
                }
            }
        })
    }

    /// Overrides a member's address in all groups until the process exits. Logs keep the address with which the member
    /// joined.
    pub fn relocate(&self, peer: Peer) {
        self.connections.relocate(peer);
    }

    /// Returns `peer` with its latest known address.
    pub fn locate(&self, peer: &Peer) -> Peer {
        self.connections.locate(peer)
    }

    /// Returns the group if it is open.
    pub fn group(&self, id: Uuid) -> Option<Arc<Group>> {
        self.registry.opened(id)
    }

    /// Returns the ids of the open groups.
    pub fn group_ids(&self) -> Vec<Uuid> {
        let groups = self.registry.groups.read();
        groups
            .iter()
            .filter(|(_, opened)| opened.is_some())
            .map(|(id, _)| *id)
            .collect()
    }

    /// Stops a group on this member and flushes its state machine. Does nothing if the group is not open.
    pub fn close_group(&self, id: Uuid, end: CloseMode) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let Some(group) = self.registry.opened(id) else {
                return Ok(());
            };
            let flushed = group.close(end == CloseMode::Abandon).await;
            if end == CloseMode::Abandon && flushed.is_err() {
                self.registry.broken.write().insert(id);
            }
            self.registry.groups.write().remove(&id);
            match end {
                CloseMode::Pause => Ok(()),
                CloseMode::Abandon => flushed,
            }
        })
    }

    /// Stops all groups.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.registry.complete.store(false, Ordering::Release);
            let closing = self
                .group_ids()
                .into_iter()
                .map(|id| self.close_group(id, CloseMode::Pause));
            for closed in futures::future::join_all(closing).await {
                if let Err(cause) = closed {
                    tracing::error!(%cause, "cannot close Raft group");
                }
            }
        })
    }
}
