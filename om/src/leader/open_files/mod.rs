//! The open files of each session. This is soft state, which a new leader rebuilds from the sessions' announcements.
//!
//! Until its announcement arrives, a session is assumed to have every file open. An inode that is unlinked in that time
//! is kept for the session, and released if the announcement does not list it.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::time::Duration;

use bytes::Bytes;
use dashmap::DashMap;
use ozone_model::grants::{MAX_RECOVERED_PATH_BYTES, MAX_RECOVERED_PATHS};
use ozone_proto::namespace::{DirRef, InodeRef, MountCounts, RecoveredFiles};
use ozone_telemetry::metric::{LATENCY_BOUNDS, MOUNT_CALLS};
use parking_lot::Mutex;

use crate::state::namespace::unlink::{MAX_GUESSED_HOLDERS, UNKNOWN_HOLDERS};
use crate::state::principal::Principal;

#[derive(Default)]
struct SessionState {
    /// Id of the client that opened the session.
    client: Bytes,
    last_seen: Duration,
    announced: bool,
    /// Whether it has been silent for so long that it counts only for the files that it is known to have open.
    is_dormant: bool,
    /// How long it has been dormant since its last keepalive, under all leaders, and the value in its row.
    dormancy: Duration,
    recorded_dormancy: Duration,
    /// Whether the session opens files only to download them. It expects no later writes, and is never resumed.
    only_downloads: bool,
    /// Whether it is from before a restore, so that its client can never use it again.
    is_stale: bool,
    /// The version of its last heartbeat, or 0.
    protocol: u32,
    /// From its last keepalive.
    counts: Option<MountCounts>,
}

impl SessionState {
    fn may_have_all_open(&self) -> bool {
        !self.announced && !self.is_dormant
    }
}

/// The sessions that [may have all files open](SessionState::may_have_all_open).
#[derive(Default)]
struct Unannounced {
    mounts: BTreeSet<u64>,
    downloaders: BTreeSet<u64>,
}

/// The Open requests of one session for one inode that have no reply yet.
struct Attempts {
    count: u32,
    /// Whether the inode stays open even if they all fail.
    is_open: bool,
}

/// An Open request in progress. Its [hold](OpenFiles::hold) ends with it, unless it or another open succeeds.
#[must_use]
pub(crate) struct OpenAttempt<'a> {
    files: &'a OpenFiles,
    session: u64,
    object: u64,
}

impl OpenAttempt<'_> {
    pub(crate) fn succeed(self) {
        if let Some(mut attempts) = self.files.attempts.get_mut(&(self.session, self.object)) {
            attempts.is_open = true;
        }
    }
}

impl Drop for OpenAttempt<'_> {
    fn drop(&mut self) {
        let Self {
            files,
            session,
            object,
        } = *self;
        files
            .attempts
            .remove_if_mut(&(session, object), |_, attempts| {
                attempts.count -= 1;
                if attempts.count == 0 && !attempts.is_open {
                    files.released(session, object);
                }
                attempts.count == 0
            });
    }
}

/// Open inodes and the sessions that hold them.
#[derive(Default)]
pub struct OpenFiles {
    holders: DashMap<u64, BTreeSet<u64>>,
    /// The same by session, and whether each hold may be for writing. An announcement does not tell, so all of its files
    /// are. Changed under the lock in `holders`.
    held: DashMap<u64, BTreeMap<u64, bool>>,
    /// By session and inode. Locked before the other maps.
    attempts: DashMap<(u64, u64), Attempts>,
    sessions: DashMap<u64, SessionState>,
    /// Changed under the lock of the session.
    unannounced: Mutex<Unannounced>,
    /// The current locations of open inodes that were renamed.
    locations: DashMap<u64, (DirRef, Vec<u8>)>,
}

impl OpenFiles {
    /// Starts a leader's term: awaits an announcement from each of `sessions`.
    pub fn awaiting(sessions: impl IntoIterator<Item = (u64, Bytes)>, now: Duration) -> Self {
        let files = Self::default();
        for (id, client) in sessions {
            files.session_opened(id, client, now);
            files.update(id, |state| state.announced = false);
        }
        files
    }

