//! The soft state of all datanodes: health, storage reports and command queues.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use ozone_common::ids::DatanodeId;
use ozone_model::DiskClass;
use ozone_placement::{Location, Map, Place, Rules};
use ozone_proto::address::CLIENT_PORT;
use ozone_proto::hdds::DatanodeDetailsProto;
use ozone_proto::monitor::DatanodeReport;
use ozone_proto::scm::{Command, RegisterRequest, StorageReport};
use ozone_proto::space::{Room, Space};

use super::commands::CommandQueue;
use super::disks::Disks;
use super::health::HealthTimeouts;
use super::identity::{Claim, Process, is_replaced, mark_replaced};
use super::report_order::ReportSequence;
use super::uptime::Uptime;
use super::{CommandKey, Health, NodeCommand, NodeView, OperationalState};
use crate::lock::{Mutex, Rank, RwLock};

/// Maximum number of commands per heartbeat response.
const COMMANDS_PER_HEARTBEAT: usize = 200;

/// The parts of a registration that the registry stores.
#[derive(Debug, Clone)]
pub(crate) struct Registration {
    pub(crate) details: DatanodeDetailsProto,
    pub(crate) machine: String,
    pub(crate) incarnation: u64,
    pub(crate) layout_version: u32,
    pub(crate) storage: Vec<StorageReport>,
}

/// A datanode's state as shown to operators.
#[derive(Debug, Clone)]
pub(crate) struct NodeStatus {
    pub(crate) details: Arc<DatanodeDetailsProto>,
    pub(crate) machine: String,
    pub(crate) health: Health,
    pub(crate) storage: Vec<StorageReport>,
    pub(crate) last_heartbeat: Duration,
    /// Whether the datanode has sent a heartbeat since SCM started.
    pub(crate) heard: bool,
    pub(crate) report: Option<DatanodeReport>,
    pub(crate) clock_offset_ms: i64,
}

#[derive(Debug)]
struct Node {
    details: Arc<DatanodeDetailsProto>,
    /// Empty until it registers. It is not stored, because it changes with each boot.
    machine: String,
    place: Place,
    /// Monotonic time of the last heartbeat, or of the creation of this entry.
    last_heartbeat: Duration,
    /// Monotonic time of the registration, if there was one since SCM started.
    registered: Option<Duration>,
    process: Option<Process>,
    /// The last process that has claimed this UUID from another address.
    contender: Option<Process>,
    health: Health,
    layout_version: u32,
    disks: Disks,
    /// The report in its last heartbeat, and its time minus SCM's then.
    report: Option<(Option<DatanodeReport>, i64)>,
    queue: CommandQueue,
    report_sequence: Arc<Mutex<ReportSequence>>,
}

#[derive(Debug)]
pub(crate) struct Nodes {
    health_timeouts: HealthTimeouts,
    state: RwLock<RegistryState>,
    next_command: AtomicI64,
}

#[derive(Debug)]
struct RegistryState {
    nodes: HashMap<DatanodeId, Node>,
    uptime: Uptime,
    /// Whether two datanodes may have come to share an address.
    addresses_changed: bool,
}

impl RegistryState {
    /// A request can precede the first tick after a pause of SCM.
    fn silence(&self, node: &Node, now: Duration) -> Duration {
        now.saturating_sub(node.last_heartbeat + self.uptime.pause_before(now))
    }

    fn is_silent(&self, node: &Node, timeouts: HealthTimeouts, now: Duration) -> bool {
        // A datanode may have a longer interval than SCM, such as during a change of that setting.
        let report = node.report.as_ref().and_then(|(report, _)| report.as_ref());
        let own = Duration::from_millis(report.map_or(0, |it| it.heartbeat_interval_ms));
        node.health != Health::Healthy || self.silence(node, now) > timeouts.silent.max(own * 3)
    }

