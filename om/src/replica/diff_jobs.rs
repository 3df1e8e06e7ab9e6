//! The table of snapshot diff jobs. The leader computes each diff once. Jobs are soft state, so a new leader
//! computes a diff again when a client asks for its report.

use std::collections::HashMap;
use std::sync::Arc;

use ozone_common::rng::Rng;
use ozone_proto::om::SnapshotDiffJobProto;
use ozone_proto::om::snapshot_diff_response::JobStatusProto;
use parking_lot::Mutex;

use crate::error::Result;
use crate::state::snapshots::diff::store::{Report, ReportStore};

/// Capacity of the table. The oldest job is evicted first.
const MAX_JOBS: usize = 64;

/// The trees that a job compares.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct JobKey {
    pub bucket: u64,
    /// The index of a snapshot, or `None` for the live tree.
    pub from: Option<u64>,
    pub to: Option<u64>,
    /// Set if a tree is the live one. The report of an earlier tenure may be older than the last submission.
    pub tenure: Option<u64>,
}

impl JobKey {
    /// Whether the report depends on the time of the job.
    pub fn is_live(&self) -> bool {
        self.tenure.is_some()
    }
}

/// A snapshot diff job.
#[derive(Clone)]
pub struct Job {
    /// The job as listings show it.
    pub description: SnapshotDiffJobProto,
    pub outcome: JobState,
}

impl Job {
    fn is_running(&self, id: &str) -> bool {
        self.description.job_id() == id && matches!(self.outcome, JobState::Running)
    }
}

/// The result of submitting a job.
pub enum Submission {
    /// The caller must run the new job with this id.
    New(String),
    /// The same diff is already running or done.
    Existing(JobState),
}

/// The state of a job.
#[derive(Clone)]
pub enum JobState {
    Running,
    Cancelled,
    /// Holds the error message.
    Failed(String),
    Done(Arc<Report>),
}

impl JobState {
    /// Returns the status code of the protocol.
    pub fn status(&self) -> JobStatusProto {
        match self {
            Self::Running => JobStatusProto::InProgress,
            Self::Cancelled => JobStatusProto::Cancelled,
            Self::Failed(_) => JobStatusProto::Failed,
            Self::Done(_) => JobStatusProto::Done,
        }
    }
}

/// The jobs of this leader.
pub struct Jobs {
    jobs: Mutex<HashMap<JobKey, Job>>,
    reports: ReportStore,
}

impl Jobs {
    /// Creates an empty table that stores its results in `reports`.
    pub fn new(reports: ReportStore) -> Self {
        Self {
            jobs: Mutex::default(),
            reports,
        }
    }

    /// Creates an empty report.
    pub fn report(&self) -> Result<Report> {
        self.reports.begin()
    }

    pub fn find(&self, job_key: JobKey) -> Option<Job> {
        self.jobs.lock().get(&job_key).cloned()
    }

    /// Returns false once the job has finished, or was cancelled or evicted.
    pub fn is_running(&self, job_key: JobKey, id: &str) -> bool {
        let jobs = self.jobs.lock();
        jobs.get(&job_key).is_some_and(|job| job.is_running(id))
    }

    /// Registers a running job, unless the same diff of two snapshots is already running or done.
    pub fn begin(
        &self,
        job_key: JobKey,
        mut description: SnapshotDiffJobProto,
        rng: &dyn Rng,
    ) -> Submission {
        let mut jobs = self.jobs.lock();
        if let Some(known) = jobs.get(&job_key)
            && !job_key.is_live()
            && matches!(known.outcome, JobState::Running | JobState::Done(_))
        {
            return Submission::Existing(known.outcome.clone());
        }
        let id = rng.uuid().to_string();
        description.job_id = Some(id.clone());
        let outcome = JobState::Running;
        let job = Job {
            description,
            outcome,
        };
        jobs.insert(job_key, job);
        if jobs.len() > MAX_JOBS {
            let age = |job: &Job| job.description.creation_time();
            let oldest = jobs.iter().min_by_key(|(_, job)| age(job));
            if let Some(oldest) = oldest.map(|(job_key, _)| *job_key) {
                jobs.remove(&oldest);
            }
        }
        Submission::New(id)
    }

    /// Records the final state of the job `id`, if it is still running.
    pub fn end(&self, job_key: JobKey, id: &str, outcome: JobState) {
        if let Some(job) = self.jobs.lock().get_mut(&job_key)
            && job.is_running(id)
        {
            if let JobState::Done(found) = &outcome {
                job.description.total_diff_entries = Some(found.len());
            }
            job.outcome = outcome;
        }
    }

    /// Returns all jobs of a bucket.
    pub fn of_bucket(&self, bucket: u64) -> Vec<Job> {
        let jobs = self.jobs.lock();
        let of_bucket = jobs.iter().filter(|(key, _)| key.bucket == bucket);
        of_bucket.map(|(_, job)| job.clone()).collect()
    }
}
