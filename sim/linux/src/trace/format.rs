//! The ways in which an argument or a result is shown.

use libc::{
    AF_INET, AF_INET6, F_GETFD, F_GETFL, F_GETLK, F_GETPIPE_SZ, F_OFD_GETLK, F_OFD_SETLK,
    F_OFD_SETLKW, F_SETFD, F_SETFL, F_SETLK, F_SETLKW, FIOCLEX, FIONBIO, FIONCLEX, FIONREAD,
    FUTEX_CMD_MASK, FUTEX_CMP_REQUEUE, FUTEX_REQUEUE, FUTEX_WAIT, FUTEX_WAIT_BITSET, FUTEX_WAKE,
    MREMAP_FIXED, O_CREAT, O_TMPFILE, PR_CAP_AMBIENT, PR_SET_NAME, PR_SET_PDEATHSIG, SOL_SOCKET,
    SOL_TCP, c_int,
};

use super::{structures, symbols, text, transfers::Transfers};

#[derive(Clone, Copy)]
pub(crate) enum Format {
    Omitted,
    /// A number in the lower half of its register, and one in all of it.
    Int(fn(c_int) -> String),
    Long(fn(u64) -> String),
    Descriptor,
    /// A C string, and a list of them that ends with null.
    Path,
    Strings,
    /// The address of a buffer, and that of a structure.
    Bytes,
    Structure(fn(&Transfers, u64) -> Option<String>),
    /// The format that the call's other arguments select.
    Dependent(fn([c_int; 6]) -> Format),
}

pub(crate) const INT: Format = Format::Int(|value| value.to_string());
pub(crate) const LONG: Format = Format::Long(|value| value.cast_signed().to_string());
pub(crate) const SIZE: Format = Format::Long(|value| value.to_string());
pub(crate) const HEX: Format = Format::Long(text::hex);
pub(crate) const POINTER: Format = Format::Long(text::pointer);
pub(crate) const INTEGERS: Format = Format::Structure(structures::integers);

// Files.
pub(crate) const FD: Format = Format::Descriptor;
pub(crate) const PATH: Format = Format::Path;
pub(crate) const MODE: Format = Format::Int(symbols::mode);
pub(crate) const AT_FLAGS: Format = Format::Int(symbols::at_flags);
pub(crate) const ACCESS_FLAGS: Format = Format::Int(symbols::access_flags);
pub(crate) const WHENCE: Format = Format::Int(symbols::whence);
pub(crate) const FLOCK_OPERATION: Format = Format::Int(symbols::flock_operation);
pub(crate) const EPOLL_OPERATION: Format = Format::Int(symbols::epoll_operation);

const OPEN_FLAGS: Format = Format::Int(symbols::open_flags);

/// Returns the formats of the flags of `open`, which have this index, and of the mode that follows them.
pub(crate) fn open_flags<const INDEX: usize>() -> [Format; 2] {
    let mode = Format::Dependent(|arguments| {
        let flags = arguments[INDEX];
        if flags & O_CREAT != 0 || flags & O_TMPFILE == O_TMPFILE { MODE } else { Format::Omitted }
    });
    [OPEN_FLAGS, mode]
}

pub(crate) const FCNTL_COMMAND: [Format; 2] = [
    Format::Int(symbols::fcntl_command),
    Format::Dependent(|[_, command, ..]| match command {
        F_GETFD | F_GETFL | F_GETPIPE_SZ => Format::Omitted,
        F_SETFD => Format::Int(symbols::descriptor_flags),
        F_SETFL => OPEN_FLAGS,
        F_GETLK | F_SETLK | F_SETLKW | F_OFD_GETLK | F_OFD_SETLK | F_OFD_SETLKW => {
            Format::Structure(structures::lock)
        }
        _ => INT,
    }),
];

