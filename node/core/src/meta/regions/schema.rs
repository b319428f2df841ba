//! Replicates the global indexes, the TTL settings and the stream setting of a table.
//!
//! Each is a last-writer-wins register with a Lamport clock (Shapiro et al., "Conflict-free
//! Replicated Data Types", 2011). Regions merge their registers, and each changes its own table
//! step by step until it matches them. No region is primary, so an outage blocks no change.

use prost::Message;

use super::GlobalTable;
use crate::meta::records::{Index, Stream, StreamView, Table, TableState, TtlSettings};
use crate::meta::wire::{IndexChange, StreamChange, UpdateTable};

const TTL: &str = "ttl";
const STREAM: &str = "stream";
const INDEX_PREFIX: &str = "index/";
/// The number of registers beyond which the oldest deletions of indexes are forgotten.
const REGISTERS_MAX: usize = 128;

/// The desired state of one setting. At most one of the values is set, as `name` selects.
#[derive(Clone, PartialEq, Message)]
pub struct SchemaRegister {
    /// `ttl`, `stream`, or `index/` followed by the name of a global index.
    #[prost(string, tag = "1")]
    pub name: String,
    /// 0 marks a value from the request that created the first replica. The table may have changed
    /// between that request and its becoming global, when all its registers get the clock 1.
    #[prost(uint64, tag = "2")]
    pub clock: u64,
    /// The member that wrote the value. It breaks ties.
    #[prost(fixed64, tag = "3")]
    pub member: u64,
    #[prost(message, optional, tag = "4")]
    pub index: Option<Index>,
    #[prost(message, optional, tag = "5")]
    pub ttl: Option<TtlSettings>,
    #[prost(enumeration = "StreamView", optional, tag = "6")]
    pub stream: Option<i32>,
}

impl SchemaRegister {
    fn named(name: &str) -> SchemaRegister {
        SchemaRegister {
            name: name.to_owned(),
            ..Default::default()
        }
    }

    fn of_index(name: &str, index: Option<&Index>) -> SchemaRegister {
        SchemaRegister {
            index: index.map(Index::portable),
            ..SchemaRegister::named(&format!("{INDEX_PREFIX}{name}"))
        }
    }

    fn of_ttl(ttl: Option<&TtlSettings>) -> SchemaRegister {
        SchemaRegister {
            ttl: ttl.cloned(),
            ..SchemaRegister::named(TTL)
        }
    }

    fn of_stream(stream: Option<&Stream>) -> SchemaRegister {
        SchemaRegister {
            stream: stream.map(|stream| stream.view),
            ..SchemaRegister::named(STREAM)
        }
    }

    pub fn is_ttl(&self) -> bool {
        self.name == TTL
    }

    /// Returns the name of the index that the register is about, if it is about one.
    pub fn index_name(&self) -> Option<&str> {
        self.name.strip_prefix(INDEX_PREFIX)
    }
}

impl Index {
    /// Returns the definition without the state that belongs to this region.
    pub fn portable(&self) -> Index {
        Index {
            id: 0,
            state: 0,
            backfilling: false,
            allocating: false,
            ..self.clone()
        }
    }

    /// Whether both indexes have the same entries. Provisioned throughput is regional.
    fn is_equivalent(&self, other: &Index) -> bool {
        let other = Index {
            read_units: self.read_units,
            write_units: self.write_units,
            ..other.portable()
        };
        self.portable() == other
    }
}

impl GlobalTable {
    pub fn merge_registers(&mut self, others: &[SchemaRegister]) {
        let is_first = self.member == 0;
        let registers = &mut self.registers;
        for other in others {
            match registers.binary_search_by(|known| known.name.cmp(&other.name)) {
                Ok(at) => {
                    let known = &mut registers[at];
                    if (other.clock, other.member) > (known.clock, known.member) {
                        *known = other.clone();
                    }
                }
                // The index was deleted before the table became global.
                Err(at) if other.clock == 0 && is_first => {
                    let deleted = SchemaRegister {
                        clock: 1,
                        ..SchemaRegister::named(&other.name)
                    };
                    registers.insert(at, deleted);
                }
                Err(at) => registers.insert(at, other.clone()),
            }
        }
        while registers.len() > REGISTERS_MAX {
            let is_live = |r: &SchemaRegister| r.index_name().is_none() || r.index.is_some();
            let oldest = (0..registers.len())
                .min_by_key(|at| (is_live(&registers[*at]), registers[*at].clock));
            registers.remove(oldest.unwrap_or_default());
        }
    }

