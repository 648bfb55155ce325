//! Feedback: the frames that the receiving side of a peer link sends back.
//!
//! The *dialer* of a link sends the messages, and the *acceptor* receives them.

use serde::{Deserialize, Serialize};

use crate::{
    core::time::Micros,
    server::shared::status::{Profile, Status, Vitals},
};

/// A frame from the acceptor of a link to its dialer. Append variants, never insert them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Feedback {
    /// The acceptor's state, whenever it changes.
    Status {
        status: Status,
        vitals: Vitals,
        gc_grace: Micros,
        /// An upper bound on the size of one record, in bytes.
        largest_record: usize,
    },
    /// The number of bytes since the handshake whose messages have run.
    Acknowledged(u64),
    /// The acceptor's options, once after the handshake.
    Profile(Profile),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn feedback_keeps_its_bytes() {
        let bytes = |feedback: Feedback| postcard::to_stdvec(&feedback).unwrap();

        let vitals = Vitals {
            epoch: 1,
            commands_per_second: 2,
            records: 3,
            dataset_bytes: 4,
            max_memory: 5,
            records_behind: 6,
            peers_to_compare: 7,
            hints: 8,
            slots_to_pull: 9,
            slots_to_hand_over: 10,
            largest_record: 0,
        };
        let status = Status::LOADING;
        let report = Feedback::Status { status, vitals, gc_grace: Micros(11), largest_record: 12 };
        assert_eq!(bytes(report), [0, 1, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12]);

        assert_eq!(bytes(Feedback::Acknowledged(5)), [1, 5]);

        let zone = "a".parse().ok();
        let weight = "2".parse().ok();
        let profile =
            Profile { zone, interim_zone: None, weight, max_memory: 3, max_client_memory: 4 };
        assert_eq!(bytes(Feedback::Profile(profile)), [2, 1, 1, b'a', 0, 1, 2, 3, 4]);
    }
}
