//! Opens the data directory, checks its identity, and opens the log and the engine in it.
//!
//! A single-node cluster has a version 8 UUID as its id, while the operator chooses version 4. This
//! lets `kv-node dev` reject a directory of `kv-node run`. Otherwise it would wait forever for that
//! cluster, or bootstrap a second one beside it.

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use kv_core::store::{LogStore, Store};
use uuid::{Uuid, Version};

use super::failure::{Failure, retire, start_failure};
use crate::exit::ExitStatus;
use crate::machine::Memory;
use crate::runtime::StartError;
use crate::storage::identity::Incarnation;
use crate::storage::space::file_system_space;
use crate::storage::{DataDir, EngineLog, OpenError, RocksStore, SpaceMonitor, buffers};

/// An open data directory whose identity is verified.
pub(super) struct Opened {
    pub(super) dir: DataDir,
    pub(super) space: SpaceMonitor,
    pub(super) cluster: Uuid,
    pub(super) node: u64,
    pub(super) version: u32,
    /// The scale that the ballast is sized for. The engine must use the same one. See [`buffers`].
    pub(super) buffer_scale: usize,
}

/// Opens a data directory. `identity` is the expected cluster id and node id, or `None` for a
/// single-node cluster. A directory of a cluster in `copied_from` is adopted.
pub(super) fn open_dir(
    path: PathBuf,
    identity: Option<(Uuid, u64)>,
    copied_from: &[Uuid],
) -> Result<Opened, Failure> {
    let mut dir = match DataDir::open(&path, identity) {
        Err(OpenError::OtherCluster { found, .. }) if copied_from.contains(&found) => {
            DataDir::open(path, identity.map(|(_, node)| (found, node)))?
        }
        opened => opened?,
    };
    if let (Some(found), None) = (dir.identity(), identity)
        && found.cluster.get_version() != Some(Version::Custom)
    {
        let (place, node, cluster) = (dir.path().display(), found.node, found.cluster);
        return Err(Failure::new(
            ExitStatus::WrongIdentity,
            format!(
                "{place} belongs to node {node} of cluster {cluster}, which was created by `kv-node run`: choose another --data-dir"
            ),
        ));
    }
    dir.check_stores()?;
    let buffer_scale = buffers::scale(Memory::detect(), file_system_space(dir.path())?);
    // This comes before any write, because on a full disk it releases the ballast to make space.
    let space = SpaceMonitor::open(dir.path(), buffers::space(buffer_scale))?;
    let (cluster, node) = match (dir.identity(), identity) {
        (_, Some(expected)) => expected,
        (Some(found), None) => (found.cluster, found.node),
        (None, None) => (new_single_node_cluster_id(), 1),
    };
    dir.adopt(cluster)?;
    dir.claim(cluster, node)?;
    Ok(Opened {
        version: dir.version(),
        dir,
        space,
        cluster,
        node,
        buffer_scale,
    })
}

fn new_single_node_cluster_id() -> Uuid {
    uuid::Builder::from_custom_bytes(Uuid::new_v4().into_bytes()).into_uuid()
}

/// The Raft log and the storage engine.
type Stores = (Arc<dyn LogStore>, Arc<RocksStore>);

/// The open storage of a node, whose incarnation has been incremented.
pub(super) struct Disk {
    pub(super) dir: DataDir,
    pub(super) store: Arc<dyn Store>,
    pub(super) log: Arc<dyn LogStore>,
    pub(super) space: Arc<SpaceMonitor>,
    pub(super) incarnation: Incarnation,
}

impl Disk {
    pub(super) fn open(
        mut dir: DataDir,
        space: SpaceMonitor,
        buffer_scale: usize,
        cores: usize,
    ) -> Result<Disk, Failure> {
        let stores = Self::stores(&dir, buffer_scale, cores);
        let (log, store) = stores.map_err(|failure| retire(dir.path(), failure))?;
        let space = Arc::new(space);
        let (weak_store, weak_space) = (Arc::downgrade(&store), Arc::downgrade(&space));
        std::thread::Builder::new()
            .name("reclaim".into())
            .spawn(move || reclaim(&weak_store, &weak_space))
            .map_err(|error| start_failure(dir.path(), StartError::Thread(error)))?;
        Ok(Disk {
            incarnation: dir.next_incarnation()?.unwrap_or_default(),
            dir,
            store,
            log,
            space,
        })
    }

