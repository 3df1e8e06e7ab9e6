//! The zones, racks, machines and disks of a cluster.

use std::collections::HashMap;
use std::hash::{Hash, Hasher};

use ozone_common::ids::DatanodeId;
use ozone_model::{DiskClass, Redundancy, StoragePolicy};
use ozone_proto::hdds::block::UsableSpace;
use ozone_proto::scm::StorageReport;
use ozone_proto::space::{Room, Space};

use crate::rule::SHAPES;
use crate::supply::Tree;
use crate::{Level, Location, Place, Rule, Rules};

/// A limit below that which survives the loss of a domain must keep this share of the space of the next higher limit.
const SHARE_FOR_MORE_THAN_SURVIVAL: f64 = 0.4;
/// A limit above it must keep this share of the space without a limit.
const SHARE_FOR_LESS_THAN_SURVIVAL: f64 = 0.8;

/// A new limit needs room for this multiple of the data.
const MARGIN: f64 = 1.1;

/// A datanode as it has reported itself.
#[derive(Debug, Clone)]
pub struct Datanode<'a> {
    pub id: DatanodeId,
    pub location: Location,
    pub disks: &'a [StorageReport],
}

/// A datanode on the map.
#[derive(Debug, Clone)]
pub struct Node {
    pub id: DatanodeId,
    pub location: Location,
    pub place: Place,
    /// By class. Of a filesystem that several disks share, each has an equal part.
    space: [Space; 2],
    /// By class, that of the best disk.
    room: [Room; 2],
    disks: [usize; 2],
    /// A new datanode reports no disks until it has formatted them, and after a start of SCM none has reported yet.
    has_reported: bool,
    /// Whether a disk has data of the other class.
    has_spill: bool,
}

impl Node {
    /// Returns the space of its disks of one class, or of all.
    pub fn space(&self, class: Option<DiskClass>) -> Space {
        class.map_or(self.space[0] + self.space[1], |it| self.space[it as usize])
    }

    /// Returns the sum of [`Self::space`].
    pub fn total(nodes: &[Self], class: Option<DiskClass>) -> Space {
        let spaces = nodes.iter().map(|it| it.space(class));
        spaces.fold(Space::default(), |sum, it| sum + it)
    }

    /// Returns the room on its best disk of one class, or of all.
    pub fn room(&self, class: Option<DiskClass>) -> Room {
        class.map_or(self.room[0].max(self.room[1]), |it| self.room[it as usize])
    }

    /// Whether it is known to have no room.
    pub fn is_full(&self, class: Option<DiskClass>) -> bool {
        self.has_reported && self.room(class) == Room::Full
    }
}

/// The space for files of one [`StoragePolicy`]. Sizes are bytes of files, unless they say otherwise.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usable {
    pub capacity: u64,
    pub used: u64,
    /// The bytes that can still be stored under the rule.
    pub available: u64,
    /// The free bytes of disks that would be left after that.
    pub stranded: u64,
}

/// The datanodes that stay in a cluster, also those that are down for a while.
#[derive(Debug, Clone, Default)]
pub struct Map {
    /// In the order of their locations.
    nodes: Vec<Node>,
    positions: HashMap<DatanodeId, usize>,
    pub(crate) tree: Tree,
    rules: Rules,
}

impl Map {
    /// Derives the rules. A datanode without a working disk is on the map, and has no space.
    pub fn new(datanodes: Vec<Datanode<'_>>) -> Self {
        Self::after(Rules::default(), datanodes)
    }

    /// Like [`Self::new`]. A limit below the `earlier` one needs a margin of space, or its own copies would end it.
    pub fn after(earlier: Rules, datanodes: Vec<Datanode<'_>>) -> Self {
        let mut sharers = HashMap::<&str, u64>::new();
        for disk in datanodes
            .iter()
            .flat_map(|it| it.disks)
            .filter(|it| is_in_service(it))
        {
            *sharers.entry(&disk.filesystem).or_default() += 1;
        }
        sharers.remove("");
        let mut nodes = Vec::from_iter(datanodes.iter().map(|it| node(it, &sharers)));
        nodes.sort_by(|a, b| (&a.location, a.id).cmp(&(&b.location, b.id)));
        let mut map = Self {
            positions: nodes
                .iter()
                .enumerate()
                .map(|(at, it)| (it.id, at))
                .collect(),
            tree: Tree::new(&Vec::from_iter(nodes.iter().map(|it| it.place))),
            nodes,
            rules: Rules::default(),
        };
        map.rules = Rules(std::array::from_fn(|at| {
            Some(map.widest_rule(SHAPES[at], earlier.0[at]))
        }));
        map
    }

