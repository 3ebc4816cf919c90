//! A simulated disk in memory. It loses unsynced data in a crash, tears writes at sector
//! boundaries, and fails or stops at a chosen operation. Names are durable only after a sync of
//! their directory.

use std::collections::BTreeMap;
use std::io;
use std::path::{Component, Path};
use std::sync::{Arc, Mutex, MutexGuard};

use super::SECTOR;
use super::disk::{LogDisk, LogFile};

/// What happens to unsynced data in a crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Crash {
    /// All of it is lost.
    Lost,
    /// All of it is kept, because only the process was killed.
    Kept,
    /// This seed decides for each sector, file length and directory.
    Mixed(u64),
}

/// The fault at a chosen operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The machine stops: this operation and all later ones fail. A write is half done, up to a
    /// sector boundary.
    Stop,
    /// Only this operation fails. A write is half done, up to a sector boundary.
    Fail,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct SimDisk {
    state: Arc<Mutex<DiskState>>,
}

#[derive(Debug)]
pub(crate) struct SimFile {
    state: Arc<Mutex<DiskState>>,
    id: usize,
    epoch: u64,
}

#[derive(Debug)]
struct DiskState {
    nodes: Vec<Node>,
    operations: usize,
    fault: Option<(usize, Fault)>,
    /// The number of further files for which there is space to reserve.
    room: usize,
    epoch: u64,
}

#[derive(Debug)]
enum Node {
    Dir { names: BTreeMap<String, usize>, durable: BTreeMap<String, usize> },
    File { bytes: Vec<u8>, durable: Vec<u8>, locked: bool },
}

impl Default for DiskState {
    fn default() -> Self {
        DiskState {
            nodes: vec![Node::dir()],
            operations: 0,
            fault: None,
            room: usize::MAX,
            epoch: 0,
        }
    }
}

impl Node {
    fn dir() -> Self {
        Node::Dir { names: BTreeMap::new(), durable: BTreeMap::new() }
    }
}

impl SimDisk {
    /// Sets a fault for the operation with this number, counted from 0.
    pub(crate) fn fault_at(&self, operation: usize, fault: Fault) {
        self.state().fault = Some((operation, fault));
    }

    /// Limits the number of further files that can reserve space.
    pub(crate) fn has_room_for(&self, files: usize) {
        self.state().room = files;
    }

    /// The number of operations so far that change the disk.
    pub(crate) fn operations(&self) -> usize {
        self.state().operations
    }

    /// Restarts the machine after a crash. Open files can't be used afterwards.
    pub(crate) fn crash(&self, crash: Crash) {
        let mut state = self.state();
        let mut random = Random(if let Crash::Mixed(seed) = crash { seed } else { 0 });
        let mut survives = || match crash {
            Crash::Lost => false,
            Crash::Kept => true,
            Crash::Mixed(_) => random.next(2) == 1,
        };
        state.fault = None;
        state.epoch += 1;
        for node in &mut state.nodes {
            match node {
                Node::Dir { names, durable } => {
                    if !survives() {
                        names.clone_from(durable);
                    }
                    durable.clone_from(names);
                }
                Node::File { bytes, durable, locked } => {
                    let length = if survives() { bytes.len() } else { durable.len() };
                    let mut left = vec![0; length];
                    for (at, sector) in left.chunks_mut(SECTOR).enumerate() {
                        let from = if survives() { &*bytes } else { &*durable };
                        let old = from.get(at * SECTOR..).unwrap_or_default();
                        let shared = old.len().min(sector.len());
                        sector[..shared].copy_from_slice(&old[..shared]);
                    }
                    bytes.clone_from(&left);
                    *durable = left;
                    *locked = false;
                }
            }
        }
    }

    /// Changes the durable content of a file.
    pub(crate) fn tamper(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
        let mut state = self.state();
        let id = state.find(path).unwrap();
        let Node::File { bytes, durable, .. } = &mut state.nodes[id] else { panic!("no file") };
        change(bytes);
        durable.clone_from(bytes);
    }

