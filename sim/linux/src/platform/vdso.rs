//! A vDSO of our own, which reads the simulated clocks without a trap. The kernel's would show the real ones.
//!
//! The supervisor publishes the time in the library's page. Each read adds [`CLOCK_READ_NS`], and is counted there, so that the node's
//! clock can follow. After [`MAX_READS`] of them the code makes the system call, so that timers and other threads get their turn.
//! Each read also logs the id of its clock, so that a search can learn when a test reads the wall clock.

use syscalls::Sysno;
use zerocopy::{FromBytes as _, Immutable, IntoBytes};

use super::ptrace::{REGION, RealThread};

/// The address of the [`Data`].
pub(super) const DATA: u64 = REGION + LIBRARY_BYTES as u64;
pub(super) const CLOCKS: usize = 8;
/// The offset of the log from the [`Data`], which it follows. It has one byte for each read, by its number.
const LOG: u8 = size_of::<Data>() as u8;
/// The size of the data with the log.
pub(super) const LOGGED_BYTES: usize = (LOG + MAX_READS) as usize;
const LIBRARY_BYTES: usize = 0x800;
const MAX_READS: u8 = 100;
/// The simulated duration of a read. It stands for the computing between two reads too: runtimes size their loops by that, and
/// some keep doubling one until it takes over a microsecond.
const CLOCK_READ_NS: u64 = 2_000;

/// The offsets of the parts of the library.
const DYNAMIC: u64 = 0x100;
const HASH_TABLE: u64 = 0x200;
const SYMBOLS: u64 = 0x240;
const VERSIONS: u64 = 0x2c0;
const VERSION_DEFINITION: u64 = 0x2e0;
const STRINGS: u64 = 0x300;
const CODE: u64 = 0x400;
const FUNCTION_BYTES: u64 = 0x100;

/// The number of the next read, and the uptime and the clocks by their ids before the first, in nanoseconds.
#[derive(IntoBytes, Immutable)]
#[repr(C)]
pub(super) struct Data {
    pub(super) next_read: u64,
    pub(super) uptime: u64,
    pub(super) clocks: [u64; CLOCKS],
}

/// Returns the uptime at the latest read of a thread's process.
pub(super) fn shown_uptime(thread: RealThread) -> u64 {
    let [next_read, uptime]: [u64; 2] = thread.read_value(DATA).unwrap_or_default();
    uptime.saturating_add((next_read.clamp(1, MAX_READS.into()) - 1) * CLOCK_READ_NS)
}

/// Returns the id of the clock and the uptime of each read since the time was published. `bytes` is the data with the log.
pub(super) fn logged_reads(bytes: &[u8; LOGGED_BYTES]) -> Vec<(u8, u64)> {
    let ([next_read, uptime], _) = <[u64; 2]>::read_from_prefix(bytes).expect("the data has both");
    let read = |number: u64| {
        (bytes[usize::from(LOG) + number as usize], uptime.saturating_add(number * CLOCK_READ_NS))
    };
    (1..next_read.min(MAX_READS.into())).map(read).collect()
}

fn words(words: &[u64]) -> &[u8] {
    words.as_bytes()
}

/// Assembles a function. It makes the system call `call` if `guard` sets the flags to "above or equal". Otherwise `body` runs,
/// with the duration of the reads in `rax` and [`DATA`] in `r8`.
fn function(call: Sysno, guard: &[u8], body: &[&[u8]]) -> Vec<u8> {
    let log: &[u8] = if call == Sysno::clock_gettime {
        &[0x41, 0x88, 0x7c, 0x00, LOG] // mov [r8 + rax + LOG], dil
    } else {
        &[0x41, 0xc6, 0x44, 0x00, LOG, 0] // mov byte [r8 + rax + LOG], CLOCK_REALTIME
    };
    let fast_path = [
        log,
        &[0x49, 0xff, 0x00][..], // inc qword [r8]
        &[0x48, 0x69, 0xc0],     // imul rax, rax, CLOCK_READ_NS
        &(CLOCK_READ_NS as u32).to_le_bytes(),
        &body.concat(),
        &[0xc3], // ret
    ]
    .concat();

    [
        &[0x41, 0xb8][..], // mov r8d, DATA
        &(DATA as u32).to_le_bytes(),
        &[0x49, 0x8b, 0x00],                                // mov rax, [r8]
        &[0x48, 0x83, 0xf8, MAX_READS],                     // cmp rax, MAX_READS
        &[0x73, (guard.len() + 2 + fast_path.len()) as u8], // jae slow_path
        guard,
        &[0x73, fast_path.len() as u8], // jae slow_path
        &fast_path,
        &[0xb8, call as u8, 0, 0, 0, 0x0f, 0x05, 0xc3], // slow_path: mov eax, call; syscall; ret
    ]
    .concat()
}

/// `xor edx, edx; mov ecx, divisor; div rcx`.
fn divide(divisor: u32) -> Vec<u8> {
    [&[0x31, 0xd2, 0xb9][..], &divisor.to_le_bytes(), &[0x48, 0xf7, 0xf1]].concat()
}