    /// Returns the tightest limits that are worth the space which they strand, from the zones down.
    ///
    /// The limit that survives the loss of a domain is worth any space, so a larger host never makes the data less safe. But
    /// the data must fit: the first host of a second hall cannot hold a copy of everything.
    fn widest_rule(&self, (width, readable): (usize, usize), earlier: Option<Rule>) -> Rule {
        let sizes = self.each(|it| it.space(None).attainable());
        let data = self.each(|it| it.space(None).used).iter().sum::<f64>() / width as f64;
        let (mut rule, tolerance) = (Rule::unlimited(width), width - readable);
        for level in Level::ALL {
            let unlimited = self.tree.storable(rule, &sizes);
            let mut looser = unlimited;
            for limit in (1..width).rev() {
                let storable = self.tree.storable(rule.with_limit(level, limit), &sizes);
                let least = match limit.cmp(&tolerance) {
                    std::cmp::Ordering::Less => SHARE_FOR_MORE_THAN_SURVIVAL * looser,
                    std::cmp::Ordering::Equal => 0.0,
                    std::cmp::Ordering::Greater => SHARE_FOR_LESS_THAN_SURVIVAL * unlimited,
                };
                let is_new = earlier.is_some_and(|it| limit < it.limit(level));
                let needed = if is_new { MARGIN * data } else { data };
                if storable == 0.0 || storable < needed.min(unlimited) {
                    break;
                } else if storable >= least {
                    rule = rule.with_limit(level, limit);
                } else if limit < tolerance {
                    break;
                }
                looser = storable;
            }
        }
        rule
    }

    pub(crate) fn each(&self, bytes: impl Fn(&Node) -> u64) -> Vec<f64> {
        self.nodes.iter().map(|it| bytes(it) as f64).collect()
    }

    pub fn rules(&self) -> Rules {
        self.rules
    }