    /// Marks the datanodes that have been silent since another one started at their address.
    fn find_replaced(&mut self) {
        let mut newest = HashMap::new();
        for (id, node) in &self.nodes {
            if let (Some(address), Some(process)) =
                (node.details.address(CLIENT_PORT), node.process)
            {
                let entry = newest.entry(address).or_insert((process.since, *id));
                *entry = (process.since, *id).max(*entry);
            }
        }
        for (id, node) in &mut self.nodes {
            if let Some((since, successor)) = node
                .details
                .address(CLIENT_PORT)
                .and_then(|at| newest.get(&at))
                && successor != id
                && (node.process.is_none() || node.last_heartbeat < *since)
                && !is_replaced(&node.details)
            {
                tracing::warn!(datanode = %id, %successor, "another datanode has taken this one's address: its replicas count as lost");
                mark_replaced(Arc::make_mut(&mut node.details));
            }
        }
    }

    /// Records that SCM is running. After a pause of SCM, extends all heartbeat deadlines by its length.
    fn tick(&mut self, now: Duration) {
        let pause = self.uptime.tick(now);
        if pause.is_zero() {
            return;
        }
        tracing::warn!(
            ?pause,
            "SCM was paused: extending the heartbeat timeouts of all datanodes"
        );
        for node in self.nodes.values_mut() {
            node.last_heartbeat = (node.last_heartbeat + pause).min(now);
            node.registered = node.registered.map(|at| (at + pause).min(now));
        }
    }
}

impl Nodes {
    /// Creates an empty registry. Command ids start at `first_command`, so that acknowledgements from before a restart
    /// do not match new commands.
    pub(crate) fn new(health_timeouts: HealthTimeouts, first_command: i64, uptime: Uptime) -> Self {
        Self {
            health_timeouts,
            state: RwLock::new(RegistryState {
                nodes: HashMap::new(),
                uptime,
                addresses_changed: false,
            }),
            next_command: AtomicI64::new(first_command),
        }
    }

    /// Returns SCM's uptime, excluding pauses.
    pub(crate) fn uptime(&self, now: Duration) -> Duration {
        self.state.read().uptime.uptime(now)
    }

    /// Adds a datanode as unregistered unless it is present, and starts its heartbeat timeout at `now`. Returns its
    /// report sequence.
    pub(crate) fn track(
        &self,
        id: DatanodeId,
        details: &DatanodeDetailsProto,
        now: Duration,
    ) -> Arc<Mutex<ReportSequence>> {
        let mut state = self.state.write();
        state.addresses_changed = true;
        let node = state.nodes.entry(id).or_insert_with(|| Node {
            details: Arc::new(details.clone()),
            machine: String::new(),
            place: Location::of(details, "").place(),
            last_heartbeat: now,
            registered: None,
            process: None,
            contender: None,
            health: Health::Healthy,
            layout_version: 0,
            disks: Disks::default(),
            report: None,
            queue: CommandQueue::default(),
            report_sequence: Arc::new(Mutex::ranked(Rank::Report, ReportSequence::default())),
        });
        node.report_sequence.clone()
    }

    /// Returns a datanode's report sequence. The caller locks it while applying a report.
    pub(crate) fn report_sequence(&self, id: DatanodeId) -> Option<Arc<Mutex<ReportSequence>>> {
        let state = self.state.read();
        state
            .nodes
            .get(&id)
            .map(|node| node.report_sequence.clone())
    }

    /// Decides whether a process may register as the datanode `id`. `interval` is the default heartbeat interval.
    pub(crate) fn claim(
        &self,
        id: DatanodeId,
        request: &RegisterRequest,
        interval: Duration,
        now: Duration,
    ) -> Claim {
        let mut state = self.state.write();
        let Some(node) = state
            .nodes
            .get_mut(&id)
            .filter(|node| node.registered.is_some())
        else {
            return Claim::Granted;
        };
        let claimed = request
            .datanode
            .as_ref()
            .and_then(|it| it.address(CLIENT_PORT));
        let Some(address) = node
            .details
            .address(CLIENT_PORT)
            .filter(|held| Some(held) != claimed.as_ref())
        else {
            return Claim::Granted;
        };
        let report = node.report.as_ref().and_then(|(report, _)| report.as_ref());
        let interval = report.map_or(interval, |it| {
            Duration::from_millis(it.heartbeat_interval_ms)
        });
        let contender = Process::seen(node.contender, request.incarnation, now);
        node.contender = Some(contender);
        contender.claim(address, node.last_heartbeat, interval, now)
    }

