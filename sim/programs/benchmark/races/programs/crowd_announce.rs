//! Each of a hundred servers announces that the service is up, and then its port. The one client, which starts last,
//! must run after an announcement but before any server has stored the port.

use std::sync::atomic::{AtomicBool, AtomicU16, Ordering::SeqCst};
use std::{env, thread};

const SERVERS: usize = 100;
const PORT: u16 = 8080;

#[derive(Default)]
struct Service {
    is_up: AtomicBool,
    port: AtomicU16,
}

impl Service {
    fn announce(&self, fixed: bool) {
        if fixed {
            self.port.store(PORT, SeqCst);
            self.is_up.store(true, SeqCst);
        } else {
            self.is_up.store(true, SeqCst); // race
            self.port.store(PORT, SeqCst); // race
        }
    }

    fn find(&self) -> Option<u16> {
        self.is_up.load(SeqCst).then(|| self.port.load(SeqCst)) // race
    }
}

fn main() {
    let fixed = env::var_os("FIXED").is_some();
    let service = Service::default();

    let port = thread::scope(|scope| {
        for _ in 0..SERVERS {
            scope.spawn(|| service.announce(fixed));
        }
        scope.spawn(|| service.find()).join().unwrap()
    });

    assert!(port != Some(0), "RACE: the service is up without a port");
}