    /// Returns all datanodes, in the order of their locations.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    pub fn node(&self, id: DatanodeId) -> Option<&Node> {
        self.nodes.get(*self.positions.get(&id)?)
    }

    /// Returns the datanodes of each domain.
    pub fn domains(&self, level: Level) -> impl ExactSizeIterator<Item = &[Node]> {
        self.tree
            .domains(level)
            .iter()
            .map(|it| &self.nodes[it.clone()])
    }

    /// Whether there are disks of both classes. Otherwise classes do not matter.
    pub fn has_classes(&self) -> bool {
        let exists = |class: DiskClass| self.nodes.iter().any(|it| it.disks[class as usize] > 0);
        DiskClass::ALL.into_iter().all(exists)
    }

    /// Whether data is on disks of the other class, although its own exists.
    pub fn has_spill(&self) -> bool {
        self.has_classes() && self.nodes.iter().any(|it| it.has_spill)
    }

    /// Returns the class of `policy` if the `usable` datanodes have room in it for a container that is as widely spread as
    /// any. `None` means that new data goes to the disks of any class.
    pub fn class_for(
        &self,
        policy: StoragePolicy,
        usable: &dyn Fn(DatanodeId) -> bool,
    ) -> Option<DiskClass> {
        if !self.has_classes() {
            return None;
        }
        let roomy = |class| self.each(|it| (usable(it.id) && it.room(class) == Room::Ample).into());
        let rule = self
            .tree
            .loosened(self.rules.of(policy.redundancy), &roomy(None))?;
        (self.tree.storable(rule, &roomy(Some(policy.class))) > 0.0).then_some(policy.class)
    }

    /// Returns the space for `policy`. If the disks of its class can hold no container at all, those of both classes count.
    pub fn usable(&self, policy: StoragePolicy) -> Usable {
        let redundancy = policy.redundancy;
        self.usable_on(
            (redundancy.nodes(), redundancy.min_readable()),
            Some(policy.class),
        )
    }

    /// Returns the space for each redundancy and class, as the OM needs it.
    pub fn all_usable(&self) -> Vec<UsableSpace> {
        let of_shape = |shape: (usize, usize)| {
            let with_spill = self.usable_on(shape, None).available;
            DiskClass::ALL.map(|class| {
                let usable = self.usable_on(shape, Some(class));
                UsableSpace {
                    copies: shape.0 as u32,
                    readable: shape.1 as u32,
                    ssd: class.is_ssd(),
                    capacity: usable.capacity,
                    used: usable.used,
                    available: usable.available,
                    with_spill,
                }
            })
        };
        SHAPES.into_iter().flat_map(of_shape).collect()
    }

    /// Returns the rule by which data of a shape is stored now, and the file bytes in each byte of a holder. With too few
    /// datanodes, stripes are staged as copies, and copies are written to those that there are.
    fn effective(&self, (width, readable): (usize, usize)) -> (Rule, f64) {
        let with_disks = self.nodes.iter().filter(|it| it.disks != [0; 2]).count();
        let mut rules = self.rules.0.into_iter().flatten();
        match rules.find(|it| usize::from(it.width) == width) {
            Some(rule) if with_disks >= width => (rule, readable as f64),
            _ if readable > 1 => self.effective((Redundancy::THREE.nodes(), 1)),
            _ => (Rule::unlimited(with_disks.clamp(1, width)), 1.0),
        }
    }

    /// Returns `class` unless its disks can hold no container under `rule`.
    fn counted_class(&self, rule: Rule, class: Option<DiskClass>) -> Option<DiskClass> {
        class.filter(|class| {
            self.tree
                .storable(rule, &self.each(|it| it.disks[*class as usize] as u64))
                > 0.0
        })
    }

    fn usable_on(&self, shape: (usize, usize), class: Option<DiskClass>) -> Usable {
        let (rule, readable) = self.effective(shape);
        let class = self.counted_class(rule, class);
        let total = Node::total(&self.nodes, class);
        let x = self
            .tree
            .storable(rule, &self.each(|it| it.space(class).remaining));
        let width = f64::from(rule.width);
        let stranded = total.remaining.saturating_sub((x * width).ceil() as u64);
        let of_files = |bytes: u64| (bytes as f64 * readable / width) as u64;
        Usable {
            capacity: of_files(total.capacity.saturating_sub(stranded)),
            used: of_files(total.used),
            available: (x * readable) as u64,
            stranded,
        }
    }

    /// Returns the further disks that free the stranded space, as few as a greedy search finds: each with its datanode and its
    /// bytes. Also returns the bytes of files that fit then.
    pub fn additions(&self, policy: StoragePolicy) -> (Vec<(&Node, u64)>, u64) {
        let (rule, readable) =
            self.effective((policy.redundancy.nodes(), policy.redundancy.min_readable()));
        let class = self.counted_class(rule, Some(policy.class));
        let mut free = self.each(|it| it.space(class).remaining);
        // From this `x` on, no limit holds back any free byte.
        let needs = self
            .tree
            .bottom_up(rule)
            .map(|(domain, limit)| free[domain].iter().sum::<f64>() / limit);
        let goal = needs.chain(free.iter().copied()).fold(0.0, f64::max);
        let (mut added, mut lack) = (
            Vec::new(),
            f64::from(rule.width) * goal - free.iter().sum::<f64>(),
        );
        while lack > goal / 100.0 {
            let mut room = Vec::from_iter(free.iter().map(|it| goal - it));
            for (domain, limit) in self.tree.bottom_up(rule) {
                let left = limit * goal - free[domain.clone()].iter().sum::<f64>();
                room[domain].iter_mut().for_each(|it| *it = it.min(left));
            }
            let best = room
                .into_iter()
                .enumerate()
                .max_by(|a, b| a.1.total_cmp(&b.1));
            let Some((at, bytes)) = best
                .map(|(at, room)| (at, room.min(lack)))
                .filter(|it| it.1 >= 1.0)
            else {
                break;
            };
            (free[at], lack) = (free[at] + bytes, lack - bytes);
            added.push((&self.nodes[at], bytes as u64));
        }
        (added, (self.tree.storable(rule, &free) * readable) as u64)
    }

    /// Returns a number that changes with the datanodes, their racks and their disks, and when one doubles in size.
    /// It stays through restarts.
    pub fn digest(&self) -> u64 {
        let mut nodes = Vec::from_iter(&self.nodes);
        nodes.sort_by_key(|it| it.id);
        let mut digest = Digest::default();
        for it in nodes {
            (
                it.id,
                it.location.name(Level::Rack),
                it.disks,
                it.space(None).capacity.max(1).ilog2(),
            )
                .hash(&mut digest);
        }
        digest.finish()
    }
}

/// The hasher of the standard library may change with the compiler.
#[derive(Default)]
struct Digest(Vec<u8>);

impl Hasher for Digest {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        (self.0.len() as u64) << 32 | u64::from(ozone_common::checksum::crc32c(&self.0))
    }
}

fn is_in_service(disk: &StorageReport) -> bool {
    !disk.failed && disk.drain.is_none()
}

/// `sharers` counts the disks on each filesystem.
fn node(datanode: &Datanode<'_>, sharers: &HashMap<&str, u64>) -> Node {
    let mut node = Node {
        id: datanode.id,
        place: datanode.location.place(),
        location: datanode.location.clone(),
        space: Default::default(),
        room: [Room::Full; 2],
        disks: [0; 2],
        has_reported: !datanode.disks.is_empty(),
        has_spill: datanode.disks.iter().any(|it| it.spilled > 0),
    };
    for disk in datanode.disks {
        let (class, whole) = (usize::from(disk.ssd), Space::of([disk].into_iter()));
        let parts = sharers.get(disk.filesystem.as_str()).copied().unwrap_or(1);
        node.space[class] = node.space[class]
            + Space {
                capacity: whole.capacity / parts,
                remaining: whole.remaining / parts,
                reserved: whole.reserved / parts,
                used: whole.used,
            };
        node.room[class] = node.room[class].max(Room::of(disk));
        node.disks[class] += usize::from(is_in_service(disk));
    }
    node
}
