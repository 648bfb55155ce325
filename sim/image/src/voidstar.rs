//! Our `libvoidstar.so`: the native library of Antithesis, which its SDKs load and which instrumented programs link.
//!
//! It appends each message to the SDKs' file, takes its random numbers from the kernel, and ignores coverage. It needs no C
//! library, so glibc and musl both load it.

pub(super) const NAME: &str = "libvoidstar.so";
/// Where SDKs look for it, and where an image's directory of the cache has it.
pub(super) const PATH: &str = "/usr/lib/libvoidstar.so";
pub(super) const STORED_PATH: &str = "voidstar/libvoidstar.so";

/// The file to which it writes, as the SDKs do without it.
pub const SDK_FILE: &str = "/dev/antithesis/sdk.jsonl";

/// The offsets of the parts of the library. Its first page is writable, because old loaders relocate the dynamic section.
const DYNAMIC: u64 = 0x180;
const HASH_TABLE: u64 = 0x200;
const SYMBOLS: u64 = 0x300;
const STRINGS: u64 = 0x600;
const CODE: u64 = 0x1000;
const FUNCTION_BYTES: u64 = 0x100;
pub(super) const LIBRARY_BYTES: u64 = 0x2000;

const SYMBOL_BYTES: u64 = 24;

/// The functions that only return zero.
const INERT_FUNCTIONS: [&str; 10] = [
    "fuzz_flush",
    "fuzz_set_source_name",
    "fuzz_info_message",
    "fuzz_error_message",
    "init_coverage_module",
    "notify_coverage",
    "antithesis_load_libvoidstar",
    "__sanitizer_cov_trace_pc_guard_init",
    "__sanitizer_cov_trace_pc_guard",
    "__sanitizer_cov_trace_pc_guard_internal",
];

/// Assembles `fuzz_json_data(const char *message, size_t length)`.
fn write_message() -> Vec<u8> {
    let after_address: [&[u8]; 12] = [
        &[0xbe, 0x01, 0x04, 0x08, 0x00], // mov esi, O_WRONLY | O_APPEND | O_CLOEXEC
        &[0xb8, 2, 0, 0, 0, 0x0f, 0x05], // open
        &[0x85, 0xc0, 0x78, 24],         // test eax, eax; js end
        &[0x89, 0xc7],                   // mov edi, eax
        &[0x48, 0x89, 0xe6],             // mov rsi, rsp
        &[0xba, 2, 0, 0, 0],             // mov edx, 2
        &[0xb8, 20, 0, 0, 0, 0x0f, 0x05], // writev
        &[0xb8, 3, 0, 0, 0, 0x0f, 0x05], // close
        &[0x48, 0x83, 0xc4, 40],         // end: add rsp, 40
        &[0xc3],                         // ret
        SDK_FILE.as_bytes(),
        &[0],
    ];
    let distance_to_path = after_address[..10].concat().len() as u32;

    // The stack gets a newline, and beneath it the two `iovec`s of the message and of that.
    let start: [&[u8]; 5] = [
        &[0x6a, b'\n', 0x48, 0x89, 0xe0], // push '\n'; mov rax, rsp
        &[0x6a, 1, 0x50],                 // push 1; push rax
        &[0x56, 0x57],                    // push rsi; push rdi
        &[0x48, 0x8d, 0x3d],              // lea rdi, [rip + distance]
        &distance_to_path.to_le_bytes(),
    ];
    [start.concat(), after_address.concat()].concat()
}

/// Assembles `uint64_t fuzz_get_random(void)`.
fn draw_random() -> Vec<u8> {
    let code: [&[u8]; 4] = [
        &[0x50, 0x48, 0x89, 0xe7],             // push rax; mov rdi, rsp
        &[0xbe, 8, 0, 0, 0, 0x31, 0xd2],       // mov esi, 8; xor edx, edx
        &[0xb8, 0x3e, 0x01, 0, 0, 0x0f, 0x05], // getrandom
        &[0x58, 0xc3],                         // pop rax; ret
    ];
    code.concat()
}

fn words(words: &[u64]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_le_bytes()).collect()
}

pub(super) fn library() -> Vec<u8> {
    let mut library = vec![0; LIBRARY_BYTES as usize];
    let mut put =
        |at: u64, bytes: &[u8]| library[at as usize..][..bytes.len()].copy_from_slice(bytes);

    // The header of a 64-bit shared object for x86-64, with four program headers at offset 64.
    let magic = 0x0001_0102_464c_457f;
    put(0, &words(&[magic, 0, 3 | 62 << 16 | 1 << 32, 0, 64, 0, 64 << 32 | 56 << 48, 4]));

    // The tables, the code, the dynamic section, and the mark of a stack that is not executable.
    let segments = [
        [1 | 6 << 32, 0, 0, 0, CODE, CODE, 0x1000],
        [1 | 5 << 32, CODE, CODE, CODE, 0x1000, 0x1000, 0x1000],
        [2 | 6 << 32, DYNAMIC, DYNAMIC, DYNAMIC, 0x80, 0x80, 8],
        [0x6474_e551 | 6 << 32, 0, 0, 0, 0, 0, 16],
    ];
    put(64, &words(segments.as_flattened()));

    let return_zero = vec![0x31, 0xc0, 0xc3];
    let mut functions =
        vec![("fuzz_json_data", write_message()), ("fuzz_get_random", draw_random())];
    functions.extend(INERT_FUNCTIONS.map(|name| (name, return_zero.clone())));

    let mut strings = format!("\0{NAME}\0");
    for (index, (name, code)) in (0..).zip(&functions) {
        let address = CODE + index * FUNCTION_BYTES;
        put(address, code);

        // A global function in section 1.
        let symbol = [strings.len() as u64 | 0x12 << 32 | 1 << 48, address, code.len() as u64];
        put(SYMBOLS + SYMBOL_BYTES * (index + 1), &words(&symbol));
        strings.extend([name, "\0"]);
    }
    put(STRINGS, strings.as_bytes());

    // One bucket, whose chain leads through all symbols.
    let count = functions.len() as u32;
    let table = [1, count + 1, 1, 0].into_iter().chain(2..=count).chain([0]);
    put(HASH_TABLE, &table.flat_map(u32::to_le_bytes).collect::<Vec<_>>());

    // DT_HASH, DT_STRTAB, DT_SYMTAB, DT_STRSZ, DT_SYMENT and DT_SONAME.
    let tags = [
        [4, HASH_TABLE],
        [5, STRINGS],
        [6, SYMBOLS],
        [10, strings.len() as u64],
        [11, SYMBOL_BYTES],
        [14, 1],
    ];
    put(DYNAMIC, &words(tags.as_flattened()));
    library
}
