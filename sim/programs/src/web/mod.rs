//! The load of web services, and its check.
//!
//! An [`endpoint`] describes a port as a user writes it, or as a compose file publishes it. One run without faults, the
//! [`exploration`], finds out what each serves: its pages, and the pairs of a POST and a GET that [`openapi`] suggests. The
//! result is an [`api`] for each, from which the [`workload`] draws its [`requests`]. In a run, a [`session`] performs those with a
//! [`client`], and the [`checker`] compares the final reads with what was acknowledged.

pub(crate) mod api;
mod checker;
pub(crate) mod client;
mod cookies;
pub(crate) mod endpoint;
pub(crate) mod exploration;
mod html;
pub(crate) mod links;
mod login;
pub(crate) mod openapi;
pub(crate) mod requests;
pub(crate) mod session;
mod stock;
mod values;
mod visit;
pub(crate) mod workload;
