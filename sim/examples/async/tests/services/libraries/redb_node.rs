use std::os::unix::fs::FileExt as _;

use harness::fs::{self, File};
use harness::specs::{Register, RegisterRequest};
use harness::{Input, Io, NoMessage, Node};
use redb::{Database, ReadableDatabase as _, StorageBackend, TableDefinition};

const TABLE: TableDefinition<(), (u64, &[u8])> = TableDefinition::new("register");

#[derive(Debug)]
struct Backend(File);

impl StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.0.read_exact_at(out, offset)?)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        Ok(self.0.set_len(length)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.0.sync_data()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.0.write_all_at(data, offset)?)
    }
}

pub struct Redb(Database);

impl Node for Redb {
    type Message = NoMessage;
    type Record = ();
    type Spec = Register;

    fn start(_: &mut Io<Self>, _: Vec<()>) -> Self {
        // A database whose creation a power failure has interrupted does not open, so it is created under another name.
        let name = if fs::exists("redb").unwrap() { "redb" } else { "new" };
        let file = File::options().read(true).write(true).create(true).truncate(name == "new").open(name);
        let database = Database::builder().create_with_backend(Backend(file.unwrap())).unwrap();

        fs::rename(name, "redb").unwrap();
        File::open(".").unwrap().sync_all().unwrap();
        Self(database)
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        let Input::Request(id, request) = input else { return };

        if let RegisterRequest::Write(value) = request {
            // Values of many sizes make the file grow and shrink.
            let padding = vec![1; if value % 16 == 0 { 300_000 } else { 10 << (value % 10) }];
            let transaction = self.0.begin_write().unwrap();
            transaction.open_table(TABLE).unwrap().insert((), (value, &padding[..])).unwrap();
            transaction.commit().unwrap();
        }

        let table = self.0.begin_read().unwrap().open_table(TABLE).ok();
        let row = table.as_ref().and_then(|table| redb::ReadableTable::get(table, ()).unwrap());
        io.reply(id, row.map_or(0, |row| row.value().0));
    }
}
