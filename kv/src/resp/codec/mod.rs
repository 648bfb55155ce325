//! RESP encoding: bytes to arguments, and replies to bytes.

pub(crate) mod args;
pub(crate) mod fast_path;
pub mod frame;
mod http_guard;
pub mod inline;
pub mod reply;
pub mod reply_parser;
