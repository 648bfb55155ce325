//! The replacements for functions of the GNU C library.
//!
//! The caller of each upholds the contract of the function that it replaces, and that is all that its unsafe code relies on.
//! A variadic function is declared with its longest list of arguments: on x86-64 they are passed in the same way, and one that
//! the caller has omitted is only passed on.

use std::{
    arch::{asm, global_asm},
    ffi::{CStr, c_char, c_int, c_long, c_uint, c_void},
    hint::black_box,
    ptr,
    sync::atomic::{AtomicPtr, Ordering::Relaxed},
    time::Duration,
};

use harness::ambient::{self, Escape};
use libc::{clockid_t, mode_t, pthread_attr_t, pthread_t, time_t, timespec, timeval};

/// Defines weak symbols that jump to functions of this module, and `link`, which makes the linker keep them.
macro_rules! replace {
    ($($symbol:literal => $hook:ident,)+) => {
        global_asm!(
            ".globl harness_hooks_anchor",
            "harness_hooks_anchor:",
            $(
                concat!(".weak ", $symbol),
                concat!(".type ", $symbol, ", @function"),
                concat!($symbol, ": jmp {}"),
            )+
            $(sym $hook,)+
        );

        pub(crate) fn link() {
            unsafe extern "C" {
                safe static harness_hooks_anchor: u8;
            }
            black_box(&raw const harness_hooks_anchor);
        }
    };
}

replace! {
    "clock_gettime" => clock_gettime,
    "gettimeofday" => gettimeofday,
    "time" => time,
    "getrandom" => getrandom,
    "getentropy" => getentropy,
    "syscall" => syscall,
    "open" => open,
    "open64" => open,
    "openat" => openat,
    "openat64" => openat,
    "mkdir" => mkdir,
    "rename" => rename,
    "unlink" => unlink,
    "rmdir" => rmdir,
    "chmod" => chmod,
    "truncate" => truncate,
    "symlink" => symlink,
    "link" => hard_link,
    "mkdirat" => mkdirat,
    "unlinkat" => unlinkat,
    "renameat" => renameat,
    "linkat" => linkat,
    "statx" => statx,
    "opendir" => opendir,
    "fork" => fork,
    "posix_spawn" => posix_spawn,
    "posix_spawnp" => posix_spawnp,
    "socket" => socket,
    "socketpair" => socketpair,
    "pthread_create" => pthread_create,
}

/// Calls the C library's own function of a name, whose argument types are those of the given arguments.
macro_rules! real {
    ($name:literal, $($argument:ident: $type:ty),* => $result:ty) => {{
        static ADDRESS: AtomicPtr<c_void> = AtomicPtr::new(ptr::null_mut());
        let address = resolve(&ADDRESS, $name);
        // SAFETY: The address is that of the C library's function, which has this signature. Its caller's arguments are
        // passed on unchanged.
        unsafe {
            let function = std::mem::transmute::<*mut c_void, unsafe extern "C" fn($($type),*) -> $result>(address);
            function($($argument),*)
        }
    }};
}

/// Returns the address of the C library's own function, which is the next of that name after ours. Threads that race
/// here store the same address.
fn resolve(cache: &AtomicPtr<c_void>, name: &CStr) -> *mut c_void {
    let mut address = cache.load(Relaxed);
    if address.is_null() {
        // SAFETY: The name ends with a zero byte.
        address = unsafe { libc::dlsym(libc::RTLD_NEXT, name.as_ptr()) };
        assert!(!address.is_null(), "the hooks need a dynamically linked C library, for {name:?}");
        cache.store(address, Relaxed);
    }
    address
}

fn simulated_clock(clock: clockid_t) -> Option<Duration> {
    match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE | libc::CLOCK_TAI => {
            ambient::wall_clock()
        }
        _ => ambient::monotonic_clock(),
    }
}

unsafe extern "C" fn clock_gettime(clock: clockid_t, result: *mut timespec) -> c_int {
    let Some(now) = simulated_clock(clock) else {
        return real!(c"clock_gettime", clock: clockid_t, result: *mut timespec => c_int);
    };

    let reading = timespec { tv_sec: now.as_secs() as time_t, tv_nsec: now.subsec_nanos().into() };
    // SAFETY: The caller passes a place for one `timespec`.
    unsafe { result.write(reading) };
    0
}

