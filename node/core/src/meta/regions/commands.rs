//! The metadata commands for regions and global tables.

use prost::Message;

use super::{
    AdvanceHistories, GlobalTable, MemberState, PEERS_MAX, Regions, SchemaRegister, SeeMark,
    TableMember,
};
use crate::meta::indexes::prune_index_settings;
use crate::meta::records::{AutoScaling, Record, Table, TableState};
use crate::meta::state::{Edit, Result, reject};
use crate::meta::wire::{Change, CreateTable, MetaRejection, SetAutoScaling};

#[derive(Clone, PartialEq, Message)]
pub struct RegionCommand {
    #[prost(oneof = "RegionChange", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12")]
    pub kind: Option<RegionChange>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum RegionChange {
    /// Replaces the configuration. What the cluster has learned about unchanged peers is kept.
    #[prost(message, tag = "1")]
    Configure(Regions),
    #[prost(message, tag = "2")]
    LearnCa(LearnCa),
    /// Removes the peer with this name from all tables, without contacting it.
    #[prost(string, tag = "3")]
    RemovePeer(String),
    #[prost(message, tag = "4")]
    RecordSilence(PeerSilence),
    #[prost(message, tag = "5")]
    CreateReplica(CreateReplica),
    #[prost(message, tag = "6")]
    MergeMember(MergeMember),
    #[prost(message, tag = "7")]
    Leave(Leave),
    #[prost(message, tag = "8")]
    Update(GlobalUpdates),
    #[prost(message, tag = "9")]
    ReconcileSchema(ReconcileSchema),
    #[prost(message, tag = "10")]
    AdvanceHistories(AdvanceHistories),
    #[prost(message, tag = "11")]
    SeeMark(SeeMark),
    #[prost(message, tag = "12")]
    NoteReturn(NoteReturn),
}

impl From<RegionChange> for Change {
    fn from(kind: RegionChange) -> Change {
        Change::Regions(RegionCommand { kind: Some(kind) })
    }
}

/// Stores the CA certificates that a peer has announced, if it still has this cluster id.
#[derive(Clone, PartialEq, Message)]
pub struct LearnCa {
    #[prost(string, tag = "1")]
    pub region: String,
    #[prost(string, tag = "2")]
    pub cluster_id: String,
    #[prost(string, tag = "3")]
    pub ca: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct PeerSilence {
    #[prost(string, tag = "1")]
    pub region: String,
    #[prost(uint64, tag = "2")]
    pub silent_ms: u64,
}

/// Records that a peer has returned from an outage, and awaits its backlog.
#[derive(Clone, PartialEq, Message)]
pub struct NoteReturn {
    #[prost(string, tag = "1")]
    pub region: String,
    #[prost(fixed64, tag = "2")]
    pub id: u64,
}

/// Creates a table as a joining member. The outcome's value is the member's id, which is that of an
/// earlier attempt if its table still waits to join.
#[derive(Clone, PartialEq, Message)]
pub struct CreateReplica {
    #[prost(message, required, tag = "1")]
    pub table: CreateTable,
    /// [`GlobalTable::id`].
    #[prost(string, tag = "2")]
    pub id: String,
    #[prost(message, required, tag = "3")]
    pub member: TableMember,
    /// The existing members.
    #[prost(message, repeated, tag = "4")]
    pub members: Vec<TableMember>,
    #[prost(message, repeated, tag = "5")]
    pub registers: Vec<SchemaRegister>,
    /// The auto scaling with which the table starts.
    #[prost(message, optional, tag = "6")]
    pub auto_scaling: Option<AutoScaling>,
}

/// Records that another region has created its replica, or has begun to remove it.
#[derive(Clone, PartialEq, Message)]
pub struct MergeMember {
    #[prost(uint64, tag = "1")]
    pub table: u64,
    #[prost(message, required, tag = "2")]
    pub member: TableMember,
}

/// Begins the orderly removal of this region's replica.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Leave {
    #[prost(uint64, tag = "1")]
    pub table: u64,
    /// Whether the table is deleted afterwards.
    #[prost(bool, tag = "2")]
    pub deletes: bool,
}

#[derive(Clone, PartialEq, Message)]
pub struct GlobalUpdates {
    #[prost(message, repeated, tag = "1")]
    pub tables: Vec<GlobalUpdate>,
}

/// Replaces a table's replication state, unless its revision differs from that of `global`.
#[derive(Clone, PartialEq, Message)]
pub struct GlobalUpdate {
    #[prost(uint64, tag = "1")]
    pub table: u64,
    #[prost(message, required, tag = "2")]
    pub global: GlobalTable,
    /// Whether to delete the table, because its replica has left.
    #[prost(bool, tag = "3")]
    pub deletes: bool,
}

/// Makes the next change that the registers of a table call for.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct ReconcileSchema {
    #[prost(uint64, tag = "1")]
    pub table: u64,
    /// The metadata leader's cluster time, in ms since the Unix epoch.
    #[prost(uint64, tag = "2")]
    pub at_ms: u64,
}