    /// Marks a datanode as registered and healthy, and resets its command queue.
    pub(crate) fn register(&self, id: DatanodeId, registration: Registration, now: Duration) {
        let Registration {
            details,
            machine,
            incarnation,
            layout_version,
            storage,
        } = registration;
        self.track(id, &details, now);
        let mut state = self.state.write();
        state.tick(now);
        state.addresses_changed = true;
        if let Some(node) = state.nodes.get_mut(&id) {
            node.process = Some(Process::seen(node.process, incarnation, now));
            node.place = Location::of(&details, &machine).place();
            (node.details, node.machine) = (Arc::new(details), machine);
            node.layout_version = layout_version;
            node.registered = Some(now);
            node.last_heartbeat = now;
            node.health = Health::Healthy;
            node.disks = Disks::default();
            node.disks.set(storage);
            node.queue.reset();
        }
    }

    /// Records a heartbeat. Returns `None` if the datanode must register first, otherwise whether it was stale.
    pub(crate) fn heartbeat(&self, id: DatanodeId, now: Duration) -> Option<bool> {
        let mut state = self.state.write();
        state.tick(now);
        let known = state.nodes.get_mut(&id);
        let node = known.filter(|node| node.registered.is_some())?;
        // The reports of a dead datanode were discarded, so it must register with a full report.
        if node.health == Health::Dead {
            return None;
        }
        node.last_heartbeat = now;
        let returned = node.health != Health::Healthy;
        if returned {
            node.disks.await_replicas();
        }
        node.health = Health::Healthy;
        Some(returned)
    }

    /// Keeps the disks in a heartbeat, if it names any. Must precede the replicas of that heartbeat.
    pub(crate) fn set_disks(&self, id: DatanodeId, storage: Vec<StorageReport>) {
        if !storage.is_empty()
            && let Some(node) = self.state.write().nodes.get_mut(&id)
        {
            node.disks.set(storage);
        }
    }

    /// Records that the replicas of a registration or a heartbeat are applied.
    pub(crate) fn record_replicas(&self, id: DatanodeId) {
        if let Some(node) = self.state.write().nodes.get_mut(&id) {
            node.disks.record_replicas();
        }
    }

    /// Restarts the timeouts of a datanode that waits for its turn to register.
    pub(crate) fn keep_waiting(&self, id: DatanodeId, now: Duration) {
        let mut state = self.state.write();
        if let Some(node) = state
            .nodes
            .get_mut(&id)
            .filter(|it| it.health != Health::Dead)
        {
            node.last_heartbeat = now;
        }
    }

    /// Keeps the report in a heartbeat that has arrived at `wall_ms`.
    pub(crate) fn set_report(&self, id: DatanodeId, report: Option<DatanodeReport>, wall_ms: u64) {
        let server = report.as_ref().and_then(|report| report.server.as_ref());
        let offset = server.map_or(0, |server| {
            server.wall_ms.wrapping_sub(wall_ms).cast_signed()
        });
        if let Some(node) = self.state.write().nodes.get_mut(&id) {
            node.report = Some((report, offset));
        }
    }

    /// Lets a datanode count as dead until it registers again.
    pub(crate) fn give_up(&self, id: DatanodeId) {
        if let Some(node) = self.state.write().nodes.get_mut(&id) {
            mark_replaced(Arc::make_mut(&mut node.details));
        }
    }

    /// Recomputes the health of all datanodes and returns the changes.
    pub(crate) fn refresh(&self, now: Duration) -> Vec<(DatanodeId, Health)> {
        let mut changed = Vec::new();
        let mut state = self.state.write();
        state.tick(now);
        if std::mem::take(&mut state.addresses_changed) {
            state.find_replaced();
        }
        for (id, node) in &mut state.nodes {
            let health = if is_replaced(&node.details) {
                Health::Dead
            } else {
                self.health_timeouts
                    .health_after(now.saturating_sub(node.last_heartbeat))
            };
            if health != node.health {
                node.health = health;
                changed.push((*id, health));
                if health == Health::Dead {
                    node.queue.reset();
                }
            }
        }
        changed
    }

