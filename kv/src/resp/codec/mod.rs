//! RESP encoding: bytes to arguments, and replies to bytes.

pub mod args;
pub mod fast_path;
pub mod frame;
pub mod http_guard;
pub mod inline;
pub mod reply;
pub mod reply_parser;