    /// Changes the state of a session, and its place among the unannounced ones.
    fn update<T>(&self, session: u64, change: impl FnOnce(&mut SessionState) -> T) -> Option<T> {
        let mut state = self.sessions.get_mut(&session)?;
        let place = |it: &SessionState| it.may_have_all_open().then_some(it.only_downloads);
        let (before, outcome) = (place(&state), change(&mut state));
        if before != place(&state) {
            let mut index = self.unannounced.lock();
            index.mounts.remove(&session);
            index.downloaders.remove(&session);
            match place(&state) {
                Some(true) => index.downloaders.insert(session),
                Some(false) => index.mounts.insert(session),
                None => false,
            };
        }
        Some(outcome)
    }

    /// Registers a new session of `client`.
    pub fn session_opened(&self, session: u64, client: Bytes, now: Duration) {
        self.sessions.insert(
            session,
            SessionState {
                client,
                last_seen: now,
                announced: true,
                ..Default::default()
            },
        );
    }

    /// The session is the successor of an expired one, and has to announce its open files.
    pub fn session_resumed(&self, session: u64) {
        self.update(session, |state| state.announced = false);
        self.release_all(session);
    }

    /// Records that the session holds no leases, and thus belongs to a gateway or a command.
    pub(crate) fn set_only_downloads(&self, session: u64) {
        self.update(session, |state| state.only_downloads = true);
    }

    /// Whether the session exists, and belongs to a mount.
    pub(crate) fn has_leases(&self, session: u64) -> bool {
        self.sessions
            .get(&session)
            .is_some_and(|state| !state.only_downloads)
    }

    /// Records that a new epoch makes the positions of all present clients stale.
    pub(crate) fn mark_all_stale(&self) {
        self.sessions
            .iter_mut()
            .for_each(|mut it| it.is_stale = true);
    }

    pub(crate) fn is_stale(&self, session: u64) -> bool {
        self.sessions.get(&session).is_some_and(|it| it.is_stale)
    }

    pub(crate) fn has_announced(&self, session: u64) -> bool {
        self.sessions
            .get(&session)
            .is_some_and(|state| state.announced)
    }

    /// Until its next keepalive, the session keeps no further files that it has not announced. Returns whether that is new.
    pub(crate) fn set_dormant(&self, session: u64) -> bool {
        self.update(session, |it| std::mem::replace(&mut it.is_dormant, true)) == Some(false)
    }

    /// Continues the count of earlier leaders.
    pub(crate) fn inherit_dormancy(&self, session: u64, recorded: Duration) {
        if let Some(mut state) = self.sessions.get_mut(&session) {
            (state.dormancy, state.recorded_dormancy) = (recorded, recorded);
        }
    }

    /// Adds `time` to the dormancy of the session if it is dormant, and returns the total.
    pub(crate) fn add_dormancy(&self, session: u64, time: Duration) -> Duration {
        let state = self.sessions.get_mut(&session).filter(|it| it.is_dormant);
        state.map_or(Duration::ZERO, |mut state| {
            state.dormancy += time;
            state.dormancy
        })
    }

    /// Returns each session whose dormancy has ended or grown by `step`, with the new value for its row.
    pub(crate) fn take_dormancies(&self, step: Duration) -> Vec<(u64, Duration)> {
        let mut due = Vec::new();
        for mut state in self.sessions.iter_mut() {
            let recorded = state.recorded_dormancy;
            if state.dormancy < recorded || state.dormancy - recorded > step {
                state.recorded_dormancy = state.dormancy;
                due.push((*state.key(), state.dormancy));
            }
        }
        due
    }

    /// Copies the open files of an expiring session to its successor.
    pub fn copy_to_successor(&self, session: u64, successor: u64) {
        for object in self.of_session(session, usize::MAX) {
            self.hold(successor, object, false);
        }
    }