    /// A second disk with the same content.
    pub(crate) fn copy(&self) -> SimDisk {
        let state = self.state();
        let nodes = state.nodes.iter().map(|node| match node {
            Node::Dir { names, durable } => {
                Node::Dir { names: names.clone(), durable: durable.clone() }
            }
            Node::File { bytes, durable, .. } => {
                Node::File { bytes: bytes.clone(), durable: durable.clone(), locked: false }
            }
        });
        let nodes = nodes.collect();
        let state = DiskState { nodes, operations: 0, fault: None, room: state.room, epoch: 0 };
        SimDisk { state: Arc::new(Mutex::new(state)) }
    }

    fn state(&self) -> MutexGuard<'_, DiskState> {
        self.state.lock().unwrap()
    }

    fn file(&self, id: usize, epoch: u64) -> SimFile {
        SimFile { state: Arc::clone(&self.state), id, epoch }
    }
}

/// A linear congruential generator. The same seed gives the same faults.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn next(&mut self, below: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963);
        (self.0 >> 33) % below
    }

    /// A byte that is not zero.
    pub(crate) fn byte(&mut self) -> u8 {
        u8::try_from(self.next(255)).unwrap() + 1
    }
}

impl DiskState {
    /// Counts an operation. `Err` if it must fail.
    fn step(&mut self) -> io::Result<()> {
        let operation = self.operations;
        self.operations += 1;
        match self.fault {
            Some((at, Fault::Stop)) if operation >= at => Err(io::Error::other("stopped")),
            Some((at, Fault::Fail)) if operation == at => Err(io::ErrorKind::StorageFull.into()),
            _ => Ok(()),
        }
    }

    fn find(&self, path: &Path) -> io::Result<usize> {
        let mut at = 0;
        for part in path.components() {
            let Component::Normal(name) = part else { continue };
            let Node::Dir { names, .. } = &self.nodes[at] else {
                return Err(io::ErrorKind::NotADirectory.into());
            };
            at = *names.get(name.to_str().unwrap()).ok_or(io::ErrorKind::NotFound)?;
        }
        Ok(at)
    }

    fn names(&mut self, dir: &Path) -> io::Result<&mut BTreeMap<String, usize>> {
        let id = self.find(dir)?;
        match &mut self.nodes[id] {
            Node::Dir { names, .. } => Ok(names),
            Node::File { .. } => Err(io::ErrorKind::NotADirectory.into()),
        }
    }

    fn link(&mut self, path: &Path, id: usize) -> io::Result<()> {
        self.names(path.parent().unwrap())?.insert(name_of(path), id);
        Ok(())
    }

    fn add(&mut self, path: &Path, node: Node) -> io::Result<usize> {
        self.nodes.push(node);
        let id = self.nodes.len() - 1;
        self.link(path, id)?;
        Ok(id)
    }

    fn lock(&mut self, id: usize) -> io::Result<()> {
        match &mut self.nodes[id] {
            Node::File { locked: true, .. } => Err(io::ErrorKind::WouldBlock.into()),
            Node::File { locked, .. } => {
                *locked = true;
                Ok(())
            }
            Node::Dir { .. } => Err(io::ErrorKind::IsADirectory.into()),
        }
    }

    fn bytes(&mut self, id: usize) -> &mut Vec<u8> {
        match &mut self.nodes[id] {
            Node::File { bytes, .. } => bytes,
            Node::Dir { .. } => panic!("{id} is a directory"),
        }
    }
}

fn name_of(path: &Path) -> String {
    path.file_name().unwrap().to_str().unwrap().to_owned()
}

impl LogDisk for SimDisk {
    type File = SimFile;

    fn names(&self, dir: &Path) -> io::Result<Vec<String>> {
        Ok(self.state().names(dir)?.keys().cloned().collect())
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.step()?;
        if state.find(dir).is_err() {
            state.add(dir, Node::dir())?;
        }
        Ok(())
    }

