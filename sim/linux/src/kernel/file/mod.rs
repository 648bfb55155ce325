//! Open files. Each kind is one type that implements [`File`](interface::File).

pub(crate) mod description;
pub(crate) mod device;
pub(crate) mod directory;
pub(crate) mod epoll;
pub(crate) mod eventfd;
pub(crate) mod fifo;
mod inotify;
pub(crate) mod interface;
pub(crate) mod pidfd;
pub(crate) mod pipe;
pub(crate) mod regular;
pub(crate) mod sdk_output;
pub(crate) mod signalfd;
pub(crate) mod standard_stream;
pub(crate) mod terminal;
pub(crate) mod thread_name;
pub(crate) mod timerfd;