    /// Prepares for a new term as the leader. Drops the commands of earlier terms, whose reasons may no longer hold.
    ///
    /// If all datanodes seem silent, this SCM was probably cut off from them. Their timeouts then start again.
    pub(crate) fn begin_term(&self, now: Duration) {
        let mut state = self.state.write();
        let all = || state.nodes.values();
        let cut_off = all().all(|node| state.is_silent(node, self.health_timeouts, now));
        // A cut that has left one datanode healthy cannot explain a stale one.
        let is_long = all().all(|node| node.health != Health::Healthy);
        for node in state.nodes.values_mut() {
            node.queue.reset();
            if cut_off && (is_long || node.health == Health::Healthy) && !is_replaced(&node.details)
            {
                node.registered = node.registered.filter(|_| node.health != Health::Dead);
                (node.last_heartbeat, node.health) = (now, Health::Healthy);
            }
        }
    }

    /// Queues a command. Returns false if the datanode is unknown or dead, or if the command is a duplicate.
    pub(crate) fn queue_command(
        &self,
        id: DatanodeId,
        command: NodeCommand,
        now: Duration,
    ) -> bool {
        let mut state = self.state.write();
        let node = state
            .nodes
            .get_mut(&id)
            .filter(|node| node.health != Health::Dead);
        node.is_some_and(|node| node.queue.push(command, now))
    }

    /// Allows a sent command to be repeated from time `at`.
    pub(crate) fn allow_repeat(&self, id: DatanodeId, key: CommandKey, at: Duration) {
        if let Some(node) = self.state.write().nodes.get_mut(&id) {
            node.queue.allow_repeat(key, at);
        }
    }

    /// Dequeues the commands for one heartbeat response.
    pub(crate) fn take_commands(&self, id: DatanodeId, now: Duration) -> Vec<Command> {
        let mut state = self.state.write();
        let Some(node) = state.nodes.get_mut(&id) else {
            return Vec::new();
        };
        let next = || self.next_command.fetch_add(1, Ordering::Relaxed);
        node.queue.take(COMMANDS_PER_HEARTBEAT, now, next)
    }

    /// Returns the key of a command that was recently sent to a datanode.
    pub(crate) fn command_key(&self, id: DatanodeId, command: i64) -> Option<CommandKey> {
        self.state.read().nodes.get(&id)?.queue.command_key(command)
    }

    /// Returns the keys of a datanode's commands that may still take effect.
    pub(crate) fn pending_commands(&self, id: DatanodeId, now: Duration) -> Vec<CommandKey> {
        let state = self.state.read();
        let node = state.nodes.get(&id);
        node.map_or_else(Vec::new, |node| node.queue.pending(now).collect())
    }

    /// Returns the report in a datanode's last heartbeat, and its monotonic time.
    pub(crate) fn last_report(&self, id: DatanodeId) -> Option<(DatanodeReport, Duration)> {
        let state = self.state.read();
        let node = state.nodes.get(&id)?;
        Some((node.report.as_ref()?.0.clone()?, node.last_heartbeat))
    }

    /// Returns the number of queued commands for a datanode.
    pub(crate) fn queued(&self, id: DatanodeId) -> usize {
        self.state
            .read()
            .nodes
            .get(&id)
            .map_or(0, |node| node.queue.len())
    }

    /// Returns the time since a datanode registered, or `None` if it has not registered since SCM started.
    pub(crate) fn age(&self, id: DatanodeId, now: Duration) -> Option<Duration> {
        let registered = self.state.read().nodes.get(&id)?.registered?;
        Some(now.saturating_sub(registered))
    }

    pub(crate) fn view(&self, id: DatanodeId) -> Option<NodeView> {
        self.state.read().nodes.get(&id).map(|node| view(id, node))
    }

    /// Returns all datanodes in id order.
    pub(crate) fn views(&self) -> Vec<NodeView> {
        let state = self.state.read();
        let mut views: Vec<_> = state
            .nodes
            .iter()
            .map(|(id, node)| view(*id, node))
            .collect();
        views.sort_by_key(|view| view.id);
        views
    }

    /// Returns the number of registered datanodes that are not dead.
    pub(crate) fn registered(&self) -> usize {
        let state = self.state.read();
        let alive = |node: &&Node| node.registered.is_some() && node.health != Health::Dead;
        state.nodes.values().filter(alive).count()
    }

