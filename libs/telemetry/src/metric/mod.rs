//! The table of all metrics. It provides the names for call sites, the help texts of `/prom`, and `docs/reference/metrics.md`.

mod page;
mod process;

pub use self::page::Page;
pub use self::process::ProcessUsage;
pub(crate) use self::process::process_page;

/// The upper bounds of all histograms of latency, in seconds. Mounts send their counts by position, so a change needs a
/// new field in `MountCounts`.
pub const LATENCY_BOUNDS: [f64; 17] = [
    0.00002, 0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0,
    2.5, 10.0, 30.0,
];
/// The upper bounds of the other histograms, which count things.
pub(crate) const COUNT_BOUNDS: [f64; 6] = [1.0, 4.0, 16.0, 64.0, 256.0, 1024.0];
/// The kinds of calls for which a mount reports its latency, in the order of the report.
pub const MOUNT_CALLS: [&str; 4] = ["read", "write", "sync", "metadata"];

/// Prometheus metric type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Recorded with `metrics::counter!`. The name ends in `_total`.
    Counter,
    /// Recorded with `metrics::gauge!`.
    Gauge,
    /// Recorded with `metrics::histogram!`; exported as `_bucket`, `_sum` and `_count`.
    Histogram,
}

/// One row of [`ALL`].
#[derive(Debug)]
pub struct Metric {
    pub name: &'static str,
    pub kind: Kind,
    /// `bytes`, `seconds`, or the plural of the counted thing.
    pub unit: &'static str,
    pub labels: &'static [&'static str],
    /// Written for operators.
    pub help: &'static str,
}

impl Metric {
    /// Prometheus's text format has no field for units.
    fn description(&self) -> String {
        format!("{} Unit: {}.", self.help, self.unit)
    }
}