    fn create(&self, path: &Path, length: u64) -> io::Result<SimFile> {
        let mut state = self.state();
        state.step()?;
        let id = match state.find(path) {
            Ok(id) => id,
            Err(_) => state
                .add(path, Node::File { bytes: Vec::new(), durable: Vec::new(), locked: false })?,
        };
        if length > 0 {
            let left = state.room.checked_sub(1);
            state.room = left.ok_or(io::ErrorKind::StorageFull)?;
        }
        state.lock(id)?;
        *state.bytes(id) = vec![0; usize::try_from(length).unwrap()];
        Ok(self.file(id, state.epoch))
    }

    fn open(&self, path: &Path) -> io::Result<SimFile> {
        let mut state = self.state();
        let id = state.find(path)?;
        state.lock(id)?;
        Ok(self.file(id, state.epoch))
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let mut state = self.state();
        let id = state.find(path)?;
        Ok(state.bytes(id).clone())
    }

    fn write_whole(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        let mut state = self.state();
        let fault = state.step();
        let id = match state.find(path) {
            Ok(id) => id,
            Err(_) => state
                .add(path, Node::File { bytes: Vec::new(), durable: Vec::new(), locked: false })?,
        };
        let kept = if fault.is_ok() { contents.len() } else { contents.len() / 2 };
        *state.bytes(id) = contents[..kept].to_vec();
        fault?;
        let Node::File { bytes, durable, .. } = &mut state.nodes[id] else { unreachable!() };
        durable.clone_from(bytes);
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.step()?;
        let id = state.find(from)?;
        state.names(from.parent().unwrap())?.remove(&name_of(from));
        state.link(to, id)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.step()?;
        let removed = state.names(path.parent().unwrap())?.remove(&name_of(path));
        removed.map(|_| ()).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.step()?;
        let id = state.find(dir)?;
        let Node::Dir { names, durable } = &mut state.nodes[id] else { panic!("no directory") };
        durable.clone_from(names);
        Ok(())
    }
}

impl SimFile {
    fn change(&self, change: impl FnOnce(&mut Vec<u8>, bool)) -> io::Result<()> {
        let mut state = self.state.lock().unwrap();
        assert_eq!(state.epoch, self.epoch, "the file was opened before the crash");
        let fault = state.step();
        change(state.bytes(self.id), fault.is_ok());
        fault
    }
}

impl Drop for SimFile {
    fn drop(&mut self) {
        let mut state = self.state.lock().unwrap();
        if state.epoch == self.epoch {
            let Node::File { locked, .. } = &mut state.nodes[self.id] else { return };
            *locked = false;
        }
    }
}

impl LogFile for SimFile {
    fn read(&self) -> io::Result<Vec<u8>> {
        Ok(self.state.lock().unwrap().bytes(self.id).clone())
    }

    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let offset = usize::try_from(offset).unwrap();
        self.change(|file, whole| {
            let half = (offset + bytes.len() / 2) / SECTOR * SECTOR;
            let bytes = if whole { bytes } else { &bytes[..half.saturating_sub(offset)] };
            let end = offset + bytes.len();
            file.resize(file.len().max(end), 0);
            file[offset..end].copy_from_slice(bytes);
        })
    }

    fn set_len(&mut self, length: u64) -> io::Result<()> {
        let length = usize::try_from(length).unwrap();
        self.change(|file, whole| {
            if whole {
                file.resize(length, 0);
            }
        })
    }

    fn length(&self) -> io::Result<u64> {
        let mut state = self.state.lock().unwrap();
        Ok(state.bytes(self.id).len() as u64)
    }

    fn reserve(&mut self, length: u64) -> io::Result<()> {
        let length = usize::try_from(length).unwrap();
        self.change(|file, whole| {
            if whole {
                file.resize(length.max(file.len()), 0);
            }
        })
    }

    fn sync_data(&mut self) -> io::Result<()> {
        let mut state = self.state.lock().unwrap();
        assert_eq!(state.epoch, self.epoch, "the file was opened before the crash");
        state.step()?;
        let Node::File { bytes, durable, .. } = &mut state.nodes[self.id] else { unreachable!() };
        durable.clone_from(bytes);
        Ok(())
    }
}
