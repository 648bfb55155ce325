//! Two threads each send a channel's first message, and one of them then drops the receiver. If the other has allocated
//! the first block but not yet published it as the head, the block is freed twice, and glibc aborts.

use std::thread;

fn main() {
    let (sender, receiver) = crossbeam_channel::unbounded();

    thread::scope(|scope| {
        // This send fails if the receiver is already gone.
        scope.spawn(|| sender.send(1).is_ok());
        sender.send(2).expect("the receiver is open");
        drop(receiver);
    });
    drop(sender);
}
