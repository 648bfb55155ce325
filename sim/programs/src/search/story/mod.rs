//! The story of a run of programs: the likely causes of its violation, among far more events.
//!
//! `silences` and `evidence` add findings to the items of a run, `causes` weighs all items, and `layout` formats the heaviest.

mod causes;
mod entries;
mod evidence;
mod interruptions;
mod layout;
mod overlaps;
mod silences;

use sim_engine::{
    check::violation::Violation,
    story::timeline::{
        item::Item,
        selector::{Layout, Selector, Story},
    },
};

use self::layout::Writer;

pub(super) struct Causes;

impl Selector for Causes {
    fn add_findings(&self, items: &mut Vec<Item>) {
        silences::add_silences(items);
        evidence::add_findings(items);
    }

    fn weigh(&self, items: &[Item]) -> Vec<i32> {
        causes::weigh(items)
    }

    fn story(
        &self,
        layout: &Layout,
        header: &str,
        items: &[Item],
        weights: &[i32],
        violation: Option<&Violation>,
    ) -> Story {
        Writer { layout }.story(header, items, weights, violation)
    }
}