/// Returns the name and the code of each function.
fn functions() -> [(&'static str, Vec<u8>); 3] {
    let add_wall_clock = [0x49, 0x03, 0x40, 0x10]; // add rax, [r8 + 16]
    let succeed = [0x31, 0xc0]; // xor eax, eax

    // The clocks 2 and 3 are those of CPU time, which differ between threads.
    let is_published: [&[u8]; 4] = [
        &[0x83, 0xff, CLOCKS as u8], // cmp edi, CLOCKS
        &[0x19, 0xc9],               // sbb ecx, ecx
        &[0x83, 0xe1, !0b1100],      // and ecx, !0b1100
        &[0x0f, 0xa3, 0xf9],         // bt ecx, edi
    ];
    let clock_gettime = function(
        Sysno::clock_gettime,
        &is_published.concat(),
        &[
            &[0x89, 0xff, 0x49, 0x03, 0x44, 0xf8, 0x10], // mov edi, edi; add rax, [r8 + 16 + 8 * rdi]
            &divide(1_000_000_000),
            &[0x48, 0x89, 0x06, 0x48, 0x89, 0x56, 0x08], // mov [rsi], rax; mov [rsi + 8], rdx
            &succeed,
        ],
    );

    // The guards leave the rare forms to the system call: a request for the time zone, and `time` with an address.
    let gettimeofday = function(
        Sysno::gettimeofday,
        &[0x48, 0x83, 0xfe, 0x01], // cmp rsi, 1
        &[
            &add_wall_clock,
            &divide(1_000),
            &divide(1_000_000),
            &[0x48, 0x89, 0x07, 0x48, 0x89, 0x57, 0x08], // mov [rdi], rax; mov [rdi + 8], rdx
            &succeed,
        ],
    );
    let is_null = [0x48, 0x83, 0xff, 0x01]; // cmp rdi, 1
    let time = function(Sysno::time, &is_null, &[&add_wall_clock, &divide(1_000_000_000)]);

    [
        ("__vdso_clock_gettime", clock_gettime),
        ("__vdso_gettimeofday", gettimeofday),
        ("__vdso_time", time),
    ]
}

/// Returns the smallest ELF library in which glibc, musl and Go find the functions.
pub(super) fn library() -> Vec<u8> {
    let mut library = vec![0; LIBRARY_BYTES];
    let mut put =
        |at: u64, bytes: &[u8]| library[at as usize..][..bytes.len()].copy_from_slice(bytes);

    // The header of a shared object for x86-64.
    let header = [
        0x0001_0102_464c_457f, // the magic number, 64 bits, little-endian, version 1
        0,
        3 | 62 << 16 | 1 << 32, // ET_DYN, EM_X86_64, version 1
        0,
        64, // the offset of the program headers
        0,
        64 << 32 | 56 << 48, // the sizes of this header and of a program header
        2,                   // the number of program headers
    ];
    put(0, words(&header));

    // One segment is the entire page, readable and executable. The other is the dynamic section.
    put(64, words(&[1 | 5 << 32, 0, 0, 0, 0x1000, 0x1000, 0x1000]));
    put(120, words(&[2 | 4 << 32, DYNAMIC, DYNAMIC, DYNAMIC, 0x80, 0x80, 8]));

    // DT_HASH, DT_STRTAB, DT_SYMTAB, DT_VERSYM, DT_VERDEF and DT_VERDEFNUM.
    let tags = [
        [4, HASH_TABLE],
        [5, STRINGS],
        [6, SYMBOLS],
        [0x6fff_fff0, VERSIONS],
        [0x6fff_fffc, VERSION_DEFINITION],
        [0x6fff_fffd, 1],
    ];
    put(DYNAMIC, words(tags.as_flattened()));

    // One bucket, whose chain has the symbols 1 to 3.
    put(HASH_TABLE, [1_u32, 4, 1, 0, 2, 3, 0].map(u32::to_le_bytes).as_flattened());

    // All symbols have version 2, which is LINUX_2.6, with its hash.
    put(VERSIONS, &[0, 0, 2, 0, 2, 0, 2, 0]);
    put(
        VERSION_DEFINITION,
        [1_u32, 2 | 1 << 16, 0x03ae_75f6, 20, 0, 1, 0].map(u32::to_le_bytes).as_flattened(),
    );

    let mut strings = String::from("\0LINUX_2.6\0");
    for (index, (name, code)) in (0..).zip(functions()) {
        let address = CODE + index * FUNCTION_BYTES;
        put(address, &code);

        // A global function in section 1.
        put(
            SYMBOLS + 24 * (index + 1),
            words(&[strings.len() as u64 | 0x12 << 32 | 1 << 48, address, 0]),
        );
        strings += name;
        strings.push('\0');
    }
    put(STRINGS, strings.as_bytes());
    library
}