macro_rules! table {
    ($($constant:ident = $kind:ident($name:literal, $unit:literal, [$($label:ident),*]): $help:literal;)*) => {
        $(#[doc = $help] pub const $constant: &str = $name;)*

        /// All metrics, grouped by component.
        pub const ALL: &[Metric] = &[$(Metric {
            name: $name,
            kind: Kind::$kind,
            unit: $unit,
            labels: &[$(stringify!($label)),*],
            help: $help,
        }),*];
    };
}

table! {
    ADMISSION_REFUSALS = Counter("admission_refusals_total", "requests", [pool]):
        "Requests that got no permit, because their user had too many or they had waited too long.";
    ADMISSION_WAIT_SECONDS = Histogram("admission_wait_seconds", "seconds", [pool]):
        "Time in the queue, of the requests that had to wait for their turn.";
    AUDIT_LOST_LINES = Counter("audit_lost_lines_total", "lines", []):
        "Lines that are missing in the audit log, because its disk was slow or failed.";
    DATANODE_BLOCKS_REPAIRED = Counter("datanode_blocks_repaired_total", "blocks", []):
        "Blocks whose missing chunks were fetched from another pipeline member.";
    DATANODE_CHUNKS_SKIPPED = Counter("datanode_chunks_skipped_total", "chunks", []):
        "Chunks acknowledged on the quorum of the other members because the local disk was stalled.";
    DATANODE_DELETED_BYTES = Counter("datanode_deleted_bytes_total", "bytes", []):
        "Space freed by block deletions.";
    DATANODE_DISK_READ_BYTES = Counter("datanode_disk_read_bytes_total", "bytes", [disk]):
        "Data that requests have read from a data disk.";
    DATANODE_DISK_WRITTEN_BYTES = Counter("datanode_disk_written_bytes_total", "bytes", [disk]):
        "Data that requests have written to a data disk.";
    DATANODE_DISK_OPERATION_SECONDS = Histogram("datanode_disk_operation_seconds", "seconds", [disk, op]):
        "Latency of the reads, writes and syncs on a data disk, without the wait for a thread.";
    DATANODE_TRIMMED_BYTES = Counter("datanode_trimmed_bytes_total", "bytes", []):
        "Space freed inside blocks that are still in use.";
    DATANODE_COPIED_BYTES = Counter("datanode_copied_bytes_total", "bytes", []):
        "Data that this datanode has copied into new blocks for compaction.";
    DATANODE_FORWARD_FAILURES = Counter("datanode_forward_failures_total", "failures", []):
        "Times that a pipeline member was excluded because forwarding a chunk to it failed.";
    DATANODE_HEARTBEATS = Counter("datanode_heartbeats_total", "heartbeats", []):
        "Heartbeats that SCM has answered.";
    DATANODE_REQUEST_FAILURES = Counter("datanode_request_failures_total", "requests", [op, code]):
        "Client requests that failed.";
    DATANODE_REQUEST_SECONDS = Histogram("datanode_request_seconds", "seconds", [op]):
        "Latency of client requests.";
    DATANODE_CHECKSUM_READ_BYTES = Counter("datanode_checksum_read_bytes_total", "bytes", []):
        "Data read to compute the checksums of virtual blocks.";
    DATANODE_READ_BYTES = Counter("datanode_read_bytes_total", "bytes", []):
        "Data read and sent over the network.";
    DATANODE_WRITE_BYTES = Counter("datanode_write_bytes_total", "bytes", []):
        "Data written to block files.";
    DATANODE_SHORT_CIRCUIT_READ_BYTES = Counter("datanode_short_circuit_read_bytes_total", "bytes", []):
        "Data that local clients read directly from block files.";
    DATANODE_SCANNER_BYTES = Counter("datanode_scanner_bytes_total", "bytes", []):
        "Data whose checksums the background scanner has verified.";
    DATANODE_SCANNER_CORRUPT_BLOCKS = Counter("datanode_scanner_corrupt_blocks_total", "blocks", []):
        "Corrupt blocks that the background scanner has found. Check the disk if this rises.";
    DATANODE_TOKEN_REJECTIONS = Counter("datanode_token_rejections_total", "requests", []):
        "Requests rejected for a missing, expired or invalid token.";
    DATANODE_VOLUME_FAILURES = Counter("datanode_volume_failures_total", "volumes", []):
        "Volumes taken out of service after an I/O error or the loss of their disk.";
    ERASURE_DECODED_BYTES = Counter("erasure_decoded_bytes_total", "bytes", []):
        "Data that reads have decoded because its unit was missing, damaged or slow.";
    FS_BATCH_CHANGES = Histogram("fs_batch_changes", "changes", []):
        "Queued changes in one batch, which costs the OM one write of its log.";
    FS_CACHED_INODES = Gauge("fs_cached_inodes", "inodes", []):
        "Inodes in the mount's memory.";
    FS_DIRTY_BYTES = Gauge("fs_dirty_bytes", "bytes", []):
        "Written data that the mount has not committed yet.";
    FS_DISK_CACHE_DROPPED_BYTES = Counter("fs_disk_cache_dropped_bytes_total", "bytes", []):
        "Data from datanodes that the disk cache could not store.";
    FS_DISK_CACHE_HIT_BYTES = Counter("fs_disk_cache_hit_bytes_total", "bytes", []):
        "Data read from the disk cache.";
    FS_DISK_CACHE_READ_ERRORS = Counter("fs_disk_cache_read_errors_total", "reads", []):
        "Reads of the disk cache that failed, timed out or found damaged data.";
    FS_DISK_CACHE_WRITTEN_BYTES = Counter("fs_disk_cache_written_bytes_total", "bytes", []):
        "Data from datanodes that the disk cache has stored.";
    FS_DENTRY_CACHE_RESETS = Counter("fs_dentry_cache_resets_total", "resets", []):
        "Invalidations of all names in the kernel because it took over a second to apply a reply.";
    FS_DENTRY_EXPIRY_WAITS = Counter("fs_dentry_expiry_waits_total", "waits", []):
        "Times that paths through a directory, or lease revocations, had to wait for names in the kernel to expire.";
    FS_DIRECTORY_FENCES = Counter("fs_directory_fences_total", "fences", []):
        "Times that paths through a directory had to wait because the kernel could not drop a changed name at once.";
    FS_PREFETCHED_FILES = Counter("fs_prefetched_files_total", "files", []):
        "Reads of small files that the mount had fetched ahead.";
    FS_REQUEST_SECONDS = Histogram("fs_request_seconds", "seconds", [op]):
        "Latency of FUSE requests.";
    FS_WRITE_THROUGH = Counter("fs_write_through_total", "writes", []):
        "Writes committed one by one because the mount had no delegation for the file.";
    OM_COMPACTION_FAILURES = Counter("om_compaction_failures_total", "attempts", []):
        "Failed attempts to copy live data into a new block. The OM retries them.";
    OM_COMPACTION_REWRITTEN_BYTES = Counter("om_compaction_rewritten_bytes_total", "bytes", []):
        "Live data copied out of sparse blocks and fragmented files.";
    OM_COMPACTION_CONVERTED_BYTES = Counter("om_compaction_converted_bytes_total", "bytes", []):
        "Data rewritten with the redundancy of its files, such as staged data as stripes.";
    OM_COMPACTION_TRIMMED_BYTES = Counter("om_compaction_trimmed_bytes_total", "bytes", []):
        "Dead ranges of blocks handed to SCM for deletion.";
    OM_LIFECYCLE_ACTIONS = Counter("om_lifecycle_actions_total", "actions", [action]):
        "Keys and versions that lifecycle rules have expired or transitioned, and uploads that they have aborted.";
    OM_WEBHOOK_EVENTS = Counter("om_webhook_events_total", "events", [webhook]):
        "Events that a webhook has accepted.";
    OM_WEBHOOK_FAILURES = Counter("om_webhook_failures_total", "attempts", [webhook]):
        "Failed attempts to deliver the events of a bucket. The OM retries them.";
    OM_WEBHOOK_GAPS = Counter("om_webhook_gaps_total", "gaps", [webhook]):
        "Times that a webhook has learned of events that the journal of a bucket no longer had.";
    OM_INLINE_PACKING_FAILURES = Counter("om_inline_packing_failures_total", "attempts", []):
        "Failed attempts to move inline data into a block. The OM retries them.";
    OM_INLINE_PACKED_BYTES = Counter("om_inline_packed_bytes_total", "bytes", []):
        "Inline data moved from the OM's database into blocks.";
    OM_INLINE_PACKED_EXTENTS = Counter("om_inline_packed_extents_total", "extents", []):
        "Inline extents moved from the OM's database into blocks.";
    OM_MISPREDICTED_CHANGES = Counter("om_mispredicted_changes_total", "commands", []):
        "Commands proposed again because a concurrent command changed which leases they affect.";
    OM_REQUEST_SECONDS = Histogram("om_request_seconds", "seconds", [op]):
        "Latency of OM requests.";
    OM_REQUESTS = Counter("om_requests_total", "requests", [op, status]):
        "OM requests that have completed.";
    OM_CACHE_RESETS = Counter("om_cache_resets_total", "resets", []):
        "Times that a mount with leases of this leader had to drop them all.";
    OM_DIRECTORY_DELEGATIONS = Counter("om_directory_delegations_total", "directories", []):
        "Directory delegations that mounts have got.";
    OM_DIRECTORY_RECALLS = Counter("om_directory_recalls_total", "directories", []):
        "Directory delegations that were recalled for a request of another client.";
    OM_TRIAL_APPLIES = Counter("om_trial_applies_total", "commands", []):
        "Trial applies, which find the leases to revoke before a change in a shared bucket.";
    OM_HADOOP_CALLS = Counter("om_hadoop_calls_total", "calls", [op, status]):
        "Hadoop RPC calls that have got a reply. Their native requests count as OM requests.";
    OM_HADOOP_CALL_SECONDS = Histogram("om_hadoop_call_seconds", "seconds", [op]):
        "Latency of Hadoop RPC calls.";
    OM_HADOOP_CONNECTIONS = Gauge("om_hadoop_connections", "connections", []):
        "Open Hadoop RPC connections.";
    OM_HADOOP_EXCEPTIONS = Counter("om_hadoop_exceptions_total", "exceptions", [exception]):
        "Hadoop RPC calls and connections that have ended with an exception, as a follower sends.";
    OM_FOLLOWER_READS = Counter("om_follower_reads_total", "requests", []):
        "Reads that this OM has served as a follower.";
    PROCESS_CPU_SECONDS = Counter("process_cpu_seconds_total", "seconds", []):
        "User and system CPU time of this process.";
    PROCESS_RESIDENT_MEMORY_BYTES = Gauge("process_resident_memory_bytes", "bytes", []):
        "Resident memory of this process.";
    PROCESS_OPEN_FDS = Gauge("process_open_fds", "descriptors", []):
        "Open file descriptors.";
    PROCESS_MAX_FDS = Gauge("process_max_fds", "descriptors", []):
        "The limit of open file descriptors.";
    PROCESS_THREADS = Gauge("process_threads", "threads", []):
        "Threads of this process.";
    PROCESS_START_TIME_SECONDS = Gauge("process_start_time_seconds", "seconds", []):
        "The start of this process, since the Unix epoch.";
    RAFT_CHECKPOINT_SENT_BYTES = Counter("raft_checkpoint_sent_bytes_total", "bytes", []):
        "File content that this process has sent to members that are new, lag or differ.";
    RAFT_REPLICA_DIFFERENCES = Counter("raft_replica_differences_total", "comparisons", []):
        "Comparisons in which this leader found replicas with different checksums. Alert on any increase.";
    RAFT_LOG_FSYNCS = Counter("raft_log_fsyncs_total", "fsyncs", []):
        "Group commits of the Raft logs of this process.";
    RECON_FINDINGS = Gauge("recon_findings", "findings", [rule, severity, object]):
        "Current findings of `ozone doctor`.";
    RECON_STORAGE_BYTES = Gauge("recon_storage_bytes", "bytes", [kind]):
        "Space on the disks of all datanodes: capacity, blocks, metadata, logs, reserved and free.";
    RECON_DATANODES = Gauge("recon_datanodes", "datanodes", [state]):
        "Datanodes by health.";
    RECON_SERVICE_UP = Gauge("recon_service_up", "services", [host, service]):
        "1 if a service of a host is up, and 0 if it is down or starts.";
    RECON_DISK_BYTES = Gauge("recon_disk_bytes", "bytes", [host, datanode, disk, kind]):
        "Space on a data disk: capacity, blocks and free.";
    RECON_DISK_FAILED = Gauge("recon_disk_failed", "disks", [host, datanode, disk]):
        "1 if a data disk is out of service.";
    RECON_BACKUP_AGE_SECONDS = Gauge("recon_backup_age_seconds", "seconds", [host, service, member]):
        "Age of the newest intact backup of an OM or SCM. Absent if it has none.";
    RECON_REPAIR_BACKLOG = Gauge("recon_repair_backlog", "containers", [state]):
        "Containers that are missing, damaged, under_replicated, unconfirmed or misplaced.";
    RECON_DELETION_BACKLOG = Gauge("recon_deletion_backlog", "blocks", []):
        "Blocks that SCM has yet to delete on the datanodes.";
    RECON_BUCKET_USED_BYTES = Gauge("recon_bucket_used_bytes", "bytes", [bucket]):
        "Space of a bucket as its quota counts it, with all copies.";
    RECON_BUCKET_USED_NAMES = Gauge("recon_bucket_used_names", "names", [bucket]):
        "Files and directories of a bucket.";
    RECON_BUCKET_QUOTA_BYTES = Gauge("recon_bucket_quota_bytes", "bytes", [bucket]):
        "The space quota of a bucket that has one.";
    RECON_BUCKET_QUOTA_NAMES = Gauge("recon_bucket_quota_names", "names", [bucket]):
        "The namespace quota of a bucket that has one.";
    RECON_BUCKET_REQUESTS_PER_SECOND = Gauge("recon_bucket_requests_per_second", "requests a second", [bucket]):
        "Requests of all interfaces at the OMs and datanodes in the last 5 to 10 s, as in `ozone top`.";
    RECON_BUCKET_BYTES_PER_SECOND = Gauge("recon_bucket_bytes_per_second", "bytes a second", [bucket, direction]):
        "Data that was read or written at the datanodes in the last 5 to 10 s, as in `ozone top`.";
    RECON_VOLUME_USED_BYTES = Gauge("recon_volume_used_bytes", "bytes", [volume]):
        "Space of the buckets of a volume with a quota.";
    RECON_VOLUME_USED_NAMES = Gauge("recon_volume_used_names", "names", [volume]):
        "Buckets of a volume with a quota.";
    RECON_VOLUME_QUOTA_BYTES = Gauge("recon_volume_quota_bytes", "bytes", [volume]):
        "The space quota of a volume.";
    RECON_VOLUME_QUOTA_NAMES = Gauge("recon_volume_quota_names", "names", [volume]):
        "The namespace quota of a volume.";
    RECON_DIRECTORY_USED_BYTES = Gauge("recon_directory_used_bytes", "bytes", [directory]):
        "Space below a directory with a quota, with all copies.";
    RECON_DIRECTORY_USED_NAMES = Gauge("recon_directory_used_names", "names", [directory]):
        "Files and directories below a directory with a quota.";
    RECON_DIRECTORY_QUOTA_BYTES = Gauge("recon_directory_quota_bytes", "bytes", [directory]):
        "The space quota of a directory.";
    RECON_DIRECTORY_QUOTA_NAMES = Gauge("recon_directory_quota_names", "names", [directory]):
        "The namespace quota of a directory.";
    RECON_USER_USED_BYTES = Gauge("recon_user_used_bytes", "bytes", [user]):
        "Space of the buckets of a user with a quota.";
    RECON_USER_USED_NAMES = Gauge("recon_user_used_names", "names", [user]):
        "Files and directories in the buckets of a user with a quota.";
    RECON_USER_QUOTA_BYTES = Gauge("recon_user_quota_bytes", "bytes", [user]):
        "The space quota of a user.";
    RECON_USER_QUOTA_NAMES = Gauge("recon_user_quota_names", "names", [user]):
        "The namespace quota of a user.";
    RECON_MOUNT_REQUEST_SECONDS = Histogram("recon_mount_request_seconds", "seconds", [host, mount, session, op]):
        "Latency of the FUSE requests of a mount: read, write, sync (also at a close) and metadata.";
    RECON_MOUNT_READ_BYTES = Counter("recon_mount_read_bytes_total", "bytes", [host, mount, session]):
        "Data that a mount has given to the kernel. Reads from the page cache or by passthrough do not count.";
    RECON_MOUNT_WRITTEN_BYTES = Counter("recon_mount_written_bytes_total", "bytes", [host, mount, session]):
        "Data that a mount has received from the kernel.";
    RECON_MOUNT_DIRTY_BYTES = Gauge("recon_mount_dirty_bytes", "bytes", [host, mount, session]):
        "Written data that a mount has not committed yet.";
    RECON_MOUNT_CPU_SECONDS = Counter("recon_mount_cpu_seconds_total", "seconds", [host, mount, session]):
        "CPU time of the process of a mount.";
    RECON_MOUNT_MEMORY_BYTES = Gauge("recon_mount_memory_bytes", "bytes", [host, mount, session]):
        "Resident memory of the process of a mount.";
    RECON_OMITTED_OBJECTS = Gauge("recon_omitted_objects", "objects", [kind]):
        "Volumes, buckets, directories, users and mounts that have no series, because there are too many.";
    RECON_LAG_SECONDS = Gauge("recon_lag_seconds", "seconds", []):
        "Age of Recon's copy of the namespace.";
    RPC_REJECTED_CALLERS = Counter("rpc_rejected_callers_total", "requests", []):
        "Requests rejected because of the caller's certificate.";
    HTTPFS_REQUEST_SECONDS = Histogram("httpfs_request_seconds", "seconds", [op]):
        "Latency of WebHDFS requests, until the response headers are ready.";
    HTTPFS_REQUESTS = Counter("httpfs_requests_total", "requests", [op, status]):
        "WebHDFS requests, by operation and HTTP status.";
    HTTPFS_FALSE_RENAMES = Counter("httpfs_false_renames_total", "renames", []):
        "Failed renames of Hadoop's client, which were answered with `false`.";
    S3_REQUEST_SECONDS = Histogram("s3_request_seconds", "seconds", [op]):
        "Latency of S3 requests, until the response headers are ready.";
    S3_REQUESTS = Counter("s3_requests_total", "requests", [op, status]):
        "S3 requests, by operation and HTTP status. The operation is Unknown if it is unsupported or the signature is wrong.";
    S3_RECEIVED_BYTES = Counter("s3_received_bytes_total", "bytes", [op]):
        "Bodies of S3 requests, with the framing of signed chunks.";
    S3_SENT_BYTES = Counter("s3_sent_bytes_total", "bytes", [op]):
        "Bodies of S3 responses.";
    SCM_APPLIED_COMMANDS = Counter("scm_applied_commands_total", "commands", [op]):
        "Raft commands that SCM has applied.";
    SCM_REJECTED_COMMANDS = Counter("scm_rejected_commands_total", "commands", [op]):
        "Raft commands that failed validation and had no effect.";
    SCM_HEARTBEATS = Counter("scm_heartbeats_total", "heartbeats", []):
        "Heartbeats received from datanodes.";
    SCM_REQUEST_SECONDS = Histogram("scm_request_seconds", "seconds", [op, ok]):
        "Latency of requests to SCM's block service.";
    TIME_ASSUMPTION_BREACHES = Counter("time_assumption_breaches_total", "breaches", [assumption]):
        "Noticed breaches of the assumptions about time that docs/design/raft.md lists.";
}

/// Registers the help texts with the installed recorder.
pub(crate) fn describe() {
    for metric in ALL {
        let help = metric.description();
        match metric.kind {
            Kind::Counter => metrics::describe_counter!(metric.name, help),
            Kind::Gauge => metrics::describe_gauge!(metric.name, help),
            Kind::Histogram => metrics::describe_histogram!(metric.name, help),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DOCUMENT: &str = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../docs/reference/metrics.md"
    );
    /// The generated rows follow this line.
    const RULE: &str = "|---|---|---|---|---|\n";

    #[test]
    fn the_document_lists_the_table() {
        let actual = std::fs::read_to_string(DOCUMENT).unwrap();
        let mut expected = actual.split_once(RULE).unwrap().0.to_owned() + RULE;
        for metric in ALL {
            let Metric {
                name, unit, help, ..
            } = metric;
            let (kind, labels) = (metric.kind, metric.labels.join(", "));
            expected += &format!("| `{name}` | {kind:?} | {unit} | {labels} | {help} |\n");
        }
        if std::env::var_os("UPDATE_DOCS").is_some() {
            std::fs::write(DOCUMENT, expected).unwrap();
        } else {
            assert!(
                actual == expected,
                "docs/reference/metrics.md is out of date: run `make docs`"
            );
        }
    }

    #[test]
    fn names_are_unique_and_end_in_unit_and_type() {
        for Metric {
            name, kind, unit, ..
        } in ALL
        {
            assert_eq!(
                ALL.iter().filter(|other| other.name == *name).count(),
                1,
                "{name}"
            );
            assert_eq!(name.ends_with("_total"), *kind == Kind::Counter, "{name}");
            for base in ["bytes", "seconds"] {
                assert_eq!(
                    name.trim_end_matches("_total").ends_with(base),
                    *unit == base,
                    "{name}"
                );
            }
        }
    }
}