    /// Whether the session is known to have the inode open.
    pub fn has_open(&self, session: u64, object: u64) -> bool {
        self.holders
            .get(&object)
            .is_some_and(|held| held.contains(&session))
    }

    /// Returns up to `limit` inodes that the session has open.
    pub(crate) fn of_session(&self, session: u64, limit: usize) -> Vec<u64> {
        let held = self.held.get(&session);
        held.map_or_else(Vec::new, |it| it.keys().copied().take(limit).collect())
    }

    /// Returns the time since the session's last keepalive, or `None` if it is not active.
    pub fn silence(&self, session: u64, now: Duration) -> Option<Duration> {
        Some(now.saturating_sub(self.sessions.get(&session)?.last_seen))
    }

    /// Records the protocol version of a heartbeat of the session `own`, which names the sessions `named`.
    pub(crate) fn set_protocol(&self, own: u64, named: &[u64], version: u32) {
        for session in std::iter::once(&own).chain(named) {
            if let Some(mut state) = self.sessions.get_mut(session) {
                state.protocol = version;
            }
        }
    }

    /// Returns the protocol version of the session's client, or 0 if it is unknown.
    pub(crate) fn protocol(&self, session: u64) -> u32 {
        self.sessions
            .get(&session)
            .map_or(0, |state| state.protocol)
    }

    /// Keeps the statistics of a mount, unless they are larger than those of a real one.
    pub(crate) fn set_counts(&self, session: u64, counts: &MountCounts) {
        let fits = counts.calls.len() <= MOUNT_CALLS.len()
            && counts
                .calls
                .iter()
                .all(|it| it.counts.len() <= LATENCY_BOUNDS.len() + 1)
            && counts.recovered.as_ref().is_none_or(|files| {
                files.paths.len() <= MAX_RECOVERED_PATHS
                    && (files.paths.iter()).all(|it| it.len() <= MAX_RECOVERED_PATH_BYTES)
            });
        if fits && let Some(mut state) = self.sessions.get_mut(&session) {
            state.counts = Some(counts.clone());
        }
    }

    /// Returns the files that the mount has named in its last keepalive.
    pub(crate) fn recovered_files(&self, session: u64) -> Option<RecoveredFiles> {
        let state = self.sessions.get(&session)?;
        state.counts.as_ref()?.recovered.clone()
    }

    /// Returns the statistics of the sessions whose last keepalive came at `since` or later.
    pub(crate) fn counts(&self, since: Duration) -> Vec<(u64, MountCounts)> {
        let heard = self.sessions.iter().filter(|it| it.last_seen >= since);
        heard
            .filter_map(|it| Some((*it.key(), it.counts.clone()?)))
            .collect()
    }

    /// Returns the live sessions that `client` has opened.
    pub(crate) fn sessions_of(&self, client: &[u8]) -> Vec<u64> {
        let own = self.sessions.iter().filter(|it| it.client == client);
        own.map(|it| *it.key()).collect()
    }

    /// Returns whether the session belongs to another client. False for an unknown or expired session.
    pub fn is_foreign(&self, session: u64, client: &[u8]) -> bool {
        let state = self.sessions.get(&session);
        session == UNKNOWN_HOLDERS || state.is_some_and(|state| state.client != client)
    }

    /// Removes a session and its open files.
    pub fn session_closed(&self, session: u64) {
        self.mark_announced(session);
        self.sessions.remove(&session);
        self.release_all(session);
    }

    fn release_all(&self, session: u64) {
        for object in self.of_session(session, usize::MAX) {
            self.released(session, object);
        }
    }

    fn mark_announced(&self, session: u64) {
        if self.update(session, |it| std::mem::replace(&mut it.announced, true)) == Some(false) {
            self.prune_locations();
        }
    }

    /// Drops the locations of inodes that are no longer open, unless announcements are outstanding.
    fn prune_locations(&self) {
        if !self.waits_for_announcements() {
            self.locations
                .retain(|object, _| self.holders.contains_key(object));
        }
    }

