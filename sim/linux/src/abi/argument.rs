//! A call as the registers hold it, and the types to which its arguments convert.

use std::{ffi::CStr, marker::PhantomData, ops::Range};

use derive_where::derive_where;
use libc::{AT_FDCWD, c_int};
use nix::errno::Errno;
use syscalls::Sysno;
use zerocopy::{FromBytes, Immutable, IntoBytes};

/// The results of a call that stand for errors.
pub(crate) const ERROR_RESULTS: Range<i64> = -4_095..0;

/// The system call at which a thread has stopped.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) struct Call {
    pub(crate) number: u64,
    pub(crate) arguments: [u64; 6],
    pub(crate) instruction: u64,
    pub(crate) stack: u64,
}

impl Call {
    pub(crate) fn name(&self) -> String {
        let known = Sysno::new(self.number as usize);
        known.map_or_else(|| format!("call {}", self.number as i64), |call| call.name().into())
    }
}

/// The type of a parameter of a call.
pub(crate) trait Argument {
    /// Converts a register. As in the kernel, a narrower type ignores the upper bits.
    fn from_register(register: u64) -> Self;
}

macro_rules! integer_arguments {
    ($($integer:ty),+) => {$(
        impl Argument for $integer {
            fn from_register(register: u64) -> Self {
                register as Self
            }
        }
    )+};
}
integer_arguments!(i32, u32, i64, u64, usize);

/// An argument whose type depends on another, such as the last one of `fcntl`.
#[derive(Clone, Copy)]
pub(crate) struct Variadic(u64);

impl Variadic {
    pub(crate) fn get<T: Argument>(self) -> T {
        T::from_register(self.0)
    }
}

impl Argument for Variadic {
    fn from_register(register: u64) -> Self {
        Self(register)
    }
}

/// A file descriptor.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, FromBytes, IntoBytes, Immutable)]
#[repr(transparent)]
pub(crate) struct Fd(pub(crate) c_int);

impl Fd {
    pub(crate) const WORKING_DIRECTORY: Self = Self(AT_FDCWD);
}

impl Argument for Fd {
    fn from_register(register: u64) -> Self {
        Self(register as c_int)
    }
}

impl From<Fd> for i64 {
    fn from(fd: Fd) -> Self {
        fd.0.into()
    }
}

/// The address of a value in the program's memory, or of the first of several.
#[derive_where(Clone, Copy, Default, PartialEq, Hash)]
#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(transparent)]
pub(crate) struct UserPtr<T: ?Sized = u8> {
    address: u64,
    target: PhantomData<T>,
}

/// The address of a path that ends with a zero byte.
pub(crate) type PathPtr = UserPtr<CStr>;

impl<T: ?Sized> UserPtr<T> {
    pub(crate) const NULL: Self = Self::new(0);

    pub(crate) const fn new(address: u64) -> Self {
        Self { address, target: PhantomData }
    }

    pub(crate) fn address(self) -> u64 {
        self.address
    }

    pub(crate) fn is_null(self) -> bool {
        self.address == 0
    }

    /// Returns the address of a part of the value, such as a field by its `offset_of!`.
    pub(crate) fn at<U>(self, offset: usize) -> UserPtr<U> {
        UserPtr::new(self.address.wrapping_add(offset as u64))
    }

    pub(crate) fn cast<U>(self) -> UserPtr<U> {
        self.at(0)
    }
}

impl<T: ?Sized> Argument for UserPtr<T> {
    fn from_register(register: u64) -> Self {
        Self::new(register)
    }
}

/// Returns a text with the zero byte that ends a C string.
pub(crate) fn c_string(text: &str) -> Vec<u8> {
    [text.as_bytes(), &[0]].concat()
}

/// Returns the bytes that fit in a field, followed by zeros.
pub(crate) fn padded<const N: usize>(bytes: &[u8]) -> [u8; N] {
    std::array::from_fn(|index| bytes.get(index).copied().unwrap_or(0))
}

/// Reads a structure from the start of some bytes, and returns it with the rest.
pub(crate) fn split_structure<T: FromBytes>(bytes: &[u8]) -> Result<(T, &[u8]), Errno> {
    T::read_from_prefix(bytes).map_err(|_| Errno::EINVAL)
}