    /// Returns the id, details and layout version of each datanode that is registered and not dead, or replaced.
    pub(crate) fn registrations(&self) -> Vec<(DatanodeId, Arc<DatanodeDetailsProto>, u32)> {
        let state = self.state.read();
        let alive = |node: &Node| node.registered.is_some() && node.health != Health::Dead;
        let alive = state
            .nodes
            .iter()
            .filter(|(_, node)| alive(node) || is_replaced(&node.details));
        alive
            .map(|(id, node)| (*id, node.details.clone(), node.layout_version))
            .collect()
    }

    pub(crate) fn details(&self, id: DatanodeId) -> Option<Arc<DatanodeDetailsProto>> {
        self.state
            .read()
            .nodes
            .get(&id)
            .map(|node| node.details.clone())
    }

    /// Returns the room on a datanode's best disk. A new datanode reports no disks until it has formatted them.
    pub(crate) fn room(&self, id: DatanodeId) -> Room {
        let state = self.state.read();
        let room = state.nodes.get(&id).and_then(|node| node.disks.room());
        room.unwrap_or(Room::Low)
    }

    /// Returns the free bytes of a datanode's disks that are not full, in one class or in all.
    pub(crate) fn free(&self, id: DatanodeId, class: Option<DiskClass>) -> u64 {
        let state = self.state.read();
        let counted = DiskClass::ALL
            .into_iter()
            .filter(|it| class.is_none_or(|class| class == *it));
        let free = counted.filter_map(|class| Some(state.nodes.get(&id)?.disks.free(class)));
        free.fold(0, u64::saturating_add)
    }

    /// Returns the map of the datanodes that are not dead and not `leaving`.
    pub(crate) fn map(&self, earlier: Rules, leaving: &HashSet<DatanodeId>) -> Map {
        let state = self.state.read();
        let staying = state
            .nodes
            .iter()
            .filter(|(id, node)| node.health != Health::Dead && !leaving.contains(id));
        let copies = Vec::from_iter(staying.map(|(id, node)| {
            (
                *id,
                Location::of(&node.details, &node.machine),
                node.disks.reports().to_vec(),
            )
        }));
        // Heartbeats must not wait for the rules.
        drop(state);
        let datanodes = copies
            .iter()
            .map(|(id, location, disks)| ozone_placement::Datanode {
                id: *id,
                location: location.clone(),
                disks,
            });
        Map::after(earlier, datanodes.collect())
    }

    /// Returns the free bytes of a datanode's best disk, which limit the size of a new replica.
    pub(crate) fn largest_free(&self, id: DatanodeId) -> u64 {
        let state = self.state.read();
        let free = state.nodes.get(&id).and_then(|it| it.disks.largest_free());
        free.unwrap_or(0)
    }

    /// Whether a datanode reports disks, none has failed, and SCM has applied the report of their replicas.
    pub(crate) fn has_all_disks(&self, id: DatanodeId) -> bool {
        let state = self.state.read();
        let node = state.nodes.get(&id);
        node.is_some_and(|node| node.disks.is_complete())
    }

    /// Returns a datanode that is not dead, and whose software lacks a capability.
    pub(crate) fn find_without(&self, has: impl Fn(&DatanodeReport) -> bool) -> Option<DatanodeId> {
        let is_old = |node: &Node| {
            let heard = node.report.as_ref().filter(|_| node.health != Health::Dead);
            heard.is_some_and(|(report, _)| !report.as_ref().is_some_and(&has))
        };
        let state = self.state.read();
        state
            .nodes
            .iter()
            .find(|(_, node)| is_old(node))
            .map(|(id, _)| *id)
    }

    /// Returns the time since a datanode's last heartbeat, without pauses of SCM.
    pub(crate) fn silence(&self, id: DatanodeId, now: Duration) -> Option<Duration> {
        let state = self.state.read();
        Some(state.silence(state.nodes.get(&id)?, now))
    }

    /// Whether a datanode is down: it has missed a few heartbeats, or is stale, dead or unknown.
    pub(crate) fn is_silent(&self, id: DatanodeId, now: Duration) -> bool {
        let state = self.state.read();
        let node = state.nodes.get(&id);
        node.is_none_or(|node| state.is_silent(node, self.health_timeouts, now))
    }