unsafe extern "C" fn gettimeofday(result: *mut timeval, zone: *mut c_void) -> c_int {
    // The real call fills in the time zone.
    let status = real!(c"gettimeofday", result: *mut timeval, zone: *mut c_void => c_int);
    if let Some(now) = ambient::wall_clock().filter(|_| !result.is_null()) {
        let reading =
            timeval { tv_sec: now.as_secs() as time_t, tv_usec: now.subsec_micros().into() };
        // SAFETY: The caller passes a place for one `timeval`, since the pointer is not null.
        unsafe { result.write(reading) };
    }
    status
}

unsafe extern "C" fn time(result: *mut time_t) -> time_t {
    let Some(now) = ambient::wall_clock() else {
        return real!(c"time", result: *mut time_t => time_t);
    };

    let seconds = now.as_secs() as time_t;
    if !result.is_null() {
        // SAFETY: The caller passes a place for one `time_t`, since the pointer is not null.
        unsafe { result.write(seconds) };
    }
    seconds
}

unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, flags: c_uint) -> isize {
    if !ambient::is_active() {
        let arguments = [buffer as c_long, length as c_long, flags.into(), 0, 0, 0];
        // SAFETY: These are the arguments of `getrandom`, which the caller vouches for.
        return unsafe { system_call(libc::SYS_getrandom, arguments) } as isize;
    }

    for offset in (0..length).step_by(8) {
        let bytes = ambient::random_bytes().unwrap_or_default();
        // SAFETY: The caller passes a buffer of `length` bytes, and the copy ends within it.
        unsafe { buffer.add(offset).copy_from(bytes.as_ptr(), bytes.len().min(length - offset)) };
    }
    length as isize
}

unsafe extern "C" fn getentropy(buffer: *mut u8, length: usize) -> c_int {
    if !ambient::is_active() {
        return real!(c"getentropy", buffer: *mut u8, length: usize => c_int);
    }

    // SAFETY: Both functions take a buffer of `length` bytes.
    unsafe { getrandom(buffer, length, 0) };
    0
}

/// rand 0.8 reaches `getrandom` in this way.
unsafe extern "C" fn syscall(
    number: c_long,
    first: c_long,
    second: c_long,
    third: c_long,
    fourth: c_long,
    fifth: c_long,
    sixth: c_long,
) -> c_long {
    if number == libc::SYS_getrandom {
        // SAFETY: The system call has the arguments of the function.
        return unsafe { getrandom(first as *mut u8, second as usize, third as c_uint) } as c_long;
    }

    // SAFETY: The caller vouches for the call and its arguments.
    unsafe { system_call(number, [first, second, third, fourth, fifth, sixth]) }
}

/// Makes a system call, and reports its error through `errno`. It needs no `dlsym`, so locks and allocators may call it.
///
/// # Safety
///
/// The arguments must be valid for the call.
unsafe fn system_call(number: c_long, arguments: [c_long; 6]) -> c_long {
    let result: c_long;
    // SAFETY: This is the calling convention of Linux on x86-64, which overwrites only `rax`, `rcx` and `r11`.
    unsafe {
        asm!(
            "syscall",
            inlateout("rax") number => result,
            in("rdi") arguments[0],
            in("rsi") arguments[1],
            in("rdx") arguments[2],
            in("r10") arguments[3],
            in("r8") arguments[4],
            in("r9") arguments[5],
            lateout("rcx") _,
            lateout("r11") _,
            options(nostack),
        );
    }

    if (-4_095..0).contains(&result) {
        // SAFETY: The C library returns the address of this thread's `errno`.
        unsafe { libc::__errno_location().write(-result as c_int) };
        return -1;
    }
    result
}

/// Reports a node's use of a real file. Devices such as the terminal, and the kernel's own files, hold no data of a node.
///
/// # Safety
///
/// The path must be null, or end with a zero byte.
unsafe fn report_file(path: *const c_char, is_change: bool) {
    ambient::report(|| {
        // SAFETY: The path is not null, so it ends with a zero byte.
        let path = (!path.is_null()).then(|| unsafe { CStr::from_ptr(path) })?.to_string_lossy();

        // Two kinds of system path count all the same: shared memory holds data, and a random device is not seeded.
        let is_system = ["/dev/", "/proc/", "/sys/"].iter().any(|prefix| path.starts_with(prefix));
        let is_harmless = is_system && !path.starts_with("/dev/shm/") && !path.ends_with("random");
        if path.is_empty() || is_harmless {
            return None;
        }

        Some(if is_change {
            Escape::FileChange(path.into())
        } else {
            Escape::FileRead(path.into())
        })
    });
}

