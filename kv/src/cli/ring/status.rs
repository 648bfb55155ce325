//! What a node says of its ring, and what an operator is told of it.

use serde::Deserialize;

use crate::core::types::NodeId;

/// What a node says of its ring.
#[derive(Clone, Debug, Deserialize)]
pub struct View {
    pub cluster: String,
    pub epoch: u64,
    pub joint: bool,
    pub replication: usize,
    pub node: String,
    pub serves: bool,
    pub released: bool,
    pub members: Vec<MemberView>,
    pub slots_to_pull: usize,
    pub slots_to_hand_over: usize,
    pub peers_to_compare: Vec<String>,
    pub records_behind: u64,
    pub join_error: Option<String>,
    /// Nodes of the previous release do not report it.
    pub blocked: Option<Blocked>,
}

/// Why membership changes cannot finish.
#[derive(Clone, Debug, Deserialize)]
pub struct Blocked {
    /// The cause, and the command that resolves it.
    pub message: String,
}

#[derive(Clone, Debug, Deserialize)]
pub struct MemberView {
    pub id: String,
    pub address: String,
    pub client: Option<String>,
    pub state: String,
    pub seems: Option<String>,
    pub tokens: usize,
    pub slots: usize,
    pub share: f64,
}

impl MemberView {
    pub fn is_down(&self) -> bool {
        self.seems.as_deref() == Some("down")
    }
}

impl View {
    /// Whether a change that is under way here went through by then: who joined is there, or who was to go is not.
    pub fn became(&self, later: &View) -> bool {
        let is_there =
            |member: &MemberView| later.members.iter().any(|other| other.id == member.id);
        let is_done = |member: &MemberView| match member.state.as_str() {
            "Joining" => is_there(member),
            "Active" => false,
            _ => !is_there(member),
        };
        self.members.iter().any(is_done)
    }

    pub fn has(&self, node: NodeId) -> bool {
        self.members.iter().any(|member| member.id == node.to_string())
    }

    /// Whether no change is under way, and this node is a member that serves, and has all that it is to have, and
    /// nothing else. One that does not serve may know an old ring, and be about to join anew.
    pub fn is_settled(&self) -> bool {
        let is_active = |member: &MemberView| member.id == self.node && member.state == "Active";
        let is_there = self.members.iter().any(is_active);
        let moves_nothing = self.slots_to_pull + self.slots_to_hand_over == 0;
        is_there && self.serves && !self.joint && moves_nothing && !self.is_behind()
    }

    /// Whether the node may lack records that its peers have.
    fn is_behind(&self) -> bool {
        self.records_behind > 0 || !self.peers_to_compare.is_empty()
    }

    pub fn kind(&self) -> &'static str {
        if self.joint { "joint" } else { "final" }
    }

    /// The ids of some members.
    fn ids(&self, is: impl Fn(&&MemberView) -> bool) -> String {
        let ids = self.members.iter().filter(is).map(|member| member.id.as_str());
        ids.collect::<Vec<_>>().join(" ")
    }

    /// What to do where no majority of the members seems alive.
    fn no_majority(&self) -> Option<String> {
        let decides = |member: &&MemberView| member.state != "Joining";
        let deciding = self.members.iter().filter(decides).count();
        let alive = self.members.iter().filter(|m| decides(m) && !m.is_down()).count();
        let silent = self.ids(|member| member.is_down());
        (deciding > 0 && alive <= deciding / 2).then(|| {
            format!(
                "{alive} of {deciding} members seem alive, and a majority has to decide. Down: {silent}. If these \
                 still run, this node's log says why it cannot reach them; if they serve clients without it, evict \
                 nobody. If they are gone for good or restarted, run orrery evict {silent} --accept-loss at one member \
                 only: what only they held is lost"
            )
        })
    }

    /// What to do where a member that joins seems down.
    fn dead_joiner(&self) -> Option<String> {
        let silent = self.ids(|member| member.is_down() && member.state == "Joining");
        let what = "seems down while it joins: the others give it up after a while, or at once with orrery cancel";
        (!silent.is_empty()).then(|| format!("{silent} {what}"))
    }

    /// What is known to block membership changes, and how to resolve it.
    pub fn blocker(&self) -> Option<String> {
        let reported = || self.blocked.as_ref().map(|blocked| blocked.message.clone());
        self.no_majority().or_else(reported).or_else(|| self.dead_joiner())
    }

    /// What may keep a change from going on.
    pub fn hint(&self) -> String {
        let down = self.ids(|member| member.is_down() && member.state != "Evicted");
        let gone = self.ids(|member| member.is_down() || member.state == "Evicted");
        let mut hint = "no progress for a while".to_string();
        if let Some(why) = self.blocker() {
            return format!("{hint}; {why}");
        }
        if self.joint {
            hint += "; orrery cancel cancels the change that is under way";
        }
        if !down.is_empty() {
            hint += &format!("; if {down} will not return: orrery evict {down}");
        }
        if !gone.is_empty() {
            hint += &format!(
                "; if most owners of some keys are gone for good, nobody can replace them: orrery evict {gone} \
                 --accept-loss gives up what only they held"
            );
        }
        hint
    }

    /// How far the node is behind, where it is.
    fn behind(&self) -> String {
        let peers = self.peers_to_compare.join(" ");
        match (self.peers_to_compare.is_empty(), self.records_behind) {
            (true, 0) => String::new(),
            (_, 0) => format!(", and has to compare with {peers}"),
            (_, records) => {
                format!(", lacks {records} records at least, and has to compare with {peers}")
            }
        }
    }

    /// How far a change is.
    pub fn progress(&self) -> String {
        let View { epoch, node, slots_to_pull, slots_to_hand_over, .. } = self;
        let busy = self.members.iter().filter(|member| member.state != "Active");
        let mut busy: Vec<String> = busy.map(|m| format!("{} {}", m.id, m.state)).collect();
        if !self.members.iter().any(|member| member.id == *node) {
            busy.push(format!("{node} is no member"));
        }
        if !self.serves {
            busy.push(format!("{node} does not serve yet"));
        }
        let busy = if busy.is_empty() { "all Active".into() } else { busy.join(", ") };
        format!(
            "epoch {epoch}, {}: {busy}; {node} has {slots_to_pull} slots to pull, \
             {slots_to_hand_over} to hand over{}",
            self.kind(),
            self.behind()
        )
    }
}