    fn prune_location(&self, object: u64) {
        if !self.may_be_open(object) {
            self.locations.remove(&object);
        }
    }

    /// Returns whether any session has or may have the inode open.
    fn may_be_open(&self, object: u64) -> bool {
        self.waits_for_announcements() || self.holders.contains_key(&object)
    }

    fn waits_for_announcements(&self) -> bool {
        let index = self.unannounced.lock();
        !index.mounts.is_empty() || !index.downloaders.is_empty()
    }

    /// Returns the sessions that have not announced their open files, also dormant ones, unless many of them are mounts.
    pub(crate) fn few_unannounced(&self) -> Option<Vec<u64>> {
        let unannounced = self.sessions.iter().filter(|it| !it.announced);
        let all = Vec::from_iter(unannounced.map(|it| (*it.key(), it.only_downloads)));
        let mounts = all.iter().filter(|(_, only_downloads)| !only_downloads);
        (mounts.count() <= MAX_GUESSED_HOLDERS).then(|| all.into_iter().map(|it| it.0).collect())
    }

    /// Records a keepalive. Returns whether the session must announce its open files, or `None` if it is unknown.
    pub fn keep_alive(&self, session: u64, now: Duration) -> Option<bool> {
        self.update(session, |state| {
            (state.last_seen, state.is_dormant, state.dormancy) = (now, false, Duration::ZERO);
            !state.announced
        })
    }

    /// Restarts the timeout of every session.
    pub fn keep_all_alive(&self, now: Duration) {
        let sessions = self.sessions.iter_mut();
        sessions.for_each(|mut session| session.last_seen = now);
    }

    /// Records the session's announcement of all its open files.
    pub fn announced(&self, session: u64, opens: &[u64]) {
        for object in opens {
            self.opened(session, *object);
        }
        self.mark_announced(session);
    }

    /// Returns the sessions that have been silent for longer than `limit`, each with that time.
    pub fn silent(&self, now: Duration, limit: Duration) -> Vec<(u64, Duration)> {
        let all = self
            .sessions
            .iter()
            .map(|s| (*s.key(), now.saturating_sub(s.last_seen)));
        all.filter(|(_, silence)| *silence > limit).collect()
    }

