//! The files whose contents the kernel makes up, such as those of `/proc`.

pub(crate) mod process_files;
mod process_status;
pub(crate) mod system_files;
