//! A test state machine: an in-memory map that only a flush saves. A kill reverts it to the last flush, and the log
//! must replay the rest.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use ozone_raft::{ApplyBatch, StateMachine, StateMachineError, TableChecksum};

#[derive(Default, Clone)]
struct State {
    position: Vec<u8>,
    values: BTreeMap<String, String>,
}

pub(crate) struct MapMachine {
    file: PathBuf,
    state: Mutex<State>,
    dead: AtomicBool,
    found_corrupt: AtomicBool,
    pub(crate) restores: AtomicU64,
    pub(crate) refuse_restores: AtomicBool,
}

impl State {
    fn to_bytes(&self) -> Vec<u8> {
        let mut out = (self.position.len() as u64).to_le_bytes().to_vec();
        out.extend_from_slice(&self.position);
        for (key, value) in &self.values {
            out.extend_from_slice(format!("{key}={value}\n").as_bytes());
        }
        out
    }

    fn from_bytes(bytes: &[u8]) -> Self {
        let (len, rest) = bytes.split_at(8);
        let (position, text) = rest.split_at(u64::from_le_bytes(len.try_into().unwrap()) as usize);
        let lines = std::str::from_utf8(text).unwrap().lines();
        let values = lines.map(|line| line.split_once('=').unwrap());
        Self {
            position: position.to_vec(),
            values: values.map(|(k, v)| (k.to_owned(), v.to_owned())).collect(),
        }
    }
}

impl MapMachine {
    pub(crate) fn open(dir: &Path) -> Arc<Self> {
        fs::create_dir_all(dir).unwrap();
        let file = dir.join("map");
        let state = fs::read(&file)
            .map(|bytes| State::from_bytes(&bytes))
            .unwrap_or_default();
        Arc::new(Self {
            file,
            state: Mutex::new(state),
            dead: AtomicBool::new(false),
            found_corrupt: AtomicBool::new(false),
            restores: AtomicU64::new(0),
            refuse_restores: AtomicBool::new(false),
        })
    }

    pub(crate) fn get(&self, key: &str) -> Option<String> {
        self.state.lock().unwrap().values.get(key).cloned()
    }

    pub(crate) fn len(&self) -> usize {
        self.state.lock().unwrap().values.len()
    }

    /// Changes the state behind the log's back.
    pub(crate) fn corrupt(&self, key: &str) {
        self.state
            .lock()
            .unwrap()
            .values
            .insert(key.to_owned(), "corrupt".to_owned());
    }

    /// Makes all further saves fail.
    pub(crate) fn kill(&self) {
        self.dead.store(true, Ordering::SeqCst);
    }

    fn save(&self, path: &Path) -> Result<(), StateMachineError> {
        if self.dead.load(Ordering::SeqCst) {
            return Err(StateMachineError::new("killed"));
        }
        let tmp = path.with_extension("tmp");
        fs::write(&tmp, self.state.lock().unwrap().to_bytes())?;
        Ok(fs::rename(&tmp, path)?)
    }
}

impl StateMachine for MapMachine {
    fn load(&self) -> Result<Option<Vec<u8>>, StateMachineError> {
        let position = self.state.lock().unwrap().position.clone();
        Ok(Some(position).filter(|position| !position.is_empty()))
    }

    /// The command `key=value` sets a key and returns its previous value. It fails for a [corrupt](Self::corrupt) key.
    fn apply(&self, batch: ApplyBatch<'_>) -> Result<Vec<Bytes>, StateMachineError> {
        let mut state = self.state.lock().unwrap();
        let is_corrupt = |command: &ozone_raft::Command| {
            let (key, _) = std::str::from_utf8(&command.data)
                .unwrap()
                .split_once('=')
                .unwrap();
            state
                .values
                .get(key)
                .is_some_and(|value| value == "corrupt")
        };
        if batch.commands.iter().any(is_corrupt) {
            self.found_corrupt.store(true, Ordering::SeqCst);
            return Err(StateMachineError::new("a bad row"));
        }
        let replies = batch.commands.iter().map(|command| {
            let text = std::str::from_utf8(&command.data).unwrap();
            let (key, value) = text.split_once('=').unwrap();
            let before = state.values.insert(key.to_owned(), value.to_owned());
            Bytes::from(before.unwrap_or_default())
        });
        let replies = replies.collect();
        state.position = batch.position.to_vec();
        Ok(replies)
    }

    fn flush(&self) -> Result<(), StateMachineError> {
        self.save(&self.file)
    }

    fn checkpoint(&self, dir: &Path) -> Result<(), StateMachineError> {
        let inner = dir.join("part");
        fs::create_dir(&inner)?;
        self.save(&inner.join("map"))
    }

    fn checksum(&self, pinned: &mut dyn FnMut()) -> Result<Vec<TableChecksum>, StateMachineError> {
        let values = self.state.lock().unwrap().values.clone();
        pinned();
        let crc32c = ozone_common::checksum::crc32c(format!("{values:?}").as_bytes());
        Ok(vec![TableChecksum {
            name: "map".to_owned(),
            rows: values.len() as u64,
            crc32c,
        }])
    }

    fn corruption(&self) -> Option<String> {
        self.found_corrupt
            .load(Ordering::SeqCst)
            .then(|| "a bad row".to_owned())
    }

    fn checkpoint_dir(&self) -> Option<PathBuf> {
        Some(self.file.with_file_name("checkpoints"))
    }

    fn restore(&self, dir: &Path) -> Result<(), StateMachineError> {
        if self.refuse_restores.load(Ordering::SeqCst) {
            return Err(StateMachineError::new("refused"));
        }
        let state = State::from_bytes(&fs::read(dir.join("part").join("map"))?);
        *self.state.lock().unwrap() = state;
        self.found_corrupt.store(false, Ordering::SeqCst);
        self.restores.fetch_add(1, Ordering::SeqCst);
        self.save(&self.file)
    }
}
