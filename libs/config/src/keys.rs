//! The registry of configuration keys, with default, type and description.
//!
//! Names and fallback chains are Apache Ozone's. A key that is neither here nor in [`super::ignored`] is rejected.

/// The type of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Any text.
    Text,
    /// Comma-separated strings.
    List,
    /// A size, such as `256MB`.
    Size,
    /// A duration, such as `30s`; a bare number counts milliseconds.
    Duration,
    /// A non-negative integer.
    Int,
    /// A non-negative integer, or -1 for no limit.
    Limit,
    /// A number between 0 and 1.
    Fraction,
    /// A number above 0 and below 100.
    Percentage,
    /// `true` or `false`.
    Bool,
    /// `host:port`; a bare host takes this port, a bare port the loopback address.
    Address(u16),
    /// Comma-separated absolute directories.
    Dirs,
    /// One of these words.
    Choice(&'static [&'static str]),
}

/// The source of a directory whose own key is not set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fallback {
    /// The key to try next.
    pub key: &'static str,
    /// Subdirectory to append to that key's value; may be empty.
    pub below: &'static str,
}

/// The definition of a configuration key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeySpec {
    pub name: &'static str,
    /// `None` for keys that are required, or optional without a default.
    pub default: Option<&'static str>,
    pub kind: Kind,
    /// Description for operators.
    pub doc: &'static str,
    /// For directories: used when the key is not set.
    pub fallback: Option<Fallback>,
    /// Other names of the same key.
    pub aliases: &'static [&'static str],
    /// Whether `name.<service>` and `name.<service>.<node>` can override the key.
    pub per_node: bool,
    /// Whether 0 is rejected. Where allowed, 0 means none, disabled, or any port.
    pub above_zero: bool,
}

impl KeySpec {
    const fn new(name: &'static str, default: &'static str, kind: Kind, doc: &'static str) -> Self {
        Self {
            name,
            default: Some(default),
            kind,
            doc,
            fallback: None,
            aliases: &[],
            per_node: false,
            above_zero: false,
        }
    }

    const fn unset(name: &'static str, kind: Kind, doc: &'static str) -> Self {
        let mut spec = Self::new(name, "", kind, doc);
        spec.default = None;
        spec
    }

    const fn dirs(
        name: &'static str,
        key: &'static str,
        below: &'static str,
        doc: &'static str,
    ) -> Self {
        let mut spec = Self::unset(name, Kind::Dirs, doc).per_node();
        spec.fallback = Some(Fallback { key, below });
        spec
    }

    const fn address(
        name: &'static str,
        default: &'static str,
        port: u16,
        doc: &'static str,
    ) -> Self {
        Self::new(name, default, Kind::Address(port), doc).per_node()
    }

    const fn alias(mut self, names: &'static [&'static str]) -> Self {
        self.aliases = names;
        self
    }

    const fn above_zero(mut self) -> Self {
        self.above_zero = true;
        self
    }

    const fn per_node(mut self) -> Self {
        self.per_node = true;
        self
    }
}

