//! `python -m unittest`.

use super::{
    interface::{NO_TEST, Runner, number_of, words_of},
    python,
};
use crate::exec::outcome::Ending;

pub(super) struct Unittest;

pub(super) fn matches(name: &str, arguments: &[String]) -> bool {
    python::runs_module(name, arguments, "unittest")
}

impl Runner for Unittest {
    fn name(&self) -> &'static str {
        "unittest"
    }

    fn variables(&self) -> Vec<(&'static str, String)> {
        python::variables()
    }

    fn tests_in(&self, line: &str) -> Option<i64> {
        match words_of(line)[..] {
            ["Ran", ran, "test" | "tests", "in", _] => number_of(ran),
            _ => None,
        }
    }

    fn obstacle(&self, ending: &Ending) -> Option<&'static str> {
        (*ending == Ending::Exited(5)).then_some(NO_TEST)
    }
}
