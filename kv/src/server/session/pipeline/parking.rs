//! Parking: the pipeline's queue of [`Parked`] requests.

use super::{Pipeline, hash, parked::Parked};

impl Pipeline {
    /// Parks a request behind all that are parked already, and stops the clock of its deadline.
    pub fn park(&mut self, mut request: Parked) {
        // A request that is parked again keeps the limit under which its command arrived.
        if request.deadline.is_none() && self.remove_deadline(request.sequence) {
            request.deadline = self.deadline;
        }
        self.held_bytes += request.bytes();
        self.parked.push((hash(&request.key), request));
    }

    /// Returns whether any request is parked.
    pub fn has_parked(&self) -> bool {
        !self.parked.is_empty()
    }

    /// Removes the parked requests, in command order. The caller sends, rejects or parks each again.
    pub fn take_parked(&mut self) -> impl Iterator<Item = Parked> + use<> {
        self.held_bytes -= self.parked.iter().map(|(_, request)| request.bytes()).sum::<usize>();
        std::mem::take(&mut self.parked).into_iter().map(|(_, request)| request)
    }

    /// Starts the deadline of a request that leaves the parked ones, if it has a deadline.
    #[inline]
    pub fn start_deadline(&mut self, request: &Parked) {
        if let Some(deadline) = request.deadline {
            self.add_deadline(request.sequence, deadline);
        }
    }

    /// Answers the commands of all parked requests with an error.
    pub fn reject_parked(&mut self, error: &str) {
        for request in self.take_parked() {
            let index = self.index_of(request.sequence).expect("a parked command has no reply yet");
            self.held_bytes += self.entries[index].reject(error);
        }
    }
}
