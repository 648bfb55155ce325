//! The ways in which requests reach a program.

use std::sync::Arc;

use harness::{RequestId, Spec, Violation, guest::Machine};
use sim_linux::launch::recipe::Recipe;

use super::{
    driver::{Answers, Codec, Driver, Route},
    shell::Shell,
    tool_driver::{ToolCodec, ToolDriver},
    web_driver::{WebDriver, WebUser},
};

/// The way in which the workload's requests reach a role.
pub(crate) enum Entrance<S: Spec> {
    None,
    Protocol(Arc<dyn Codec<S>>, Route),
    Tool(Arc<dyn ToolCodec<S>>),
    Web(Arc<dyn WebUser<S>>),
}

impl<S: Spec> Entrance<S> {
    pub(crate) fn is_client(&self) -> bool {
        matches!(self, Self::Protocol(_, Route::Pipes))
    }

    pub(super) fn sender(&self, recipe: &Recipe, machine: &Machine<'_>) -> Option<Sender<S>> {
        Some(match self {
            Self::None => return None,
            Self::Protocol(codec, route) => {
                Sender::Protocol(Driver::new(codec.clone(), *route, &recipe.names))
            }
            Self::Tool(codec) => Sender::Tool(ToolDriver::new(codec.clone())),
            Self::Web(user) => Sender::Web(WebDriver::new(user.clone(), machine)),
        })
    }
}

/// The part of an instance that sends the requests of its [`Entrance`].
pub(super) enum Sender<S: Spec> {
    Protocol(Driver<S>),
    Tool(ToolDriver<S>),
    Web(WebDriver<S>),
}

/// The reason why an exchange ends the run.
pub(super) enum Stop {
    Violation(Violation),
    /// The program does not keep to the protocol. The text completes a sentence about it.
    WrongReply(String),
}

impl<S: Spec> Sender<S> {
    pub(super) fn request(&mut self, id: RequestId, request: S::Request) {
        match self {
            Self::Protocol(driver) => driver.request(id, request),
            Self::Tool(driver) => driver.request(id, request),
            Self::Web(driver) => driver.request(id, request),
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        match self {
            Self::Protocol(_) | Self::Tool(_) => true,
            Self::Web(driver) => driver.is_ready(),
        }
    }

    /// Passes the requests on, and returns the answers that have arrived.
    pub(super) fn exchange(&mut self, shell: &mut Shell<'_, '_>) -> Result<Answers<S>, Stop> {
        let driver = match self {
            Self::Protocol(driver) => driver,
            Self::Tool(driver) => return driver.exchange(shell).map_err(Stop::Violation),
            Self::Web(driver) => return Ok(driver.exchange(shell)),
        };

        if driver.exchange(shell.machine, shell.supervisor).map_err(Stop::WrongReply)? {
            shell.wake_now();
        }
        if let Some(deadline) = driver.deadline() {
            shell.wake_at(deadline);
        }
        for (id, node) in driver.redirected.drain(..) {
            shell.machine.record_redirection(id, node);
        }
        Ok(std::mem::take(&mut driver.answers))
    }
}
