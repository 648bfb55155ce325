//! The description of one call, from its first attempt to its result.

use libc::c_int;
use nix::errno::Errno;

use super::{
    format::{Format, HEX, LONG},
    text::{escaped, excerpt, failure, list, pointer, quoted},
    transfers::Transfers,
};
use crate::abi::{Call, ERROR_RESULTS, Fd};

/// The process that makes a call. No method has an effect on the run.
pub(crate) trait Caller {
    fn path_of(&self, fd: Fd) -> Option<String>;
    fn c_string_at(&self, address: u64) -> Option<Vec<u8>>;
    fn pointer_at(&self, address: u64) -> Option<u64>;
}

/// The formats of a call's arguments and of its result.
#[derive(Clone, Copy)]
pub(crate) struct Signature {
    pub(crate) arguments: [Format; 6],
    pub(crate) result: Format,
}

impl Signature {
    pub(crate) const EMPTY: Self = Self { arguments: [Format::Omitted; 6], result: LONG };
    /// That of a call without a row.
    pub(crate) const UNKNOWN: Self = Self { arguments: [HEX; 6], result: LONG };
}

pub(crate) struct TracedCall {
    call: Call,
    signature: Signature,
    /// The arguments as they were at its start, since it may close a descriptor.
    arguments: [Option<String>; 6],
    pub(crate) transfers: Transfers,
}

impl TracedCall {
    pub(crate) fn begin(call: Call, mut signature: Signature, caller: &dyn Caller) -> Self {
        for format in &mut signature.arguments {
            if let Format::Dependent(choose) = *format {
                *format = choose(call.arguments.map(|register| register as c_int));
            }
        }

        let arguments = std::array::from_fn(|index| {
            describe(signature.arguments[index], call.arguments[index], caller)
        });
        Self { call, signature, arguments, transfers: Transfers::default() }
    }

    pub(crate) fn name(&self) -> String {
        self.call.name()
    }

    /// Describes it with its result, unless the supervisor does not see that.
    pub(crate) fn line(&self, result: Option<i64>, caller: &dyn Caller) -> String {
        let count = result.and_then(|result| usize::try_from(result).ok()).unwrap_or(0);
        let arguments = self.arguments.iter().enumerate();
        let arguments = Vec::from_iter(arguments.filter_map(|(index, at_start)| {
            self.contents(index, count).or_else(|| at_start.clone())
        }));

        let result = result.and_then(|result| {
            if ERROR_RESULTS.contains(&result) {
                Some(failure(Errno::from_raw(-result as c_int)))
            } else {
                describe(self.signature.result, result.cast_unsigned(), caller)
            }
        });
        format!("{}({}) = {}", self.name(), arguments.join(", "), result.as_deref().unwrap_or("?"))
    }

    /// Describes the memory behind an argument. A call may have moved its `count` bytes in several parts.
    fn contents(&self, index: usize, count: usize) -> Option<String> {
        let address = self.call.arguments[index];
        match self.signature.arguments[index] {
            Format::Structure(decode) => decode(&self.transfers, address),
            Format::Bytes => {
                let first = self.transfers.at(address)?;
                Some(excerpt(&first.start, first.length.max(count)))
            }
            _ => None,
        }
    }
}

/// Describes a register, as far as that needs no transfer.
fn describe(format: Format, register: u64, caller: &dyn Caller) -> Option<String> {
    Some(match format {
        Format::Omitted | Format::Dependent(_) => return None,
        Format::Int(describe) => describe(register as c_int),
        Format::Long(describe) => describe(register),
        Format::Descriptor => descriptor(Fd(register as c_int), caller),
        Format::Path => string(register, caller),
        Format::Strings if caller.pointer_at(register).is_some() => {
            let slots = (register..).step_by(size_of::<u64>());
            let strings = slots.map_while(|slot| caller.pointer_at(slot).filter(|it| *it != 0));
            list(strings.map(|address| string(address, caller)))
        }
        Format::Strings | Format::Bytes | Format::Structure(_) => pointer(register),
    })
}

fn string(address: u64, caller: &dyn Caller) -> String {
    caller.c_string_at(address).map_or_else(|| pointer(address), |bytes| quoted(&bytes))
}

fn descriptor(fd: Fd, caller: &dyn Caller) -> String {
    match caller.path_of(fd) {
        Some(path) => format!("{}<{}>", fd.0, escaped(path.as_bytes())),
        None if fd == Fd::WORKING_DIRECTORY => "AT_FDCWD".into(),
        None => fd.0.to_string(),
    }
}