    fn stores(dir: &DataDir, buffer_scale: usize, cores: usize) -> Result<Stores, Failure> {
        let log = EngineLog::open(dir.log(), &buffers::log(buffer_scale))?;
        let memory = Memory::detect();
        let config = buffers::engine(memory, buffer_scale, cores);
        tracing::info!(
            cores,
            memory_mib = memory.usable() >> 20,
            has_memory_limit = memory.limit.is_some(),
            cache_mib = config.cache_bytes >> 20,
            write_buffers_mib = config.write_buffer_bytes >> 20,
            "sized the node"
        );
        let store = RocksStore::open(dir.engine(), dir.staging(), &config)?;
        if log.damage().is_some() {
            log.repair(&store)?;
        }
        Ok((Arc::new(log), Arc::new(store)))
    }
}

/// Compacts deleted data until the node has stopped. It works without a pause while the node
/// rejects writes. Otherwise it serves only scans, for at most a fifth of the time.
fn reclaim(store: &Weak<RocksStore>, space: &Weak<SpaceMonitor>) {
    let mut next_for_scans = Instant::now();
    while let Some(mode) = space.upgrade().map(|space| space.mode()) {
        let began = Instant::now();
        // The node's own writes meet and report the same errors.
        match store.upgrade() {
            Some(store) if mode.rejects_writes() && store.reclaim().unwrap_or(false) => continue,
            Some(store) if began >= next_for_scans => {
                let _ = store.compact_waste();
                next_for_scans = began + 5 * began.elapsed();
            }
            _ => {}
        }
        std::thread::sleep(Duration::from_secs(1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dev_node_rejects_the_directory_of_a_cluster_node() {
        let own = tempfile::tempdir().unwrap();
        let first = open_dir(own.path().to_owned(), None, &[]).unwrap();
        let cluster = first.cluster;
        drop(first);
        let again = open_dir(own.path().to_owned(), None, &[]).unwrap();
        assert_eq!(again.cluster, cluster);

        let other = tempfile::tempdir().unwrap();
        let cluster = Uuid::new_v4();
        drop(open_dir(other.path().to_owned(), Some((cluster, 1)), &[]).unwrap());
        let before = std::fs::read(other.path().join("identity")).unwrap();
        let rejected = open_dir(other.path().to_owned(), None, &[]).err().unwrap();
        assert_eq!(rejected.status, ExitStatus::WrongIdentity, "{rejected}");
        assert!(
            rejected.message.contains(&cluster.to_string()),
            "{rejected}"
        );
        let after = std::fs::read(other.path().join("identity")).unwrap();
        assert_eq!(before, after, "the identity must not change");
    }

    #[test]
    fn only_the_first_start_creates_the_stores() {
        let dir = tempfile::tempdir().unwrap();
        let open = || open_dir(dir.path().into(), None, &[]);
        // The first start crashes after it has created the log.
        drop(EngineLog::open(open().unwrap().dir.log(), &buffers::log(1)).unwrap());
        let start = || open().and_then(|it| Disk::open(it.dir, it.space, 1, 1));
        assert_eq!(start().unwrap().incarnation.counter, 1);
        for lost in ["log", "engine", "engine/CURRENT"] {
            let (path, aside) = (dir.path().join(lost), dir.path().join("aside"));
            std::fs::rename(&path, &aside).unwrap();
            assert_eq!(start().err().unwrap().status, ExitStatus::Corrupt, "{lost}");
            std::fs::rename(&aside, &path).unwrap();
        }
        assert_eq!(start().unwrap().incarnation.counter, 2);
    }

    #[test]
    fn only_a_declared_copy_changes_its_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let open =
            |cluster, node, from: &[Uuid]| open_dir(dir.path().into(), Some((cluster, node)), from);
        let [original, copy, other] = [(); 3].map(|()| Uuid::new_v4());
        drop(open(original, 1, &[]).unwrap());
        for (node, from) in [(1, &[][..]), (1, &[other]), (2, &[original])] {
            let rejected = open(copy, node, from).err().unwrap();
            assert_eq!(rejected.status, ExitStatus::WrongIdentity, "{rejected}");
        }
        assert_eq!(open(copy, 1, &[other, original]).unwrap().cluster, copy);
        assert_eq!(open(copy, 1, &[]).unwrap().cluster, copy);
        assert!(open(original, 1, &[]).is_err());
    }
}