impl Edit<'_> {
    pub(in crate::meta) fn change_regions(&mut self, command: &RegionCommand) -> Result<u64> {
        match &command.kind {
            Some(RegionChange::Configure(regions)) => self.configure_regions(regions),
            Some(RegionChange::LearnCa(learned)) => self.edit_peer(&learned.region, |peer| {
                if peer.cluster_id == learned.cluster_id {
                    peer.learned_ca = learned.ca.clone();
                }
            }),
            Some(RegionChange::RecordSilence(silence)) => {
                self.edit_peer(&silence.region, |peer| peer.silent_ms = silence.silent_ms)
            }
            Some(RegionChange::NoteReturn(note)) => self.note_return(note),
            Some(RegionChange::RemovePeer(region)) => self.remove_peer(region),
            Some(RegionChange::CreateReplica(replica)) => self.create_replica(replica),
            Some(RegionChange::MergeMember(merge)) => self.merge_member(merge),
            Some(RegionChange::Leave(leave)) => self.leave(*leave),
            Some(RegionChange::Update(updates)) => {
                updates.tables.iter().for_each(|u| self.update_global(u));
                Ok(0)
            }
            Some(RegionChange::ReconcileSchema(reconcile)) => self.reconcile_schema(*reconcile),
            Some(RegionChange::AdvanceHistories(advance)) => {
                self.advance_histories(advance);
                Ok(0)
            }
            Some(RegionChange::SeeMark(see)) => {
                self.see_mark(see);
                Ok(0)
            }
            None => reject(
                MetaRejection::Invalid,
                "this build does not support the command for regions: upgrade all nodes first",
            ),
        }
    }

    fn configure_regions(&mut self, wanted: &Regions) -> Result<u64> {
        let current = self.state.regions.clone();
        let is_own = |peer: &super::Peer| peer.name == wanted.name;
        if wanted.name.is_empty()
            || wanted.peers.len() > PEERS_MAX
            || wanted.peers.iter().any(is_own)
        {
            let message = format!("a region needs a name, and at most {PEERS_MAX} other peers");
            return reject(MetaRejection::Invalid, message);
        }
        if !current.name.is_empty() && current.name != wanted.name {
            let message = format!(
                "this cluster is the region {}, and cannot be renamed to {}: restore the name",
                current.name, wanted.name
            );
            return reject(MetaRejection::FailedPrecondition, message);
        }
        for peer in &current.peers {
            let is_kept =
                (wanted.peer(&peer.name)).is_some_and(|p| p.cluster_id == peer.cluster_id);
            if !is_kept && let Some(table) = self.tables_shared_with(&peer.name).next() {
                let message = format!(
                    "the region {} has a replica of the table {}, so it cannot be dropped or get \
                     another cluster id: remove the region from its tables first",
                    peer.name, table.name
                );
                return reject(MetaRejection::FailedPrecondition, message);
            }
        }
        let mut regions = wanted.clone();
        for peer in &mut regions.peers {
            let known = current.peer(&peer.name);
            let known = known.filter(|known| known.cluster_id == peer.cluster_id);
            peer.silent_ms = known.map_or(0, |known| known.silent_ms);
            peer.return_id = known.map_or(0, |known| known.return_id);
            peer.history = known.and_then(|known| known.history.clone());
            let known = known.filter(|known| known.ca_bundle == peer.ca_bundle);
            peer.learned_ca = known.map_or_else(String::new, |known| known.learned_ca.clone());
        }
        if regions != *current {
            self.set(Record::Regions(regions));
        }
        Ok(0)
    }

    /// A peer without shared tables is not checked, so that it can be seeded again.
    fn advance_histories(&mut self, advance: &AdvanceHistories) {
        let mut regions = Regions::clone(&self.state.regions);
        for peer in &mut regions.peers {
            let marks = advance.peers.iter().find(|it| it.region == peer.name);
            let is_shared = self.tables_shared_with(&peer.name).next().is_some();
            match (marks, &mut peer.history) {
                (Some(marks), history) if is_shared => {
                    let history = history.get_or_insert_default();
                    history.advance(advance.writer, marks);
                }
                (_, Some(history)) if !is_shared => history.seen = None,
                _ => {}
            }
        }
        if regions != *self.state.regions {
            self.set(Record::Regions(regions));
        }
    }

    pub(in crate::meta) fn note_restart_in_histories(&mut self) {
        let mut regions = Regions::clone(&self.state.regions);
        for history in regions.peers.iter_mut().flat_map(|peer| &mut peer.history) {
            history.has_restarted = true;
        }
        if regions != *self.state.regions {
            self.set(Record::Regions(regions));
        }
    }

    fn see_mark(&mut self, see: &SeeMark) {
        let mut regions = Regions::clone(&self.state.regions);
        let peer = regions.peers.iter_mut().find(|it| it.name == see.region);
        let history = peer.and_then(|peer| peer.history.as_mut());
        if let Some(history) = history.filter(|history| history.lags_behind(see.mark)) {
            history.seen = Some(see.mark);
            self.set(Record::Regions(regions));
        }
    }

    fn tables_shared_with(&self, region: &str) -> impl Iterator<Item = &Table> {
        let tables = self.state.tables.values();
        tables.filter(move |t| t.live_global().is_some_and(|g| g.peer_in(region).is_some()))
    }

    fn edit_peer(&mut self, region: &str, edit: impl FnOnce(&mut super::Peer)) -> Result<u64> {
        let mut regions = Regions::clone(&self.state.regions);
        let Some(peer) = regions.peers.iter_mut().find(|peer| peer.name == region) else {
            return reject(MetaRejection::NotFound, unknown_region(region));
        };
        edit(peer);
        if regions != *self.state.regions {
            self.set(Record::Regions(regions));
        }
        Ok(0)
    }

    fn note_return(&mut self, note: &NoteReturn) -> Result<u64> {
        let peer = self.state.regions.peer(&note.region);
        if peer.is_some_and(|peer| peer.return_id == note.id) {
            return Ok(0);
        }
        self.edit_peer(&note.region, |peer| peer.return_id = note.id)?;
        let tables: Vec<Table> = self.tables_shared_with(&note.region).cloned().collect();
        for table in tables {
            let mut global = table.global.as_deref().cloned().unwrap_or_default();
            let is_returning = |m: &&TableMember| m.region == note.region;
            let returning: Vec<u64> = global.peers().filter(is_returning).map(|m| m.id).collect();
            for link in &mut global.links {
                if returning.contains(&link.member) {
                    link.awaited_return = note.id;
                }
            }
            self.set_global(table, global);
        }
        Ok(0)
    }

    fn remove_peer(&mut self, region: &str) -> Result<u64> {
        let tables: Vec<Table> = self.tables_shared_with(region).cloned().collect();
        if tables.is_empty() && self.state.regions.peer(region).is_none() {
            return reject(MetaRejection::NotFound, unknown_region(region));
        }
        for table in tables {
            let mut global = table.global.as_deref().cloned().unwrap_or_default();
            while let Some(id) = global.peer_in(region).map(|member| member.id) {
                global.set_state(id, MemberState::Removed);
            }
            self.set_global(table, global);
        }
        self.advance_histories(&AdvanceHistories::default());
        Ok(0)
    }

    /// Makes all tables regional and forgets all peers, without telling them.
    pub(in crate::meta) fn leave_regions(&mut self) {
        for table in self.state.tables.clone().values() {
            if let Some(mut global) = table.live_global().cloned() {
                global.disassociate();
                self.set_global(table.clone(), global);
            }
        }
        if !self.state.regions.peers.is_empty() {
            let mut regions = Regions::clone(&self.state.regions);
            regions.peers.clear();
            self.set(Record::Regions(regions));
        }
    }

    /// Stores a table with a new replication state.
    fn set_global(&mut self, mut table: Table, mut global: GlobalTable) {
        let old = table.global.take().unwrap_or_default();
        let mut cluster = self.state.cluster.clone();
        global.settle(&old, &mut cluster.next_table);
        if cluster.next_table != self.state.cluster.next_table {
            self.set(Record::Cluster(cluster));
        }
        table.global = Some(Box::new(global));
        self.set(Record::Table(table));
    }

    fn live_table(&self, id: u64) -> Result<Table> {
        let is_live = |t: &&Table| !t.is_closed();
        match self.state.tables.get(&id).filter(is_live) {
            Some(table) => Ok(table.clone()),
            None => reject(MetaRejection::InUse, "the table is being deleted"),
        }
    }

    fn create_replica(&mut self, replica: &CreateReplica) -> Result<u64> {
        let name = &replica.table.table;
        if let Some(table) = self.state.table_named(&name.account, &name.name) {
            return existing_replica(table, replica);
        }
        if self
            .state
            .tables
            .values()
            .any(|table| table.uuid == replica.table.uuid)
        {
            return reject(
                MetaRejection::Invalid,
                "another table has the id of the new replica",
            );
        }
        let id = self.create_table(&replica.table)?;
        self.set_auto_scaling(&SetAutoScaling {
            table: name.clone(),
            auto_scaling: replica.auto_scaling,
        })?;
        let mut global = GlobalTable {
            id: replica.id.clone(),
            member: replica.member.id,
            members: vec![replica.member.clone()],
            ..Default::default()
        };
        global.set_state(global.member, MemberState::Joining);
        replica.members.iter().for_each(|m| global.merge_member(m));
        global.merge_registers(&replica.registers);
        self.set_global(self.live_table(id)?, global);
        Ok(replica.member.id)
    }

    fn merge_member(&mut self, merge: &MergeMember) -> Result<u64> {
        let table = self.live_table(merge.table)?;
        let mut global = table.global.as_deref().cloned().unwrap_or_else(|| {
            let mut first = GlobalTable::first(&table, &self.state.regions.name);
            first.registers.iter_mut().for_each(|r| r.clock = 1);
            first
        });
        global.merge_member(&merge.member);
        self.set_global(table, global);
        Ok(merge.table)
    }

    pub(in crate::meta) fn leave(&mut self, leave: Leave) -> Result<u64> {
        let mut table = self.live_table(leave.table)?;
        let Some(mut global) = table.global.as_deref().cloned() else {
            return Ok(leave.table);
        };
        if leave.deletes && table.deletion_protection {
            let message = format!(
                "The replica of the table {} in the region {} is protected against deletion. \
                 Disable deletion protection in that region first.",
                table.name, self.state.regions.name
            );
            return reject(MetaRejection::Invalid, message);
        }
        if leave.deletes {
            table.check_no_backup_runs()?;
        }
        match (global.own_state(), leave.deletes) {
            // A joining member has accepted no write, so it has nothing to send.
            (MemberState::Joining, true) => table.set_state(TableState::Deleting),
            (MemberState::Joining, false) => global.disassociate(),
            (_, true) => global.set_state(global.member, MemberState::Deleting),
            (MemberState::Active, false) => {
                global.set_state(global.member, MemberState::Disassociating);
            }
            (_, false) => return Ok(leave.table),
        }
        self.set_global(table, global);
        Ok(leave.table)
    }

    fn update_global(&mut self, update: &GlobalUpdate) {
        let is_current = |table: &&Table| {
            let global = table.live_global();
            global.is_some_and(|global| global.revision == update.global.revision)
        };
        if let Some(table) = self.state.tables.get(&update.table).filter(is_current) {
            let mut table = table.clone();
            if update.deletes {
                // No backup can have started since the replica began to leave.
                if self.before_table_deletion(&table).is_err() {
                    return;
                }
                table.set_state(TableState::Deleting);
            }
            self.set_global(table, update.global.clone());
        }
    }

    fn reconcile_schema(&mut self, reconcile: ReconcileSchema) -> Result<u64> {
        let mut table = self.live_table(reconcile.table)?;
        let Some(change) = table.next_schema_change(reconcile.at_ms) else {
            return Ok(reconcile.table);
        };
        // An index may exceed a limit for a long time, and must not hold up the other settings.
        if let Some(ttl) = change.ttl {
            table.ttl = Some(ttl);
        } else if let Some(stream) = &change.stream {
            self.change_stream(&mut table, stream)?;
        } else if let Some(index) = &change.index {
            self.change_indexes(&mut table, index)?;
            prune_index_settings(&mut table);
        }
        self.set(Record::Table(table));
        Ok(reconcile.table)
    }
}

fn unknown_region(region: &str) -> String {
    format!("the region {region} is not a peer of this cluster: check spec.regions.peers")
}

/// Decides what it means that a table with the name of a new replica exists.
fn existing_replica(table: &Table, replica: &CreateReplica) -> Result<u64> {
    let is_removed = |id: u64| replica.members.iter().any(|m| m.id == id && !m.is_live());
    if let Some(global) = table.live_global()
        && global.id == replica.id
        && global.own_state() == MemberState::Joining
        && !is_removed(global.member)
    {
        return Ok(global.member);
    }
    let has_same_keys = (&table.hash, &table.range) == (&replica.table.hash, &replica.table.range);
    let keys = if has_same_keys {
        ""
    } else {
        " with other keys"
    };
    let message = format!(
        "The region {} already has a table named {}{keys}. A new replica starts empty, so delete \
         that table first.",
        replica.member.region, table.name
    );
    reject(MetaRejection::Invalid, message)
}
