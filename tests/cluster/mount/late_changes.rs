//! A mount that returns after its eviction sends the files that its programs have closed, or stores them as recovered files.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::signal::Signal;
use ozone_tests::cluster::{EVICTION_TIMEOUT, SecondMount};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

use crate::locks::program::Program;

const TIMEOUT: Duration = Duration::from_secs(180);
/// The files that exist before the outage.
const OLD_FILES: [&str; 5] = ["edited", "contested", "consumed", "removed", "replaced"];
/// The changes of the job. The content of `upload` goes to the datanodes.
const JOB: &str = "save('small', 'late'), save('upload', 'u' * 200_000), save('taken', 'late'), \
    save('edited', 'late'), save('contested', 'late'), save('consumed', 'late'), os.unlink('removed'), \
    save('tmp', 'late'), os.rename('tmp', 'replaced'), save('_SUCCESS', '')";

/// The names and contents of a directory. The name of a recovered file lacks its number.
pub(crate) type State = BTreeMap<String, String>;

pub(crate) fn state(dir: &Path) -> State {
    let entries = fs::read_dir(dir).unwrap().map(Result::unwrap);
    let file = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().unwrap();
        let name = name.trim_end_matches(|it: char| it.is_ascii_digit());
        if name.ends_with(".recovered-") {
            assert_eq!(entry.metadata().unwrap().mode() & 0o777, 0o600, "{name}");
        }
        let content = fs::read_to_string(entry.path()).unwrap();
        // Keeps the output of a failure short.
        (
            name.to_owned(),
            content.replace(&"u".repeat(200_000), "large"),
        )
    };
    entries.map(file).collect()
}

pub(crate) fn files<const N: usize>(files: [(&str, &str); N]) -> State {
    State::from_iter(files.map(|(name, content)| (name.to_owned(), content.to_owned())))
}

/// One directory on the cluster's own mount, `here`, and on a stopped mount that has not sent the changes of [`JOB`].
pub(crate) struct Outage {
    pub(crate) here: PathBuf,
    pub(crate) there: PathBuf,
    _job: Program,
    pub(crate) second: SecondMount,
    pub(crate) cluster: Cluster,
}

impl Outage {
    /// The job evaluates `first` before its changes. `evict` must end the session, unless a listing is to do so.
    pub(crate) fn begin(layout: &str, first: &str, evict: impl Fn(&Cluster, &SecondMount)) -> Self {
        let cluster =
            Cluster::start(ClusterOptions::single_replica().evicting_after(EVICTION_TIMEOUT));
        cluster.sh("volume create vol");
        cluster.sh(&format!("bucket create vol/bucket --layout {layout}"));
        let second = cluster.mount_again();
        let mut attempts = 0..;
        // On a busy machine, the mount may send the changes before it stops.
        let (here, there, job) = wait_for(TIMEOUT, || {
            let dir = format!("vol/bucket/try{}", attempts.next().unwrap());
            let (here, there) = (cluster.mountpoint().join(&dir), second.path().join(&dir));
            fs::create_dir(&there).unwrap();
            for name in OLD_FILES {
                fs::write(there.join(name), "old").unwrap();
            }
            let job = Program::start(&there.join("../lock"), first);
            job.run(&format!("os.chdir({there:?})"));
            // Reports the loss of an earlier attempt, if that had one.
            let _ = File::open(second.path()).unwrap().sync_all();
            cluster.await_delegation(&there);
            File::open(second.path()).unwrap().sync_all().unwrap();
            let before = state(&there);
            let pid = second.pid();
            job.run(&format!("({JOB}, os.kill({pid}, signal.SIGSTOP))[-1]"));
            evict(&cluster, &second);
            if state(&here) != before {
                second.signal(Signal::SIGCONT);
                return Err("changes were sent before the stop".to_owned());
            }
            Ok((here, there, job))
        });
        Self {
            here,
            there,
            _job: job,
            second,
            cluster,
        }
    }

    /// Lets the mount continue. Returns the directory, and whether the mount has reported no loss.
    pub(crate) fn end(&self) -> (State, bool) {
        self.second.signal(Signal::SIGCONT);
        let is_whole = File::open(self.second.path()).unwrap().sync_all().is_ok();
        let found = state(&self.here);
        assert_eq!(state(&self.there), found);
        (found, is_whole)
    }
}

impl Drop for Outage {
    fn drop(&mut self) {
        self.second.signal(Signal::SIGCONT);
    }
}

pub(crate) fn conflicts_become_recovered_files(layout: &str) {
    let outage = Outage::begin(layout, "None", |_, _| ());
    for name in ["taken", "contested"] {
        fs::write(outage.here.join(name), "other").unwrap();
    }
    fs::remove_file(outage.here.join("consumed")).unwrap();
    let expected = files([
        ("small", "late"),
        ("upload", "large"),
        ("edited", "late"),
        ("taken", "other"),
        (".taken.recovered-", "late"),
        ("contested", "other"),
        (".contested.recovered-", "late"),
        (".consumed.recovered-", "late"),
        // After a conflict, the mount removes and replaces nothing, and creates no marker.
        ("removed", "old"),
        ("replaced", "old"),
        ("tmp", "late"),
    ]);
    assert_eq!(outage.end(), (expected, false));
    let place = outage.second.path().to_str().unwrap();
    let phrases = [
        place,
        "4 recovered files",
        "/vol/bucket/try",
        "/.taken.recovered-",
        "/tmp",
    ];
    outage.cluster.doctor().finds("recovered_files", &phrases);
}

#[test]
fn an_evicted_mount_sends_its_closed_files_and_recovers_those_that_conflict() {
    conflicts_become_recovered_files("fso");
}