fn opens_for_change(flags: c_int) -> bool {
    flags & (libc::O_ACCMODE | libc::O_CREAT | libc::O_TRUNC) != libc::O_RDONLY
}

unsafe extern "C" fn open(path: *const c_char, flags: c_int, mode: mode_t) -> c_int {
    // SAFETY: The other arguments mean the same to both functions.
    unsafe { openat(libc::AT_FDCWD, path, flags, mode) }
}

unsafe extern "C" fn openat(
    directory: c_int,
    path: *const c_char,
    flags: c_int,
    mode: mode_t,
) -> c_int {
    // SAFETY: The caller passes a C string.
    unsafe { report_file(path, opens_for_change(flags)) };

    let arguments = [directory.into(), path as c_long, flags.into(), mode.into(), 0, 0];
    // SAFETY: These are the arguments of `openat`, which the caller vouches for.
    unsafe { system_call(libc::SYS_openat, arguments) as c_int }
}

/// Defines the hooks of functions that are one system call. Each reports the argument at an index as a changed or a read file.
macro_rules! file_hooks {
    ($($hook:ident: $number:ident, $index:literal, $is_change:literal;)+) => {$(
        unsafe extern "C" fn $hook(first: c_long, second: c_long, third: c_long, fourth: c_long, fifth: c_long) -> c_int {
            let arguments = [first, second, third, fourth, fifth, 0];
            // SAFETY: The argument at this index is a C string, or null.
            unsafe { report_file(arguments[$index] as *const c_char, $is_change) };
            // SAFETY: The system call has the arguments of the function, and ignores further ones.
            unsafe { system_call(libc::$number, arguments) as c_int }
        }
    )+};
}

file_hooks! {
    mkdir: SYS_mkdir, 0, true;
    rename: SYS_rename, 1, true;
    unlink: SYS_unlink, 0, true;
    rmdir: SYS_rmdir, 0, true;
    chmod: SYS_chmod, 0, true;
    truncate: SYS_truncate, 0, true;
    symlink: SYS_symlink, 1, true;
    hard_link: SYS_link, 1, true;
    mkdirat: SYS_mkdirat, 1, true;
    unlinkat: SYS_unlinkat, 1, true;
    renameat: SYS_renameat, 3, true;
    linkat: SYS_linkat, 3, true;
    statx: SYS_statx, 1, false;
}

unsafe extern "C" fn opendir(path: *const c_char) -> *mut c_void {
    // SAFETY: The caller passes a C string.
    unsafe { report_file(path, false) };
    real!(c"opendir", path: *const c_char => *mut c_void)
}

extern "C" fn fork() -> c_int {
    ambient::report(|| Some(Escape::Process));
    real!(c"fork", => c_int)
}

/// Defines the hook of `posix_spawn` or `posix_spawnp`, whose six arguments are addresses.
macro_rules! spawn_hook {
    ($hook:ident, $name:literal) => {
        unsafe extern "C" fn $hook(id: usize, path: usize, actions: usize, attributes: usize, arguments: usize, environment: usize) -> c_int {
            ambient::report(|| Some(Escape::Process));
            real!($name, id: usize, path: usize, actions: usize, attributes: usize, arguments: usize, environment: usize => c_int)
        }
    };
}

spawn_hook!(posix_spawn, c"posix_spawn");
spawn_hook!(posix_spawnp, c"posix_spawnp");

unsafe extern "C" fn socketpair(
    family: c_int,
    kind: c_int,
    protocol: c_int,
    ends: *mut c_int,
) -> c_int {
    ambient::report(|| Some(Escape::Socket));
    real!(c"socketpair", family: c_int, kind: c_int, protocol: c_int, ends: *mut c_int => c_int)
}

unsafe extern "C" fn socket(family: c_int, kind: c_int, protocol: c_int) -> c_int {
    ambient::report(|| Some(Escape::Socket));
    real!(c"socket", family: c_int, kind: c_int, protocol: c_int => c_int)
}

unsafe extern "C" fn pthread_create(
    thread: *mut pthread_t,
    attributes: *const pthread_attr_t,
    start: *const c_void,
    argument: *mut c_void,
) -> c_int {
    ambient::report(|| Some(Escape::Thread));
    real!(
        c"pthread_create",
        thread: *mut pthread_t, attributes: *const pthread_attr_t, start: *const c_void, argument: *mut c_void => c_int
    )
}
