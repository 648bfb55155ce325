//! Who came and who went from one ring to the next, for the log of those that stay.

use crate::core::{
    ring::{Member, MemberState, Ring},
    types::NodeId,
};

/// A sentence for each other member that is not what it was. Rings between the two may have been missed.
pub fn moves(before: &Ring, now: &Ring, me: NodeId) -> Vec<String> {
    let there = now.members().iter().filter_map(|(id, member)| {
        let was = before.members().get(id).map(|member| member.state);
        (was != Some(member.state)).then(|| comes(*id, was, member))
    });
    let gone = before.members().iter().filter(|(id, _)| !now.members().contains_key(id));
    let gone = gone.map(|(id, member)| goes(*id, member.state));
    there.chain(gone).filter(|(id, _)| *id != me).map(|(_, what)| what).collect()
}

fn comes(id: NodeId, was: Option<MemberState>, member: &Member) -> (NodeId, String) {
    let address = &member.address;
    let what = match member.state {
        MemberState::Joining => format!("{id} at {address} joins"),
        MemberState::Active if matches!(was, Some(MemberState::Leaving | MemberState::Evicted)) => {
            format!("{id} at {address} stays: the change was given up")
        }
        MemberState::Active => format!("{id} at {address} has joined"),
        MemberState::Leaving => format!("{id} at {address} leaves"),
        MemberState::Evicted => {
            format!("{id} at {address} is evicted: others take over what it held")
        }
    };
    (id, what)
}

fn goes(id: NodeId, last: MemberState) -> (NodeId, String) {
    let what = match last {
        MemberState::Joining => format!("the join of {id} was given up"),
        MemberState::Active => format!("{id} is no member any more"),
        MemberState::Leaving => format!("{id} has left"),
        MemberState::Evicted => format!("{id} is replaced: all that it held has its owners again"),
    };
    (id, what)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::moves;
    use crate::core::{
        ring::{Change, Joiner, Ring},
        types::NodeId,
    };

    fn after(ring: &Ring, change: Change) -> Ring {
        ring.after(&BTreeSet::from([change]), false).expect("it can change")
    }

    fn synced(ring: &Ring) -> Ring {
        ring.after(&BTreeSet::new(), true).expect("it is joint")
    }

    #[test]
    fn each_member_that_comes_or_goes_is_told_of() {
        let addresses = ["a:1", "b:1", "c:1", "d:1"].map(String::from);
        let first = Ring::form(&addresses, 2, 256).unwrap();
        let (me, gone) = (NodeId(1), NodeId(2));
        assert_eq!(moves(&first, &first, me), [""; 0]);
        let joint = after(&first, Change::Join(Joiner::new("e:1", 7)));
        assert_eq!(moves(&first, &joint, me), ["n5 at e:1 joins"]);
        let joined = synced(&joint);
        assert_eq!(moves(&joint, &joined, me), ["n5 at e:1 has joined"]);
        assert_eq!(moves(&first, &joined, me), ["n5 at e:1 has joined"]);
        let leaving = after(&joined, Change::Leave(gone));
        assert_eq!(moves(&joined, &leaving, me), ["n2 at b:1 leaves"]);
        assert_eq!(moves(&leaving, &synced(&leaving), me), ["n2 has left"]);
        assert_eq!(moves(&joined, &leaving, gone), [""; 0]);
        let evicted = after(&joined, Change::Evict(gone));
        let told = ["n2 at b:1 is evicted: others take over what it held"];
        assert_eq!(moves(&joined, &evicted, me), told);
        let told = ["n2 is replaced: all that it held has its owners again"];
        assert_eq!(moves(&evicted, &synced(&evicted), me), told);
        let stays = after(&leaving, Change::Cancel(leaving.epoch()));
        let told = ["n2 at b:1 stays: the change was given up"];
        assert_eq!(moves(&leaving, &stays, me), told);
    }
}