    pub(crate) fn begin_open(&self, session: u64, object: u64) -> OpenAttempt<'_> {
        let first = || Attempts {
            count: 0,
            is_open: self.has_open(session, object),
        };
        self.attempts
            .entry((session, object))
            .or_insert_with(first)
            .count += 1;
        OpenAttempt {
            files: self,
            session,
            object,
        }
    }

    /// Records an open by `session`, which may be for writing.
    pub fn opened(&self, session: u64, object: u64) {
        self.confirm(session, object, true);
    }

    pub(crate) fn opened_for_reading(&self, session: u64, object: u64) {
        self.confirm(session, object, false);
    }

    /// Like [`Self::hold`], but outlasts the failure of an [`OpenAttempt`].
    fn confirm(&self, session: u64, object: u64, writes: bool) {
        let _locked = self
            .attempts
            .entry((session, object))
            .and_modify(|it| it.is_open = true);
        self.hold(session, object, writes);
    }

    /// Whether a mount among `holders` has or may have the inode open for writing.
    pub(crate) fn may_have_writer(&self, object: u64, holders: &[u64]) -> bool {
        holders.iter().any(|session| {
            let is_mount = |it: &SessionState| !it.only_downloads && !it.is_stale;
            let state = self.sessions.get(session).filter(|it| is_mount(it));
            let Some(is_unknown) = state.map(|it| it.may_have_all_open()) else {
                return *session == UNKNOWN_HOLDERS;
            };
            let writes = |held: &BTreeMap<u64, bool>| held.get(&object) == Some(&true);
            is_unknown || self.held.get(session).is_some_and(|it| writes(&it))
        })
    }

    /// Counts the inode as open during an [`OpenAttempt`]. A hold that `writes` does so until the session's last close.
    pub(crate) fn hold(&self, session: u64, object: u64, writes: bool) {
        if session != 0 {
            let mut holders = self.holders.entry(object).or_default();
            holders.insert(session);
            let mut held = self.held.entry(session).or_default();
            *held.entry(object).or_default() |= writes;
        }
    }

    /// Records the session's last close of the inode.
    pub fn released(&self, session: u64, object: u64) {
        let was_last = self.holders.remove_if_mut(&object, |_, holders| {
            holders.remove(&session);
            self.held.remove_if_mut(&session, |_, held| {
                held.remove(&object);
                held.is_empty()
            });
            holders.is_empty()
        });
        if was_last.is_some() {
            self.prune_location(object);
        }
    }

    /// Returns the number of pairs of an open inode and its session, and the lowest `limit` of them after `after`.
    pub(crate) fn page(&self, after: Option<(u64, u64)>, limit: usize) -> (usize, Vec<(u64, u64)>) {
        let (mut total, mut page) = (0, BinaryHeap::new());
        for held in &self.holders {
            total += held.len();
            let opens = held.iter().map(|session| (*held.key(), *session));
            for open in opens.filter(|open| Some(*open) > after) {
                page.push(open);
                if page.len() > limit {
                    page.pop();
                }
            }
        }
        (total, page.into_sorted_vec())
    }

    /// The sessions for which the inode must outlive its last name. With `may_summarize`, [`UNKNOWN_HOLDERS`] stands for
    /// many unannounced mounts.
    pub fn holders(&self, object: u64, may_summarize: bool) -> Vec<u64> {
        // Locked throughout, because an announcement and a resumption move a session between the index and the holders.
        let index = self.unannounced.lock();
        let mut held = index.downloaders.clone();
        match may_summarize && index.mounts.len() > MAX_GUESSED_HOLDERS {
            true => held.extend([UNKNOWN_HOLDERS]),
            false => held.extend(&index.mounts),
        }
        if let Some(known) = self.holders.get(&object) {
            held.extend(&*known);
        }
        held.into_iter().collect()
    }

    /// Those of the [`holders`](Self::holders) that are no mounts.
    pub(crate) fn downloaders(&self, object: u64) -> Vec<u64> {
        let mut held = self.holders(object, true);
        held.retain(|it| *it != UNKNOWN_HOLDERS && !self.has_leases(*it));
        held
    }

    /// Returns whether the session has the inode open or has not announced its open files yet.
    pub fn may_have_open(&self, session: u64, object: u64) -> bool {
        let is_unknown = self
            .sessions
            .get(&session)
            .is_some_and(|s| s.may_have_all_open());
        is_unknown || session == UNKNOWN_HOLDERS || self.has_open(session, object)
    }

    /// Records the new location of an inode for as long as it may be open.
    pub fn record_rename(&self, object: u64, dir: DirRef, name: &[u8]) {
        if self.may_be_open(object) {
            self.locations.insert(object, (dir, name.to_vec()));
            // The last session may have closed the inode concurrently.
            self.prune_location(object);
        }
    }

    /// Updates a possibly stale reference to the inode's current location. Never changes its bucket.
    /// The reference of a `caller` that may guess ids stays: it proves the knowledge of a name, and the reply repeats it.
    pub fn refresh_location(&self, inode: Option<&mut InodeRef>, caller: Option<&Principal>) {
        let Some(inode) = inode.filter(|_| caller.is_none_or(Principal::may_resolve_ids)) else {
            return;
        };
        let named = inode.dir.unwrap_or_default();
        if let Some(location) = self.locations.get(&inode.object_id)
            && (location.0.volume_id, location.0.bucket_id) == (named.volume_id, named.bucket_id)
        {
            inode.dir = Some(location.0);
            inode.name = location.1.clone().into();
        }
    }
}

#[cfg(test)]
mod tests;