    /// Returns the lowest number of working disks among these datanodes.
    pub(crate) fn fewest_disks(&self, ids: &[DatanodeId]) -> usize {
        let state = self.state.read();
        let known = ids.iter().filter_map(|id| state.nodes.get(id));
        known.map(|node| node.disks.working()).min().unwrap_or(0)
    }

    /// Returns the total space of the datanodes that are `counted` and not dead.
    pub(crate) fn space(&self, counted: impl Fn(DatanodeId) -> bool) -> Space {
        let state = self.state.read();
        let all = state.nodes.iter();
        let alive = all.filter(|(id, node)| node.health != Health::Dead && counted(**id));
        Space::of(alive.flat_map(|(_, node)| node.disks.reports()))
    }

    /// Returns the status of all datanodes in id order.
    pub(crate) fn status(&self) -> Vec<(DatanodeId, NodeStatus)> {
        let state = self.state.read();
        let mut status: Vec<_> = state
            .nodes
            .iter()
            .map(|(id, node)| {
                let status = NodeStatus {
                    details: node.details.clone(),
                    machine: node.machine.clone(),
                    health: node.health,
                    storage: node.disks.reports().to_vec(),
                    last_heartbeat: node.last_heartbeat,
                    heard: node.report.is_some(),
                    report: node.report.as_ref().and_then(|(report, _)| report.clone()),
                    clock_offset_ms: node.report.as_ref().map_or(0, |(_, offset)| *offset),
                };
                (*id, status)
            })
            .collect();
        status.sort_by_key(|(id, _)| *id);
        status
    }
}

