//! The interface for stories in the style of [causes](crate::input::scenario::StoryStyle::Causes).

use super::item::Item;
use crate::check::violation::Violation;

/// Chooses the story of a run that has far more items than fit a screen. All lists of items are in the order of their starts.
pub trait Selector: Sync {
    /// Adds the items that no single event shows, such as a silence between two nodes.
    fn add_findings(&self, items: &mut Vec<Item>);

    /// Returns for each item how likely it is to be a cause of the violation. An unrelated one has the weight 0.
    fn weigh(&self, items: &[Item]) -> Vec<i32>;

    /// Formats the heaviest items.
    fn story(
        &self,
        layout: &Layout,
        header: &str,
        items: &[Item],
        weights: &[i32],
        violation: Option<&Violation>,
    ) -> Story;
}

pub struct Story {
    pub text: String,
    pub rows: Vec<Row>,
}

/// A line of a story that has a time.
pub struct Row {
    pub at_us: u64,
    /// Its label, and its description.
    pub text: String,
    pub is_marked: bool,
}

/// The settings of a story.
pub struct Layout {
    pub width: usize,
    /// Whether it has all entries, uncut.
    pub is_full: bool,
    /// The lines of the verdict, if the run has passed.
    pub pass: Vec<String>,
}
