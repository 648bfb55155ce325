//! The notation of structures. Each function returns `None` if the call has not moved one at that address.

use std::net::SocketAddr;

use libc::{RLIM_INFINITY, SIG_DFL, SIG_IGN, WEXITSTATUS, WIFEXITED, WTERMSIG, c_int};

use super::{
    symbols,
    text::{excerpt, hex, list, pointer, quoted},
    transfers::Transfers,
};
use crate::abi::{
    Address, Buffer, EpollEvent, LockRequest, MAX_SIGNAL, MessageHeader, PollFd, Rlimit,
    SA_RESTORER, SignalAction, SignalSet, Stat, Time, TimerSetting,
};

pub(super) fn integers(transfers: &Transfers, address: u64) -> Option<String> {
    let transfer = transfers.latest_at(address).filter(|it| it.length >= size_of::<c_int>())?;
    Some(list(transfer.elements().map(|number: c_int| number.to_string())))
}

pub(super) fn buffers(transfers: &Transfers, address: u64) -> Option<String> {
    Some(list(transfers.at(address)?.elements().map(|Buffer { start, length }| {
        let base = match transfers.at(start.address()) {
            Some(moved) => excerpt(&moved.start, moved.length.min(length)),
            None => pointer(start.address()),
        };
        format!("{{iov_base={base}, iov_len={length}}}")
    })))
}

pub(super) fn message(transfers: &Transfers, address: u64) -> Option<String> {
    let header: MessageHeader = transfers.value(address)?;
    let name = header.name.address();
    let vector = header.buffers.address();

    Some(format!(
        "{{msg_name={}, msg_iov={}, msg_iovlen={}, ...}}",
        socket_address(transfers, name).unwrap_or_else(|| pointer(name)),
        buffers(transfers, vector).unwrap_or_else(|| pointer(vector)),
        header.buffer_count
    ))
}

pub(super) fn socket_address(transfers: &Transfers, address: u64) -> Option<String> {
    let fields = match Address::parse(&transfers.at(address)?.start).ok()? {
        Address::Internet(SocketAddr::V4(it)) => {
            format!("AF_INET, sin_port=htons({}), sin_addr=inet_addr(\"{}\")", it.port(), it.ip())
        }
        Address::Internet(SocketAddr::V6(it)) => {
            format!("AF_INET6, sin6_port=htons({}), sin6_addr=\"{}\"", it.port(), it.ip())
        }
        Address::Unix(name) => match &name[..] {
            [] => "AF_UNIX".into(),
            [0, name @ ..] => format!("AF_UNIX, sun_path=@{}", quoted(name)),
            path => format!("AF_UNIX, sun_path={}", quoted(path)),
        },
        Address::Netlink(port) => format!("AF_NETLINK, nl_pid={port}"),
        Address::Unspecified => "AF_UNSPEC".into(),
    };
    Some(format!("{{sa_family={fields}}}"))
}

pub(super) fn status(transfers: &Transfers, address: u64) -> Option<String> {
    let Stat { mode, length, .. } = transfers.value(address)?;
    Some(format!("{{st_mode={}, st_size={length}, ...}}", symbols::mode(mode.cast_signed())))
}

pub(super) fn lock(transfers: &Transfers, address: u64) -> Option<String> {
    let LockRequest { kind, whence, start, length, .. } = transfers.value(address)?;
    let kind = symbols::lock_kind(kind.into());
    let whence = symbols::whence(whence.into());
    Some(format!("{{l_type={kind}, l_whence={whence}, l_start={start}, l_len={length}}}"))
}

pub(super) fn polled(transfers: &Transfers, address: u64) -> Option<String> {
    let has_results = transfers.stored.at(address).is_some();

    Some(list(transfers.latest_at(address)?.elements().map(|PollFd { fd, wanted, returned }| {
        let mut fields = format!("fd={}, events={}", fd.0, symbols::poll_events(wanted.into()));
        if has_results && returned != 0 {
            fields += &format!(", revents={}", symbols::poll_events(returned.into()));
        }
        format!("{{{fields}}}")
    })))
}

/// Describes the events that `epoll_wait` returns, or the one that `epoll_ctl` takes.
pub(super) fn epoll_events(transfers: &Transfers, address: u64) -> Option<String> {
    let describe = |EpollEvent { events, data }| {
        format!("{{events={}, data={}}}", symbols::epoll_events(events), hex(data))
    };

    match transfers.stored.at(address) {
        Some(events) => Some(list(events.elements().map(describe))),
        None => transfers.value(address).map(describe),
    }
}

fn time_fields<const UNIT_NS: u64>(Time { seconds, fraction }: Time<UNIT_NS>) -> String {
    let unit = if UNIT_NS == 1 { "nsec" } else { "usec" };
    format!("{{tv_sec={seconds}, tv_{unit}={fraction}}}")
}

pub(super) fn time<const UNIT_NS: u64>(transfers: &Transfers, address: u64) -> Option<String> {
    transfers.value(address).map(time_fields::<UNIT_NS>)
}

pub(super) fn timer<const UNIT_NS: u64>(transfers: &Transfers, address: u64) -> Option<String> {
    // A handler may load the two times one by one.
    let TimerSetting::<UNIT_NS> { period, delay } = transfers.value(address).or_else(|| {
        let second = address.wrapping_add(size_of::<Time<UNIT_NS>>() as u64);
        Some(TimerSetting { period: transfers.value(address)?, delay: transfers.value(second)? })
    })?;
    Some(format!("{{it_interval={}, it_value={}}}", time_fields(period), time_fields(delay)))
}

/// Lists the signals of a set, or those that it lacks if they are fewer.
fn signal_names(set: SignalSet) -> String {
    if set.0.count_ones() > set.0.count_zeros() {
        return format!("~{}", signal_names(set.complement()));
    }

    let names = (1..=MAX_SIGNAL).filter(|number| set.contains(*number)).map(symbols::signal);
    format!("[{}]", Vec::from_iter(names).join(" ").replace("SIG", ""))
}

pub(super) fn signal_set(transfers: &Transfers, address: u64) -> Option<String> {
    transfers.value(address).map(signal_names)
}

pub(super) fn signal_action(transfers: &Transfers, address: u64) -> Option<String> {
    let SignalAction { handler, flags, mask, .. } = transfers.value(address)?;
    let handler = match handler {
        SIG_DFL => "SIG_DFL".into(),
        SIG_IGN => "SIG_IGN".into(),
        function => hex(function as u64),
    };

    let flags = symbols::action_flags(flags & !SA_RESTORER);
    Some(format!("{{sa_handler={handler}, sa_mask={}, sa_flags={flags}}}", signal_names(mask)))
}

pub(super) fn wait_status(transfers: &Transfers, address: u64) -> Option<String> {
    let status = transfers.value(address)?;
    Some(if WIFEXITED(status) {
        format!("[{{WIFEXITED(s) && WEXITSTATUS(s) == {}}}]", WEXITSTATUS(status))
    } else {
        format!("[{{WIFSIGNALED(s) && WTERMSIG(s) == {}}}]", symbols::signal(WTERMSIG(status)))
    })
}

pub(super) fn limit(transfers: &Transfers, address: u64) -> Option<String> {
    let Rlimit { soft, hard } = transfers.value(address)?;
    let [soft, hard] = [soft, hard].map(|limit| match limit {
        RLIM_INFINITY => "RLIM64_INFINITY".into(),
        _ => limit.to_string(),
    });
    Some(format!("{{rlim_cur={soft}, rlim_max={hard}}}"))
}