fn view(id: DatanodeId, node: &Node) -> NodeView {
    NodeView {
        id,
        health: node.health,
        registered: node.registered.is_some(),
        remaining: node.disks.remaining(),
        place: node.place,
        has_room: DiskClass::ALL.map(|it| node.disks.free(it) > 0),
        state: if is_replaced(&node.details) {
            OperationalState::Decommissioned
        } else {
            OperationalState::InService
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{details, node_id};

    fn nodes() -> Nodes {
        let health_timeouts = HealthTimeouts {
            silent: Duration::from_secs(2),
            stale: Duration::from_secs(5),
            dead: Duration::from_secs(10),
        };
        Nodes::new(
            health_timeouts,
            100,
            Uptime::new(Duration::ZERO, Duration::from_secs(10)),
        )
    }

    fn register(nodes: &Nodes, n: u128, storage: Vec<StorageReport>, now: Duration) {
        let registration = Registration {
            details: details(n),
            machine: String::new(),
            incarnation: 1,
            layout_version: 1,
            storage,
        };
        nodes.register(node_id(n), registration, now);
    }

    fn disk(capacity: u64, failed: bool) -> StorageReport {
        StorageReport {
            capacity,
            used: 1,
            remaining: capacity - 1,
            failed,
            ..StorageReport::default()
        }
    }

    #[test]
    fn neither_a_pause_nor_the_isolation_of_a_new_leader_makes_a_datanode_silent() {
        let (nodes, at) = (nodes(), Duration::from_secs);
        let silent = |now| [1, 2].map(|n| nodes.is_silent(node_id(n), at(now)));
        register(&nodes, 1, Vec::new(), at(0));
        register(&nodes, 2, Vec::new(), at(3));
        assert_eq!(silent(60), [true, false], "paused");
        nodes.begin_term(at(4));
        assert_eq!(silent(4), [true, false]);
        assert_eq!(silent(6), [true, true]);
        nodes.begin_term(at(6));
        assert_eq!(silent(6), [false, false]);
    }

    #[test]
    fn a_disk_counts_only_while_its_replicas_are_known() {
        let (nodes, id) = (nodes(), node_id(1));
        let assert_counts_after_replicas = || {
            assert!(!nodes.has_all_disks(id));
            nodes.record_replicas(id);
            assert!(nodes.has_all_disks(id));
        };
        for _ in 0..2 {
            register(&nodes, 1, vec![disk(9, false)], Duration::ZERO);
            assert_counts_after_replicas();
        }
        nodes.set_disks(id, vec![disk(8, false)]);
        assert!(nodes.has_all_disks(id));
        nodes.set_disks(id, vec![disk(9, true)]);
        assert!(!nodes.has_all_disks(id));
        nodes.record_replicas(id);
        nodes.set_disks(id, vec![disk(9, false)]);
        assert_counts_after_replicas();
        let silence = [2, 4, 5].map(|at| nodes.refresh(Duration::from_secs(at)));
        assert_eq!(silence.concat(), [(id, Health::Stale)]);
        nodes.heartbeat(id, Duration::from_secs(6));
        assert_counts_after_replicas();
    }

    #[test]
    fn scm_pause_extends_heartbeat_timeouts() {
        let nodes = nodes();
        let at = Duration::from_secs;
        register(&nodes, 1, vec![], at(0));
        register(&nodes, 2, vec![], at(0));
        assert!(nodes.refresh(at(2)).is_empty());
        // Either a health check or a heartbeat may be the first to run after a pause.
        assert!(nodes.refresh(at(60)).is_empty());
        assert_eq!(nodes.age(node_id(1), at(60)), Some(at(2)));
        assert_eq!(nodes.heartbeat(node_id(1), at(90)), Some(false));
        assert!(nodes.refresh(at(91)).is_empty());
        assert_eq!(nodes.uptime(at(91)), at(3));
        // After the pause, heartbeat timeouts run again.
        assert_eq!(nodes.refresh(at(93)), [(node_id(2), Health::Stale)]);
    }

    #[test]
    fn datanode_turns_stale_recovers_and_dies_by_heartbeat_age() {
        let nodes = nodes();
        let at = Duration::from_secs;
        register(&nodes, 1, vec![], at(0));
        assert!(nodes.refresh(at(4)).is_empty());
        assert_eq!(nodes.refresh(at(5)), [(node_id(1), Health::Stale)]);
        assert_eq!(nodes.heartbeat(node_id(1), at(6)), Some(true));
        assert_eq!(nodes.heartbeat(node_id(1), at(6)), Some(false));
        assert_eq!(nodes.refresh(at(16)), [(node_id(1), Health::Dead)]);
        assert_eq!(nodes.registered(), 0);
    }

    #[test]
    fn unknown_expected_and_dead_datanodes_have_to_register() {
        let nodes = nodes();
        let at = Duration::from_secs;
        assert_eq!(nodes.heartbeat(node_id(1), at(0)), None);
        nodes.track(node_id(1), &details(1), at(0));
        assert_eq!(nodes.heartbeat(node_id(1), at(0)), None);
        assert_eq!(nodes.refresh(at(10)), [(node_id(1), Health::Dead)]);
        register(&nodes, 1, vec![], at(11));
        assert!(nodes.views()[0].is_usable());
        nodes.refresh(at(21));
        assert_eq!(nodes.heartbeat(node_id(1), at(22)), None);
    }

    #[test]
    fn a_new_leader_restarts_the_timeouts_only_if_all_datanodes_are_silent() {
        let nodes = nodes();
        let at = Duration::from_secs;
        register(&nodes, 1, vec![], at(0));
        register(&nodes, 2, vec![], at(9));
        assert_eq!(nodes.refresh(at(10)), [(node_id(1), Health::Dead)]);
        nodes.begin_term(at(10));
        assert_eq!(nodes.views()[0].health, Health::Dead);
        assert_eq!(nodes.refresh(at(19)), [(node_id(2), Health::Dead)]);
        nodes.begin_term(at(19));
        assert!(nodes.refresh(at(20)).is_empty());
        assert!(
            nodes
                .views()
                .iter()
                .all(|node| node.health == Health::Healthy)
        );
        assert_eq!(nodes.heartbeat(node_id(1), at(20)), None);
    }

    #[test]
    fn failed_disks_and_dead_datanodes_hold_no_space() {
        let nodes = nodes();
        let disks = vec![disk(100, false), disk(1000, true)];
        register(&nodes, 1, disks, Duration::ZERO);
        assert_eq!(nodes.space(|_| true).capacity, 100);
        assert_eq!(nodes.space(|_| true).remaining, 99);
        nodes.refresh(Duration::from_secs(10));
        assert_eq!(nodes.space(|_| true), Space::default());
    }
}