/// All keys, grouped by component.
#[rustfmt::skip]
pub const KEYS: &[KeySpec] = &[
    // Directories.
    KeySpec::unset("ozone.metadata.dirs", Kind::Dirs, "Default directory for the databases, logs, keys and certificates of servers.").alias(&["ozone.metadata.dir"]).per_node(),
    KeySpec::dirs("ozone.om.db.dirs", "ozone.metadata.dirs", "", "The namespace database of the OM."),
    KeySpec::dirs("ozone.om.ratis.storage.dir", "ozone.metadata.dirs", "ratis", "The Raft log of the OM."),
    KeySpec::dirs("hdds.scm.metadata.dirs", "ozone.metadata.dirs", "", "Default directory for the SCM's metadata."),
    KeySpec::dirs("hdds.scm.ca.location", "hdds.scm.metadata.dirs", "", "Base of scm/ca and scm/sub-ca: keys and certificates of the certificate authority."),
    KeySpec::dirs("ozone.scm.db.dirs", "hdds.scm.metadata.dirs", "", "The block-space database of the SCM."),
    KeySpec::dirs("ozone.scm.ratis.storage.dir", "hdds.scm.metadata.dirs", "scm-ha", "The Raft log of the SCM.").alias(&["ozone.scm.ha.ratis.storage.dir"]),
    KeySpec::unset("hdds.datanode.dir", Kind::Dirs, "The disks of a datanode, one directory each; the prefix [SSD] or [DISK] gives its class, by default DISK."),
    KeySpec::dirs("hdds.datanode.id.dir", "ozone.metadata.dirs", "", "Where a datanode keeps its identity.").alias(&["ozone.scm.datanode.id.dir"]),
    KeySpec::dirs("hdds.container.ratis.datanode.storage.dir", "ozone.metadata.dirs", "datanode/ratis", "The Raft logs of a datanode's pipelines."),

    // Written by `ozone init` and `ozone join`.
    KeySpec::new("ozone.host.address", "", Kind::Text, "The name or address under which this host has joined."),
    KeySpec::new("ozone.host.services", "", Kind::List, "The services that `ozone host start` runs."),
    KeySpec::new("ozone.host.dir", "", Kind::Text, "Holds this host's `credentials`, which commands use unless a client file is set, and without systemd its `log` and `run`."),
    KeySpec::new("ozone.host.web.dir", "", Kind::Text, "The directory of the gateways and the console on such a host. They run as its owner."),
    KeySpec::new("ozone.host.public.s3.address", "", Kind::Text, "IP[:PORT] on which `ozone s3g` also listens. Default port: that of its public name."),
    KeySpec::new("ozone.host.public.console.address", "", Kind::Text, "Likewise for `ozone recon`. Default: the public IP address of S3."),
    KeySpec::new("ozone.host.public.certificate.file", "", Kind::Text, "The certificate chain and the key for the public names, as `ozone host publish` has copied them."),
    KeySpec::new("ozone.host.members.file", "", Kind::Text, "The included file that lists the OMs and SCMs. Servers and mounts keep it up to date."),

    // The OM.
    KeySpec::unset("ozone.om.db.cache.size", Kind::Size, "Block cache of the OM's database; defaults to an eighth of the host's memory or of the cgroup's limit."),
    KeySpec::address("ozone.om.address", "127.0.0.1:9862", 9862, "The OM's address for clients."),
    KeySpec::address("ozone.om.http-address", "127.0.0.1:9874", 9874, "Metrics and health of the OM."),
    KeySpec::new("ozone.om.init.default.layout.version", "0", Kind::Int, "The layout of a new OM service, to rehearse a finalization. 0: the newest."),
    KeySpec::new("ozone.om.service.ids", "", Kind::List, "Names of the OM services of this cluster."),
    KeySpec::new("ozone.om.internal.service.id", "", Kind::Text, "The OM service of this cluster, when several are named."),
    KeySpec::new("ozone.om.nodes", "", Kind::List, "ozone.om.nodes.<service>: node ids of that OM service.").per_node(),
    KeySpec::new("ozone.om.node.id", "", Kind::Text, "This OM's node id; derived from its address if not set."),
    KeySpec::new("ozone.om.decommissioned.nodes", "", Kind::List, "ozone.om.decommissioned.nodes.<service>: node ids that have left that OM service.").per_node(),
    KeySpec::new("ozone.om.ratis.log.purge.gap", "50000", Kind::Int, "Number of entries between purges of the OM's Raft log. An OM that lags by more gets a checkpoint.").above_zero(),
    KeySpec::new("ozone.om.ratis.log.max.size", "256MB", Kind::Size, "Size at which the OM's Raft log is purged. The limit is lower on a disk with little free space.").above_zero(),
    KeySpec::new("ozone.om.ratis.segment.size", "8MB", Kind::Size, "Size of one file of the OM's Raft log.").above_zero(),
    KeySpec::new("ozone.om.change.feed.size", "32MB", Kind::Size, "Memory for recent changes. If Recon lags by more, it compares its rows with those of the OM, and fetches the differences."),
    KeySpec::new("ozone.metadata.scrub.interval", "24h", Kind::Duration, "Pause between two verifications of the database files of an OM or SCM. The first begins at most 10 minutes after the start.").above_zero(),
    KeySpec::new("ozone.metadata.scrub.bytes.per.second", "16MB", Kind::Size, "Read rate limit for the verification of the database of an OM or SCM.").above_zero(),
    KeySpec::new("ozone.om.checksum.interval", "24h", Kind::Duration, "How often the leader compares the checksums of all OMs. Each OM reads its whole database.").above_zero(),
    KeySpec::new("ozone.om.ratis.minimum.timeout", "900ms", Kind::Duration, "Shortest silence after which the OMs replace their leader. Slow disks and links lengthen it. Must exceed the round trip; less than 600ms counts as 600ms.").above_zero(),
    KeySpec::new("ozone.om.ratis.server.request.timeout", "5s", Kind::Duration, "How long an OM waits for the reply to a Raft request. Slow disks and links lengthen it. Less than the election timeout counts as that.").above_zero(),
    KeySpec::new("ozone.om.ratis.port", "9872", Kind::Int, "Port on which OMs replicate to one another.").per_node(),
    KeySpec::new("ozone.om.lease.soft.limit", "60s", Kind::Duration, "For this long after the first hsync in a block, only a forced lease recovery may close the file."),
    KeySpec::new("ozone.om.lease.hard.limit", "7d", Kind::Duration, "The OM closes a file under hsync that has not grown for this long, with all its content.").above_zero(),
    KeySpec::new("ozone.om.session.retention", "24h", Kind::Duration, "How long the OM keeps the locks, delegations, blocks and open files of a silent mount for which no client waits.").above_zero(),
    KeySpec::new("ozone.om.session.eviction.timeout", "30s", Kind::Duration, "Silence after which the OM evicts a mount for which another client waits. The mount loses its locks and the unsent writes of open files.").above_zero(),
    KeySpec::new("ozone.om.open.key.expire.threshold", "7d", Kind::Duration, "Age at which an abandoned open key is removed.").above_zero(),
    KeySpec::new("ozone.om.open.key.cleanup.service.interval", "24h", Kind::Duration, "Interval between scans for abandoned open keys.").above_zero(),
    KeySpec::new("ozone.om.draft.expire.threshold", "7d", Kind::Duration, "How long the OM keeps a draft that it has set aside.").above_zero(),
    KeySpec::new("ozone.om.open.mpu.expire.threshold", "30d", Kind::Duration, "Age at which an abandoned multipart upload is removed.").above_zero(),
    KeySpec::new("ozone.om.open.mpu.cleanup.service.interval", "24h", Kind::Duration, "Interval between scans for abandoned multipart uploads.").above_zero(),
    KeySpec::new("ozone.lifecycle.service.enabled", "true", Kind::Bool, "Whether this OM carries out lifecycle rules while it leads."),
    KeySpec::new("ozone.lifecycle.service.interval", "1h", Kind::Duration, "Pause between passes over the buckets that have lifecycle rules.").above_zero(),
    KeySpec::new("ozone.lifecycle.day", "24h", Kind::Duration, "The length of a day in lifecycle rules. Shorten it only to try rules on a test cluster.").above_zero(),
    KeySpec::new("ozone.om.save.metrics.interval", "5m", Kind::Duration, "How often the OM writes omMetrics, which records the number of keys.").above_zero(),
    KeySpec::new("ozone.om.fs.snapshot.max.limit", "10000", Kind::Int, "Maximum number of snapshots of each bucket."),
    KeySpec::new("ozone.om.snapshot.cache.max.size", "1000", Kind::Int, "Maximum number of snapshot databases kept open. Beyond 16, they also get at most a quarter of the descriptors and a sixteenth of the memory.").above_zero(),
    KeySpec::new("ozone.om.snapshot.hold.max", "31d", Kind::Duration, "The longest dated hold on a snapshot, unless an administrator places it."),
    KeySpec::new("ozone.om.mirror.max.lag", "1h", Kind::Duration, "The lag of a mirror above which `ozone doctor` warns.").above_zero(),
    KeySpec::new("ozone.om.snapshot.rename.allowed", "false", Kind::Bool, "Whether a snapshot may be renamed."),
    KeySpec::new("ozone.om.snapshot.diff.job.default.wait.time", "500ms", Kind::Duration, "The time after which the OM advises clients to ask for the report of a snapshot diff."),
    KeySpec::new("ozone.om.snapshot.diff.max.page.size", "5000", Kind::Int, "Maximum number of entries in one page of a snapshot diff.").above_zero(),
    KeySpec::new("ozone.filesystem.snapshot.enabled", "true", Kind::Bool, "Whether bucket snapshots may be taken."),
    KeySpec::new("fs.undelete.default.retention", "1d", Kind::Duration, "For how long a new bucket keeps deleted and replaced files, from 1s to 366d. With 0, it keeps none. The OM reads it."),
    KeySpec::new("ozone.default.bucket.layout", "FILE_SYSTEM_OPTIMIZED", Kind::Choice(&["FILE_SYSTEM_OPTIMIZED", "OBJECT_STORE"]), "Layout of a bucket that is created without one, except by mkdir or through S3."),
    KeySpec::new("ozone.block.deleting.service.interval", "1m", Kind::Duration, "How often freed blocks are handed to the datanodes and deleted there.").above_zero(),
    KeySpec::new("ozone.om.freed.block.grace", "60s", Kind::Duration, "How long a freed block is kept for readers that have cached its location."),
    KeySpec::new("ozone.om.compaction.enabled", "true", Kind::Bool, "Whether the OM compacts sparse blocks and fragmented files without a request."),
    KeySpec::new("ozone.om.compaction.delay", "15s", Kind::Duration, "How long a sparse block or a fragmented file waits for compaction, unless space is short."),
    KeySpec::new("ozone.om.compaction.rate", "64MB", Kind::Size, "Bytes that compaction and conversion write to each datanode in a second, unless space is short.").above_zero(),
    KeySpec::new("ozone.om.conversion.delay", "10m", Kind::Duration, "The age at which replicated data of erasure-coded files is rewritten as stripes, unless space is short."),
    KeySpec::new("ozone.backup.enabled", "true", Kind::Bool, "Whether each OM and SCM backs up its metadata without a request, deleted and moved data waits for a newer backup, and moves are recorded for older ones."),
    KeySpec::new("ozone.backup.interval", "1h", Kind::Duration, "Time between scheduled backups.").above_zero(),
    KeySpec::new("ozone.backup.keep", "6", Kind::Int, "How many scheduled backups each OM and SCM keeps, and how many manual ones.").above_zero(),
    KeySpec::unset("ozone.backup.dir", Kind::Dirs, "The directory on this host for backups, which are not encrypted. Default: backups, beside the database."),
    KeySpec::unset("ozone.backup.remote", Kind::Text, "Takes encrypted backups instead of ozone.backup.dir: an existing directory, or https://HOST/BUCKET/PREFIX of an S3 store."),
    KeySpec::unset("ozone.backup.key.file", Kind::Text, "A file of at least 32 random characters, which encrypt remote backups. Keep a copy outside the cluster."),
    KeySpec::unset("ozone.backup.s3.credentials.file", Kind::Text, "A file with ACCESS_KEY:SECRET for the S3 store of backups. Default: the credentials of the environment."),
    KeySpec::new("ozone.backup.s3.region", "us-east-1", Kind::Text, "The region of the S3 store of backups."),
    KeySpec::unset("ozone.backup.s3.ca.file", Kind::Text, "A PEM file with the authorities of the S3 store of backups. Default: those of the system."),
    KeySpec::new("ozone.snapshot.deleting.service.interval", "30s", Kind::Duration, "How often deleted snapshots are reclaimed.").above_zero(),
    KeySpec::new("ozone.om.snapshot.defrag.interval", "60s", Kind::Duration, "How often an OM reduces the checkpoints of snapshots to the rows of their buckets; 0 never does."),

    // The SCM.
    KeySpec::new("ozone.scm.min.replication", "ONE", Kind::Text, "With THREE, all data gets three copies once three datanodes have registered, also that of files with the replication ONE."),
    KeySpec::new("ozone.scm.names", "", Kind::List, "Hosts of the SCMs, for clusters without a service id."),
    KeySpec::new("ozone.scm.service.ids", "", Kind::List, "Names of the SCM services."),
    KeySpec::new("ozone.scm.default.service.id", "", Kind::Text, "The SCM service of this cluster, when several are named."),
    KeySpec::new("ozone.scm.nodes", "", Kind::List, "ozone.scm.nodes.<service>: node ids of that SCM service.").per_node(),
    KeySpec::new("ozone.scm.node.id", "", Kind::Text, "This SCM's node id; derived from its address if not set."),
    KeySpec::new("ozone.scm.primordial.node.id", "", Kind::Text, "Node id or host of the SCM that creates the cluster. If set, --init has no effect on the others."),
    KeySpec::new("ozone.scm.info.wait.duration", "10m", Kind::Duration, "How long --bootstrap waits for a running SCM.").above_zero(),
    KeySpec::new("ozone.scm.ha.ratis.segment.size", "8MB", Kind::Size, "Size of one file of the SCM's Raft log.").above_zero(),
    KeySpec::new("ozone.scm.ha.ratis.log.max.size", "256MB", Kind::Size, "Size at which SCM's Raft log is purged. The limit is lower on a disk with little free space.").above_zero(),
    KeySpec::new("ozone.scm.ha.ratis.log.purge.gap", "50000", Kind::Int, "Number of entries between purges of SCM's Raft log. An SCM that lags by more gets a checkpoint.").above_zero(),
    KeySpec::new("ozone.scm.checksum.interval", "1h", Kind::Duration, "How often the leader compares the databases of all SCMs.").above_zero(),
    KeySpec::new("ozone.scm.address", "", Kind::Text, "ozone.scm.address.<service>.<node>: host of that SCM.").per_node(),
    KeySpec::address("ozone.scm.client.address", "127.0.0.1:9860", 9860, "The SCM's address for administrators and clients."),
    KeySpec::address("ozone.scm.block.client.address", "127.0.0.1:9863", 9863, "The SCM's address for block allocation by OMs."),
    KeySpec::address("ozone.scm.datanode.address", "127.0.0.1:9861", 9861, "The SCM's address for datanode heartbeats."),
    KeySpec::address("ozone.scm.security.service.address", "127.0.0.1:9961", 9961, "The SCM's address for secret keys and certificates."),
    KeySpec::address("ozone.scm.kerberos.address", "127.0.0.1:9962", 9962, "The SCM's address for Kerberos logins."),
    KeySpec::address("ozone.scm.http-address", "127.0.0.1:9876", 9876, "Metrics and health of the SCM."),
    KeySpec::new("ozone.scm.ha.ratis.leader.election.timeout", "900ms", Kind::Duration, "Shortest silence after which the SCMs replace their leader. Slow disks and links lengthen it. Must exceed the round trip; less than 600ms counts as 600ms.").above_zero(),
    KeySpec::new("ozone.scm.ha.ratis.request.timeout", "5s", Kind::Duration, "How long an SCM waits for the reply to a Raft request. Slow disks and links lengthen it. Less than the election timeout counts as that.").above_zero(),
    KeySpec::new("ozone.scm.ratis.port", "9894", Kind::Int, "Port on which SCMs replicate to one another.").per_node(),
    KeySpec::new("ozone.scm.container.size", "5GB", Kind::Size, "Largest container. It is closed at 90 % of that.").above_zero(),
    KeySpec::new("ozone.scm.block.size", "256MB", Kind::Size, "Size of the first blocks of a file. Later ones grow to four times that.").above_zero(),
    KeySpec::new("ozone.scm.chunk.size", "4MB", Kind::Size, "Largest chunk that a client writes at a time.").above_zero(),
    KeySpec::new("ozone.scm.stale.node.interval", "5m", Kind::Duration, "Time without heartbeats after which SCM replaces the pipelines of a datanode. New blocks avoid it much sooner.").above_zero(),
    KeySpec::new("ozone.scm.dead.node.interval", "10m", Kind::Duration, "Time without heartbeats after which a datanode's containers are re-replicated.").above_zero(),
    KeySpec::new("ozone.scm.heartbeat.thread.interval", "3s", Kind::Duration, "How often the SCM checks for missed heartbeats.").above_zero(),
    KeySpec::new("ozone.scm.datanode.pipeline.limit", "2", Kind::Int, "Three-way pipelines of an average datanode, for each class of disks in use."),
    KeySpec::new("ozone.scm.pipeline.owner.container.count", "3", Kind::Int, "Open containers per data disk. A pipeline gets its share by ozone.scm.datanode.pipeline.limit, rounded up.").above_zero(),
    KeySpec::new("ozone.scm.pipeline.rotation.containers", "512", Kind::Int, "Number of new containers in the cluster after which two pipelines exchange a member. 0: never."),
    KeySpec::new("ozone.scm.pipeline.creation.auto.factor.one", "true", Kind::Bool, "Whether single-node pipelines are created automatically."),
    KeySpec::new("hdds.scm.init.default.layout.version", "0", Kind::Int, "The layout of a new SCM service, to rehearse a finalization. 0: the newest."),
    KeySpec::new("hdds.scm.safemode.enabled", "true", Kind::Bool, "Whether the SCM waits for reports before it allocates blocks."),
    KeySpec::new("hdds.scm.safemode.min.datanode", "1", Kind::Int, "Datanodes that must have registered before safe mode ends."),
    KeySpec::new("hdds.scm.safemode.threshold.pct", "0.99", Kind::Fraction, "Share of containers with a reported replica before safe mode ends."),
    KeySpec::new("hdds.scm.replication.thread.interval", "300s", Kind::Duration, "How often the containers that are not closed and healthy are checked again.").above_zero(),
    KeySpec::new("hdds.scm.replication.event.timeout", "12m", Kind::Duration, "Timeout of a replication command, unless its datanode is still working on it.").above_zero(),
    KeySpec::new("ozone.scm.balancer.delay", "30s", Kind::Duration, "Time after the last change of datanodes, disks or racks at which data begins to spread by itself."),
    KeySpec::new("hdds.scm.replication.datanode.replication.limit", "20", Kind::Int, "Maximum number of concurrent replication commands per datanode."),

    // Datanodes.
    KeySpec::new("hdds.datanode.hostname", "", Kind::Text, "The name under which a datanode is reached; its address when not set."),
    KeySpec::new("hdds.container.ipc.port", "9859", Kind::Int, "Port on which a datanode serves blocks."),
    KeySpec::new("hdds.ratis.leader.election.minimum.timeout.duration", "1050ms", Kind::Duration, "Shortest silence after which the members of a pipeline replace their leader. Slow disks and links lengthen it. Must exceed the round trip; less than 700ms counts as 700ms.").above_zero(),
    KeySpec::new("hdds.ratis.raft.server.rpc.request.timeout", "5s", Kind::Duration, "How long a member of a pipeline waits for the reply to a Raft request. Slow disks and links lengthen it. Less than the election timeout counts as that.").above_zero(),
    KeySpec::new("hdds.container.ratis.server.port", "9856", Kind::Int, "Port on which the datanodes of a pipeline talk to one another."),
    KeySpec::new("hdds.container.ratis.log.max.size", "32MB", Kind::Size, "Size of a pipeline's Raft log at which a new pipeline takes over. The limit is lower on a small disk.").above_zero(),
    KeySpec::new("hdds.container.ratis.log.purge.gap", "1000000", Kind::Int, "Lag of a pipeline member, in log entries, above which the pipeline is replaced and its containers are re-replicated."),
    KeySpec::new("hdds.datanode.client.address", "127.0.0.1", Kind::Text, "Address on which a datanode's listeners are bound."),
    KeySpec::address("hdds.datanode.http-address", "127.0.0.1:9882", 9882, "Metrics and health of a datanode."),
    KeySpec::new("hdds.heartbeat.interval", "3s", Kind::Duration, "How often a datanode reports to the SCMs.").above_zero(),
    KeySpec::new("hdds.container.report.interval", "60m", Kind::Duration, "How often a datanode reports all its containers.").above_zero(),
    KeySpec::new("hdds.datanode.volume.min.free.space", "1GB", Kind::Size, "Space on each data disk that clients cannot use. Compaction may borrow half of it. Unless set, at most an eighth of the disk."),
    KeySpec::new("hdds.datanode.fill.rate.window", "6h", Kind::Duration, "Time over which a datanode measures how fast its disks fill.").above_zero(),
    KeySpec::new("hdds.datanode.failed.data.volumes.tolerated", "-1", Kind::Limit, "Number of failed or unmounted disks with which a datanode still starts, and passes its health check; -1 for all but one."),
    KeySpec::new("hdds.datanode.metadata.rocksdb.cache.size", "64MB", Kind::Size, "Block cache shared by the databases of a datanode."),
    KeySpec::new("hdds.datanode.replication.streams.limit", "10", Kind::Int, "Maximum number of concurrent container transfers.").above_zero(),
    KeySpec::new("hdds.datanode.replication.bytes.per.second", "256MB", Kind::Size, "Data that a datanode sends and receives each second for repairs and moves.").above_zero(),
    KeySpec::new("hdds.container.scrub.enabled", "true", Kind::Bool, "Whether data at rest is verified in the background."),
    KeySpec::new("hdds.container.scrub.data.scan.interval", "7d", Kind::Duration, "How often all data at rest is verified.").above_zero(),
    KeySpec::unset("hdds.container.scrub.volume.bytes.per.second", Kind::Size, "Read rate limit of the scrubber, per disk and second; defaults to the rate that the scan interval needs, from 5MB to 64MB.").above_zero(),

    // Clients.
    KeySpec::new("ozone.replication", "", Kind::Text, "Replication that a client requests; the bucket's or server's when not set."),
    KeySpec::new("ozone.replication.type", "", Kind::Choice(&["", "RATIS", "STANDALONE", "EC"]), "Replication type that a client requests."),
    KeySpec::new("ozone.server.default.replication", "3", Kind::Text, "Replication of keys if neither the client nor the bucket specifies one."),
    KeySpec::new("ozone.client.bytes.per.checksum", "16KB", Kind::Size, "Bytes that one checksum covers.").above_zero(),
    KeySpec::new("ozone.client.connection.timeout", "5000ms", Kind::Duration, "How long a client waits for a connection.").above_zero(),
    KeySpec::new("ozone.client.follower.read.enabled", "false", Kind::Bool, "Whether lookups and listings go to all OMs in turn. They stay linearizable."),
    KeySpec::new("ozone.client.read.timeout", "30s", Kind::Duration, "How long a read from a datanode may make no progress.").above_zero(),
    KeySpec::new("ozone.client.write.timeout", "30s", Kind::Duration, "How long a write to a datanode may make no progress.").above_zero(),
    KeySpec::new("ozone.fs.trash.interval", "0", Kind::Int, "Minutes that deleted files stay in the trash; 0 deletes them at once."),
    KeySpec::new("fs.trash.interval", "0", Kind::Int, "Same as ozone.fs.trash.interval, which takes precedence."),
    KeySpec::new("ozone.fs.trash.checkpoint.interval", "0", Kind::Int, "Minutes between trash checkpoints; 0 or a value above the trash interval selects the trash interval."),
    KeySpec::new("fs.trash.checkpoint.interval", "0", Kind::Int, "Same as ozone.fs.trash.checkpoint.interval, which takes precedence."),
    KeySpec::new("fs.defaultFS", "", Kind::Text, "Where `ozone fs` looks for paths without a scheme; empty for the configured cluster."),
    KeySpec::new("ozone.om.enable.ofs.shared.tmp.dir", "false", Kind::Bool, "Whether /tmp is one directory for all users of `ozone fs`."),

    // Security.
    KeySpec::new("ozone.security.enabled", "false", Kind::Bool, "Whether servers authenticate each other (mTLS)."),
    KeySpec::new("ozone.security.allow.other.users", "false", Kind::Bool, "With security off: whether all users of this host may use the servers, HttpFS and the console, and not only root and the user that runs them. Each can then act as root."),
    KeySpec::new("hdds.grpc.tls.enabled", "true", Kind::Bool, "Whether connections are encrypted while security is on."),
    KeySpec::new("hdds.block.token.expiry.time", "1d", Kind::Duration, "How long a block token is valid.").above_zero(),
    KeySpec::new("hdds.secret.key.rotate.duration", "1d", Kind::Duration, "Age at which the signing key is replaced.").above_zero(),
    KeySpec::new("hdds.secret.key.expiry.duration", "9d", Kind::Duration, "Age at which a signing key is no longer trusted.").above_zero(),
    KeySpec::new("hdds.x509.default.duration", "365d", Kind::Duration, "How long a certificate is valid.").above_zero(),
    KeySpec::new("hdds.x509.max.duration", "1865d", Kind::Duration, "How long the certificate of an authority is valid.").above_zero(),
    KeySpec::new("hdds.x509.renew.grace.duration", "28d", Kind::Duration, "How long before its expiry a certificate is renewed."),
    KeySpec::new("ozone.security.join.certificate.file", "", Kind::Text, "With security on: the file of `ozone admin cert join` with which a server requests its first certificate."),
    KeySpec::new("ozone.security.client.certificate.file", "", Kind::Text, "With security on: the file of `ozone admin cert client` with a client's identity and trusted root certificate."),
    KeySpec::new("hadoop.security.authentication", "simple", Kind::Choice(&["simple", "kerberos"]), "With security on: whether a user without a client file logs in with a Kerberos ticket."),
    KeySpec::new("ozone.manager.delegation.token.renew-interval", "1d", Kind::Duration, "How long a delegation token lasts after its creation or renewal.").above_zero(),
    KeySpec::new("ozone.manager.delegation.token.max-lifetime", "7d", Kind::Duration, "How long a delegation token lasts at most, through all renewals.").above_zero(),
    KeySpec::new("hdds.scm.kerberos.principal", "scm/_HOST", Kind::Text, "The principal of SCM. _HOST stands for the host in its address."),
    KeySpec::new("hdds.scm.kerberos.keytab.file", "", Kind::Text, "The keytab with that principal's key, instead of the default keytab."),
    KeySpec::unset("hadoop.security.key.provider.path", Kind::Text, "The Hadoop KMS that holds the master keys of encryption at rest: kms://https@HOST[;HOST]:9600/kms."),
    KeySpec::unset("ozone.om.encryption.kms.ca.file", Kind::Text, "The authorities of that KMS's certificate, in PEM. Default: those of the system."),
    KeySpec::new("ozone.om.encryption.kms.user", "ozone", Kind::Text, "The name of the OMs at a KMS without Kerberos."),
    KeySpec::unset("ozone.om.encryption.key.file", Kind::Text, "Master keys, one on each line, the current one first. Default: the cluster's own, in om/keys/data.keys."),
    KeySpec::new("ozone.om.encryption.default.key", "ozone-default", Kind::Text, "The name of the key for SSE-S3."),
    KeySpec::new("ozone.om.kerberos.principal", "om/_HOST", Kind::Text, "The principal of the OM, for Hadoop clients. _HOST stands for the host in its address."),
    KeySpec::new("ozone.om.kerberos.keytab.file", "", Kind::Text, "The keytab with that principal's key. Without it, the OM accepts no tickets from Hadoop clients."),
    KeySpec::new("hadoop.rpc.protection", "privacy", Kind::List, "The levels of protection among which a Hadoop client with a ticket or a token may choose."),
    KeySpec::new("ozone.security.simple.networks", "", Kind::List, "With security on: the networks, such as 10.1.0.0/16, whose Hadoop clients may claim any user name and need no TLS."),
    KeySpec::new("ozone.acl.enabled", "true", Kind::Bool, "Whether the OM enforces modes, ACLs and bucket policies. Without that, every user of S3, HttpFS or the shell can read and delete all files."),
    KeySpec::unset("ozone.audit.dir", Kind::Dirs, "Directory of the audit logs of the OM, SCM and the S3 gateway. Without it there are none."),
    KeySpec::new("ozone.audit.format", "OZONE", Kind::Choice(&["OZONE", "JSON"]), "Form of a line in the audit log."),
    KeySpec::new("ozone.audit.file.size", "64MB", Kind::Size, "Size at which an audit log is rotated.").above_zero(),
    KeySpec::new("ozone.audit.file.count", "30", Kind::Int, "Files that are kept of each audit log.").above_zero(),
    KeySpec::new("ozone.administrators", "", Kind::List, "Administrators: they may manage containers, and the S3 secrets and bucket snapshots of other users."),
    KeySpec::new("ozone.administrators.groups", "", Kind::List, "Groups whose members are administrators at the OM."),
    KeySpec::new("ozone.readonly.administrators", "", Kind::List, "Users with read access to everything."),
    KeySpec::new("ozone.readonly.administrators.groups", "", Kind::List, "Groups with read access to everything."),

    // Recon and tracing.
    KeySpec::address("ozone.recon.http-address", "127.0.0.1:9888", 9888, "Address of Recon's API and console."),
    KeySpec::dirs("ozone.recon.db.dir", "ozone.metadata.dirs", "recon", "Recon's copy of the namespace, and its event history. It can be deleted while Recon is stopped."),
    KeySpec::new("ozone.recon.metrics.users", "prometheus", Kind::List, "Users whose console keys read all metrics and scrape targets of Recon, as administrators do."),
    KeySpec::new("ozone.recon.session.lifetime", "8h", Kind::Duration, "How long a sign-in to the console lasts.").above_zero(),
    KeySpec::new("ozone.doctor.muted", "", Kind::List, "The rules whose notices `ozone doctor mute` has muted. The cluster's value needs no restart, and no host overrides it."),
    KeySpec::new("ozone.tracing.enabled", "false", Kind::Bool, "Whether sampled traces are exported.").alias(&["hdds.tracing.enabled"]),
    KeySpec::new("ozone.tracing.endpoint", "http://127.0.0.1:4318", Kind::Text, "Receiver of OTLP over HTTP. Unless it is set, OTEL_EXPORTER_OTLP_ENDPOINT takes precedence."),
    KeySpec::new("ozone.tracing.sampler", "0.001", Kind::Fraction, "Share of requests that are traced."),

    // S3.
    KeySpec::address("ozone.s3g.http-address", "127.0.0.1:9878", 9878, "Address of the S3 gateway."),
    KeySpec::address("ozone.s3g.webadmin.http-address", "127.0.0.1:19878", 19878, "Metrics and health of `ozone s3g`."),
    KeySpec::new("ozone.s3g.domain.name", "localhost", Kind::List, "Domains under which a host name is a bucket name."),
    KeySpec::new("ozone.s3.administrators", "", Kind::List, "Users allowed to manage the S3 secrets of others, except those of administrators."),
    KeySpec::new("ozone.s3g.default.bucket.layout", "OBJECT_STORE", Kind::Choice(&["FILE_SYSTEM_OPTIMIZED", "OBJECT_STORE"]), "Layout of buckets created through S3."),
    KeySpec::new("ozone.s3g.memory", "512MB", Kind::Size, "Total memory for request and response bodies: uploads, downloads and XML documents."),
    KeySpec::new("ozone.s3g.trusted.proxies", "", Kind::List, "Addresses or networks of trusted proxies. The S3 gateway and the console use X-Forwarded-For and X-Forwarded-Proto only from them."),
    KeySpec::new("ozone.s3g.volume.name", "s3v", Kind::Text, "The volume that holds the S3 buckets."),

    // Racks and disks.
    KeySpec::new("ozone.rack", "", Kind::Text, "The rack of this host, such as /rack1, or /hall2/rack1 with its zone. It takes precedence over a table or script."),
    KeySpec::new("ozone.machine", "", Kind::Text, "The machine on which this container or virtual host runs. By default, servers share a machine if they share a kernel and a network namespace."),
    KeySpec::new("net.topology.node.switch.mapping.impl", "org.apache.hadoop.net.ScriptBasedMapping", Kind::Text, "The source of racks: this class or org.apache.hadoop.net.TableMapping."),
    KeySpec::new("net.topology.script.file.name", "", Kind::Text, "A program that prints the rack of the host in its argument."),
    KeySpec::new("net.topology.table.file.name", "", Kind::Text, "A file with a host and its rack on each line."),
    KeySpec::new("ozone.network.topology.aware.read", "true", Kind::Bool, "Whether reads prefer the replica in the nearest rack."),
    KeySpec::new("hdds.datanode.disk.balancer.enabled", "true", Kind::Bool, "Whether a datanode moves containers from its fuller disks to its emptier ones."),
    KeySpec::new("hdds.datanode.disk.balancer.volume.density.threshold", "10", Kind::Percentage, "Percentage points by which the utilization of a disk may differ from that of its datanode."),
    KeySpec::new("hdds.datanode.disk.balancer.service.interval", "60s", Kind::Duration, "Interval at which a datanode compares its disks.").above_zero(),
    KeySpec::new("hdds.datanode.disk.balancer.max.disk.throughputInMBPerSec", "10", Kind::Int, "Average rate at which a datanode balances its disks.").above_zero(),

    // HTTPS.
    KeySpec::new("ozone.web.public.s3.name", "", Kind::Text, "NAME[:PORT] under which users reach S3. See `ozone host publish`."),
    KeySpec::new("ozone.web.public.console.name", "", Kind::Text, "Likewise for the console. Default: the name of S3, and port 9888."),
    KeySpec::new("ozone.web.tls.enabled", "false", Kind::Bool, "Whether the S3 gateway, HttpFS and the console serve only HTTPS, at their usual addresses. Unless it is set, they do if security is on and one of them listens beyond loopback."),
    KeySpec::new("ozone.web.tls.certificate.file", "", Kind::Text, "Their certificate chain as PEM, reloaded on change. Default: the certificate that the process has from the cluster's CA."),
    KeySpec::new("ozone.web.tls.key.file", "", Kind::Text, "The private key of that chain as PEM, if it is in another file."),

    // HttpFS.
    KeySpec::address("ozone.httpfs.http-address", "127.0.0.1:14000", 14000, "Address of HttpFS, the gateway for WebHDFS."),
    KeySpec::new("ozone.httpfs.hosts", "", Kind::List, "Further host names under which HttpFS serves clients that only state their user's name."),
    KeySpec::new("ozone.httpfs.memory", "512MB", Kind::Size, "Total memory for the uploads, downloads and listings of HttpFS."),
    KeySpec::new("ozone.httpfs.kerberos.principal", "HTTP/_HOST", Kind::Text, "The principal of HttpFS. _HOST stands for any host."),
    KeySpec::new("ozone.httpfs.kerberos.keytab.file", "", Kind::Text, "The keytab with that principal's key. HttpFS accepts Kerberos tickets only if it is set."),
    KeySpec::new("httpfs.access.mode", "read-write", Kind::Choice(&["read-write", "read-only"]), "Whether HttpFS accepts changes."),
];

/// Looks up a key by name or alias. `name.<service>[.<node>]` matches a per-node key.
pub fn spec(name: &str) -> Option<&'static KeySpec> {
    let exact = |name: &str| {
        KEYS.iter()
            .find(|spec| spec.name == name || spec.aliases.contains(&name))
    };
    if let Some(found) = exact(name) {
        return Some(found);
    }
    let mut base = name;
    for _ in 0..2 {
        base = base.rsplit_once('.')?.0;
        if let Some(found) = exact(base).filter(|spec| spec.per_node) {
            return Some(found);
        }
    }
    None
}
