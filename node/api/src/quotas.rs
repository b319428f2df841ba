//! The resources that all tables of a cluster share, and of which an access key that is limited to
//! some tables may use only a part.

/// A resource with a limit for the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    Tables,
    /// The partition replicas of tables and global indexes.
    Replicas,
    /// The bytes of table definitions, with their tags and policies. Every backup of all tables
    /// keeps a copy of them in the metadata.
    DefinitionBytes,
    /// Running backups, restores and exports.
    Jobs,
    /// The bytes of the records of clients' backups, and of recovery windows.
    BackupBytes,
    /// Deleted tables whose streams are still readable.
    DeletedStreams,
}

/// How much of a [`Resource`] some tables use, and how much the cluster has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    pub used: u64,
    pub capacity: u64,
}

/// Selects tables of one account by their names.
#[derive(Clone, Copy)]
pub struct Owner<'a> {
    pub account: &'a str,
    pub covers: &'a dyn Fn(&str) -> bool,
}