pub(crate) const IOCTL_REQUEST: [Format; 2] = [
    Format::Int(symbols::ioctl_request),
    Format::Dependent(|[_, request, ..]| match request as u64 {
        FIOCLEX | FIONCLEX => Format::Omitted,
        FIONBIO | FIONREAD => INTEGERS,
        _ => HEX,
    }),
];

// Sockets.
pub(crate) const ADDRESS: Format = Format::Structure(structures::socket_address);
pub(crate) const SOCKET_FLAGS: Format = Format::Int(symbols::socket_flags);
pub(crate) const SHUTDOWN: Format = Format::Int(symbols::shutdown);

pub(crate) const SOCKET_KIND: [Format; 3] = [
    Format::Int(symbols::family),
    Format::Int(symbols::socket_type),
    Format::Dependent(|[family, ..]| match family {
        AF_INET | AF_INET6 => Format::Int(symbols::protocol),
        _ => INT,
    }),
];

pub(crate) const SOCKET_OPTION: [Format; 3] = [
    Format::Int(symbols::option_level),
    Format::Dependent(|[_, level, ..]| match level {
        SOL_SOCKET => Format::Int(symbols::socket_option),
        SOL_TCP => Format::Int(symbols::tcp_option),
        _ => INT,
    }),
    INTEGERS,
];

// Memory.
pub(crate) const ADVICE: Format = Format::Int(symbols::memory_advice);

pub(crate) const REMAP_FLAGS: [Format; 2] = [
    Format::Int(symbols::remap_flags),
    Format::Dependent(|[_, _, _, flags, ..]| match flags & MREMAP_FIXED {
        0 => Format::Omitted,
        _ => POINTER,
    }),
];

// Threads, signals and time.
pub(crate) const WAIT_STATUS: Format = Format::Structure(structures::wait_status);
pub(crate) const RESOURCE: Format = Format::Int(symbols::resource);
pub(crate) const SIGNAL: Format = Format::Int(symbols::signal);
pub(crate) const MASK_CHANGE: Format = Format::Int(symbols::mask_change);
pub(crate) const CLOCK: Format = Format::Int(symbols::clock);
pub(crate) const TIMER_FLAGS: Format = Format::Int(symbols::timer_flags);
pub(crate) const RANDOM_FLAGS: Format = Format::Int(symbols::random_flags);

pub(crate) const PRCTL_OPTION: [Format; 5] = [
    Format::Int(symbols::prctl_option),
    Format::Dependent(|[option, ..]| match option {
        PR_SET_NAME => PATH,
        PR_SET_PDEATHSIG => SIGNAL,
        _ => HEX,
    }),
    AMBIENT_ARGUMENT,
    AMBIENT_ARGUMENT,
    AMBIENT_ARGUMENT,
];

/// No other option that is emulated reads more than one argument.
const AMBIENT_ARGUMENT: Format =
    Format::Dependent(|[option, ..]| if option == PR_CAP_AMBIENT { LONG } else { Format::Omitted });

pub(crate) const FUTEX_OPERATION: [Format; 5] = [
    Format::Int(symbols::futex_operation),
    INT,
    Format::Dependent(|[_, operation, ..]| match operation & FUTEX_CMD_MASK {
        FUTEX_WAIT | FUTEX_WAIT_BITSET => Format::Structure(structures::time::<1>),
        FUTEX_REQUEUE | FUTEX_CMP_REQUEUE => INT,
        _ => Format::Omitted,
    }),
    Format::Dependent(|[_, operation, ..]| match operation & FUTEX_CMD_MASK {
        FUTEX_REQUEUE | FUTEX_CMP_REQUEUE => POINTER,
        _ => Format::Omitted,
    }),
    Format::Dependent(|[_, operation, ..]| match operation & FUTEX_CMD_MASK {
        FUTEX_WAIT | FUTEX_WAKE | FUTEX_REQUEUE => Format::Omitted,
        FUTEX_CMP_REQUEUE => INT,
        _ => Format::Int(symbols::futex_bits),
    }),
];
