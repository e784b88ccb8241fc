//! The other engines: redb, a copy-on-write B-tree, and fjall, an LSM tree.

use std::fs;
use std::path::Path;

use fjall::{Database, Keyspace, KeyspaceCreateOptions, PersistMode};
use redb::{ReadableDatabase, TableDefinition};

use super::engine::{Engine, KEY, Pair};

const TABLE: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("data");

/// A redb database.
pub struct Redb(redb::Database);

impl Engine for Redb {
    fn open(dir: &Path) -> Result<Self, String> {
        fs::create_dir_all(dir).map_err(|why| why.to_string())?;
        redb::Database::create(dir.join("data.redb")).map(Redb).map_err(|why| why.to_string())
    }

    fn write(&mut self, batch: Vec<Pair>) -> Result<(), String> {
        let write = || -> Result<(), redb::Error> {
            let transaction = self.0.begin_write()?;
            let mut table = transaction.open_table(TABLE)?;
            for (key, value) in &batch {
                table.insert(key.as_slice(), value.as_slice())?;
            }
            drop(table);
            Ok(transaction.commit()?)
        };
        write().map_err(|why| why.to_string())
    }

    fn read(&mut self, key: &[u8; KEY]) -> Result<Option<Vec<u8>>, String> {
        let read = || -> Result<Option<Vec<u8>>, redb::Error> {
            let found = self.0.begin_read()?.open_table(TABLE)?.get(key.as_slice())?;
            Ok(found.map(|value| value.value().to_vec()))
        };
        read().map_err(|why| why.to_string())
    }
}

/// A fjall database with one keyspace.
pub struct Fjall {
    database: Database,
    data: Keyspace,
}

impl Engine for Fjall {
    fn open(dir: &Path) -> Result<Self, String> {
        let open = || -> fjall::Result<Self> {
            let database = Database::builder(dir).open()?;
            let data = database.keyspace("data", KeyspaceCreateOptions::default)?;
            Ok(Fjall { database, data })
        };
        open().map_err(|why| why.to_string())
    }

    fn write(&mut self, batch: Vec<Pair>) -> Result<(), String> {
        let mut writes = self.database.batch().durability(Some(PersistMode::SyncData));
        for (key, value) in batch {
            writes.insert(&self.data, key.as_slice(), value);
        }
        writes.commit().map_err(|why| why.to_string())
    }

    fn read(&mut self, key: &[u8; KEY]) -> Result<Option<Vec<u8>>, String> {
        let found = self.data.get(key).map_err(|why| why.to_string())?;
        Ok(found.map(|value| value.to_vec()))
    }
}
