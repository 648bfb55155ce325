//! The checker of ids against a comparison of all pairs.

use harness::{
    Random,
    workload::{GenerateId, UniqueIds},
};

use super::{PASS, Verdicts, random_operation, verdict};

#[test]
fn id_verdicts_agree_with_brute_force() {
    let mut verdicts = Verdicts::default();
    for seed in 0..10_000 {
        let random = &mut Random::new(seed, "ids");
        let history = Vec::from_iter((0..5).map(|position| {
            let id = random.random_range(0..12_u32).to_string();
            random_operation(random, position, GenerateId::default(), id)
        }));

        let ids = Vec::from_iter(history.iter().filter_map(|op| op.outcome.answer()));
        let is_legal = (0..ids.len()).all(|index| !ids[..index].contains(&ids[index]));
        verdicts.record(verdict(&UniqueIds::default(), &history), is_legal, &history);
    }
    verdicts.assert_are(&[PASS, "duplicate id"]);
}