    fn write_register(&mut self, register: SchemaRegister) {
        let latest = self.registers.iter().map(|known| known.clock).max();
        self.merge_registers(&[SchemaRegister {
            clock: latest.unwrap_or(0).saturating_add(1),
            member: self.member,
            ..register
        }]);
        self.revision += 1;
    }
}

impl Table {
    /// Returns registers that describe the table as it is.
    pub(super) fn current_registers(&self) -> Vec<SchemaRegister> {
        let indexes = self.indexes.iter();
        let indexes = indexes.filter(|i| !i.local && i.state() != TableState::Deleting);
        let mut registers: Vec<SchemaRegister> = indexes
            .map(|index| SchemaRegister::of_index(&index.name, Some(index)))
            .collect();
        registers.push(SchemaRegister::of_stream(self.stream()));
        registers.push(SchemaRegister::of_ttl(self.ttl.as_ref()));
        registers.sort_by(|a, b| a.name.cmp(&b.name));
        registers
    }

    /// Writes a client's change to the registers, so that the other regions follow.
    pub(in crate::meta) fn record_schema_change(&mut self, change: &UpdateTable) {
        let Some(global) = &mut self.global else {
            return;
        };
        if let Some(ttl) = &change.ttl {
            global.write_register(SchemaRegister::of_ttl(Some(ttl)));
        }
        if let Some(stream) = &change.stream {
            global.write_register(SchemaRegister::of_stream(stream.begin.as_ref()));
        }
        if let Some(change) = &change.index {
            if let Some(index) = &change.create {
                global.write_register(SchemaRegister::of_index(&index.name, Some(index)));
            }
            if !change.delete.is_empty() {
                global.write_register(SchemaRegister::of_index(&change.delete, None));
            }
        }
    }

    /// Returns the next change that brings the table closer to its registers, if one is possible
    /// now. `at_ms` is the wall-clock time.
    pub fn next_schema_change(&self, at_ms: u64) -> Option<UpdateTable> {
        let global = self.live_global()?;
        if self.state() != TableState::Active {
            return None;
        }
        let registers = || global.registers.iter();
        let mut change = UpdateTable::default();
        let ttl = registers().find_map(|register| register.ttl.as_ref());
        change.ttl = ttl.filter(|ttl| self.ttl.as_ref() != Some(*ttl)).cloned();
        let stream = registers().find(|register| register.name == STREAM);
        change.stream = stream.and_then(|wanted| self.stream_change(wanted.stream, at_ms));
        // Deletions come first, because they make room for other indexes.
        change.index = registers()
            .find_map(|register| self.index_deletion(register))
            .or_else(|| registers().find_map(|register| self.index_creation(register)));
        (change != UpdateTable::default()).then_some(change)
    }

    fn stream_change(&self, wanted: Option<i32>, at_ms: u64) -> Option<StreamChange> {
        let current = self.stream().map(|stream| stream.view);
        // A stream with another view ends first.
        let begin = wanted.filter(|_| current.is_none()).map(|view| Stream {
            view,
            created_ms: at_ms,
            ..Default::default()
        });
        (current != wanted).then_some(StreamChange {
            begin,
            end_ms: at_ms,
        })
    }

    fn index_deletion(&self, register: &SchemaRegister) -> Option<IndexChange> {
        let name = register.index_name()?;
        let index = self.indexes.iter().find(|i| i.name == name && !i.local)?;
        let is_wanted = (register.index.as_ref()).is_some_and(|wanted| wanted.is_equivalent(index));
        let mut others = self.indexes.iter().filter(|other| other.name != name);
        let is_possible = index.state() != TableState::Deleting
            && others.all(|other| other.state() == TableState::Active);
        (!is_wanted && is_possible).then(|| IndexChange {
            delete: name.to_owned(),
            ..Default::default()
        })
    }

    fn index_creation(&self, register: &SchemaRegister) -> Option<IndexChange> {
        let wanted = register.index.as_ref()?;
        let mut indexes = self.indexes.iter();
        let is_possible = indexes.all(|i| i.name != wanted.name && i.state() == TableState::Active);
        is_possible.then(|| IndexChange {
            create: Some(self.with_own_billing(wanted)),
            ..Default::default()
        })
    }

    /// Adapts the units of an index from another region, whose billing mode may differ.
    fn with_own_billing(&self, index: &Index) -> Index {
        let mut index = index.clone();
        let has_units = (index.read_units, index.write_units) != (0, 0);
        if index.vector.is_none() && has_units != self.is_provisioned() {
            (index.read_units, index.write_units) = (self.read_units, self.write_units);
        }
        index
    }
}
