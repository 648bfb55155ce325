//! Members restart with their data on other machines. Then a copy of one of them starts on yet another.
//!
//! Invariant: the members keep their ids and their data, and every ring gets the new addresses. The copy is fenced, and
//! does not take the member's place.

use std::collections::BTreeMap;

use kv::server::{Options, Settings, Start};
use madsim::time::sleep;
use sim_engine::Violation;

use super::{cloned_disk::copy_directory, expect, process::DrillProcess, violated};
use crate::servers::{
    Run,
    checks::require,
    cluster::{client_address, peer_address},
    eligibility::durability_delay,
};

/// Member `n` moves to the machine of node `MOVED + n`, and the copy runs on that of `MOVED`.
const MOVED: u32 = 1_000;
/// A key that is also its own value.
const KEY: &str = "written before the move";

/// Returns a member's settings on another machine.
fn on_machine(machine: u32, settings: Settings) -> Settings {
    let client = client_address(machine);
    let peer = peer_address(machine);
    Settings {
        advertise_client: client.clone(),
        advertise_peer: peer.clone(),
        client,
        peer,
        ..settings
    }
}

/// Returns the start of the line that the INFO of member `id` must have about member `other` on a machine.
fn info_line(id: u32, other: u32, machine: u32) -> String {
    if other == id {
        return format!("\nnode:n{id}\r");
    }

    let peer = peer_address(machine);
    let client = client_address(machine);
    format!("\npeer_n{other}:address={peer},client={client},link=up")
}

impl Run<'_> {
    /// Moves `node`, or all members, and then starts a copy of `node`.
    pub(super) async fn move_members(&self, node: u32, moves_all: bool) -> Result<(), Violation> {
        self.write(node, &["SET", KEY, KEY]).await?;
        sleep(durability_delay(self.scenario).unwrap_or_default()).await;

        // The machine of each member after the move. One that stays keeps the machine with its own number.
        let machine_of = |id| if moves_all || id == node { MOVED + id } else { id };
        let machines: BTreeMap<u32, u32> =
            (1..=self.scenario.cluster.nodes).map(|id| (id, machine_of(id))).collect();
        // One address is enough to find the others.
        let start = Start::Join { members: vec![peer_address(machine_of(node))] };

        let mut moved = BTreeMap::new();
        for (id, machine) in machines.iter().filter(|(id, machine)| id != machine) {
            let old_settings = self.cluster.take(*id);
            let settings = Settings { start: start.clone(), ..on_machine(*machine, old_settings) };
            self.recorder.narrate("fault", format!("n{id} restarts on the machine of n{machine}"));
            let process =
                DrillProcess::start(&self.network, *machine, settings.clone(), Options::default());
            moved.insert(*id, (process, settings));
        }
        self.await_addresses(&machines).await?;

        // The copy starts while the moved member still runs.
        let (original, settings) = &moved[&node];
        let data = settings.data.as_ref().expect("simulated servers have data directories");
        let copied = data.with_extension("copy");
        copy_directory(data, &copied).expect("the files of a node can be copied");

        let settings = Settings { data: Some(copied), ..on_machine(MOVED, settings.clone()) };
        let copy = DrillProcess::start(&self.network, MOVED, settings, Options::default());
        self.recorder.narrate("fault", format!("a copy of n{node} claims to have moved again"));

        let complaint = || format!("a copy of the running n{node} at a new address is not fenced");
        expect(async || require(copy.is_fenced(), complaint)).await?;
        if original.is_running() {
            self.await_addresses(&machines).await
        } else {
            Err(violated(format!("n{node} exited after a copy claimed a new address")))
        }
    }

    /// Waits until each member has the key, and reports every peer at its address. `machines` maps members to machines.
    async fn await_addresses(&self, machines: &BTreeMap<u32, u32>) -> Result<(), Violation> {
        expect(async || {
            for (id, machine) in machines {
                let info = self.text(*machine, &["INFO", "node", "peers"]).await;
                let mut lines = machines.iter().map(|(other, at)| info_line(*id, *other, *at));
                if let Some(line) = lines.find(|line| !info.contains(line)) {
                    return Err(format!("after the move, INFO of n{id} lacks {:?}", line.trim()));
                }

                let found = self.text(*machine, &["GET", KEY]).await;
                // Without a bound on the time until a write is durable, the restarts may have lost it.
                if found != KEY && durability_delay(self.scenario).is_some() {
                    return Err(format!("after the move, n{id} reads {found:?}"));
                }
            }
            Ok(())
        })
        .await
    }
}
