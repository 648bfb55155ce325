//! The processor that CPUID describes: a Haswell, which has the level x86-64-v3.
//!
//! It lacks the instructions that are not deterministic, such as RDRAND, and any that the host lacks. The numbers of the
//! leaves and bits are those of Intel's manual, volume 2.

use std::{
    arch::x86_64::__cpuid_count,
    sync::{Mutex, PoisonError},
};

use litemap::LiteMap;
use zerocopy::FromBytes;

use crate::abi::padded;

const MAX_LEAF: u32 = 0xd;
const MAX_EXTENDED_LEAF: u32 = 0x8000_0008;
/// Family 6, model 63, stepping 2.
const SIGNATURE: u32 = 0x0003_06f2;
const BRAND: &[u8] = b"simulated @ 1.00GHz";
const LINE_BYTES: u32 = 64;
const WAYS: u32 = 8;

/// FPU, TSC, CX8, CMOV, CLFLUSH, MMX, FXSR, SSE and SSE2.
pub(super) const BASE_FEATURES: u32 = bits(&[0, 4, 8, 15, 19, 23, 24, 25, 26]);
/// SSE3, PCLMULQDQ, SSSE3, FMA, CX16, SSE4.1, SSE4.2, MOVBE, POPCNT, AES, XSAVE, OSXSAVE, AVX and F16C.
const FEATURES: u32 = bits(&[0, 1, 9, 12, 13, 19, 20, 22, 23, 25, 26, 27, 28, 29]);
/// BMI1, AVX2 and BMI2.
const STRUCTURED_FEATURES: u32 = bits(&[3, 5, 8]);
/// LAHF and LZCNT.
const EXTENDED_FEATURES: u32 = bits(&[0, 5]);
/// SYSCALL, NX, RDTSCP and long mode.
const LONG_MODE_FEATURES: u32 = bits(&[11, 20, 27, 29]);
const INVARIANT_COUNTER: u32 = bits(&[8]);

/// The features of one register, by the names that Linux gives them.
struct NamedFeatures {
    leaf: u32,
    register: usize,
    features: u32,
    /// One for each bit of `features`, from the lowest.
    names: &'static str,
}

const NAMED_FEATURES: [NamedFeatures; 5] = [
    NamedFeatures {
        leaf: 1,
        register: 3,
        features: BASE_FEATURES,
        names: "fpu tsc cx8 cmov clflush mmx fxsr sse sse2",
    },
    NamedFeatures {
        leaf: 0x8000_0001,
        register: 3,
        features: LONG_MODE_FEATURES,
        names: "syscall nx rdtscp lm",
    },
    // Linux does not list OSXSAVE.
    NamedFeatures {
        leaf: 1,
        register: 2,
        features: FEATURES & !bits(&[27]),
        names: "pni pclmulqdq ssse3 fma cx16 sse4_1 sse4_2 movbe popcnt aes xsave avx f16c",
    },
    NamedFeatures {
        leaf: 0x8000_0001,
        register: 2,
        features: EXTENDED_FEATURES,
        names: "lahf_lm abm",
    },
    NamedFeatures { leaf: 7, register: 1, features: STRUCTURED_FEATURES, names: "bmi1 avx2 bmi2" },
];

/// Returns the flags of `/proc/cpuinfo`, which agree with CPUID.
pub(crate) fn feature_names() -> Vec<&'static str> {
    let mut present = Vec::new();
    for NamedFeatures { leaf, register, features, names } in NAMED_FEATURES {
        let answer = cpuid(leaf, 0, 1)[register];
        let masks = (0..u32::BITS).map(|bit| 1 << bit).filter(|mask| features & mask != 0);
        let named = masks.zip(names.split(' '));
        present.extend(named.filter(|(mask, _)| answer & mask != 0).map(|(_, name)| name));
    }
    present
}

const fn bits(numbers: &[u32]) -> u32 {
    match numbers {
        [] => 0,
        [first, rest @ ..] => 1 << *first | bits(rest),
    }
}

/// Returns the host's answer, through a cache. In a virtual machine the real instruction is slow.
pub(super) fn host(leaf: u32, subleaf: u32) -> [u32; 4] {
    static ANSWERS: Mutex<LiteMap<(u32, u32), [u32; 4]>> = Mutex::new(LiteMap::new());

    let mut answers = ANSWERS.lock().unwrap_or_else(PoisonError::into_inner);
    *answers.entry((leaf, subleaf)).or_insert_with(|| {
        let answer = __cpuid_count(leaf, subleaf);
        [answer.eax, answer.ebx, answer.ecx, answer.edx]
    })
}

/// Describes a cache. Its kind is 1 for data, 2 for instructions, and 3 for both.
fn cache(level: u32, kind: u32, kib: u32, cores: u32) -> [u32; 4] {
    let sets = (kib << 10) / LINE_BYTES / WAYS;
    [
        (cores - 1) << 26 | 1 << 8 | level << 5 | kind,
        (WAYS - 1) << 22 | (LINE_BYTES - 1),
        sets - 1,
        0,
    ]
}

/// Returns `eax`, `ebx`, `ecx` and `edx`.
pub(super) fn cpuid(leaf: u32, subleaf: u32, cores: u32) -> [u32; 4] {
    let text = u32::from_le_bytes;

    match (leaf, subleaf) {
        (0, _) => [MAX_LEAF, text(*b"Genu"), text(*b"ntel"), text(*b"ineI")],
        (1, _) => [
            SIGNATURE,
            cores << 16 | (LINE_BYTES / 8) << 8,
            FEATURES & host(1, 0)[2],
            BASE_FEATURES,
        ],
        (7, 0) => [0, STRUCTURED_FEATURES & host(7, 0)[1], 0, 0],

        // The only descriptor refers to leaf 4.
        (2, _) => [0xff01, 0, 0, 0],
        (4, 0) => cache(1, 1, 32, cores),
        (4, 1) => cache(1, 2, 32, cores),
        (4, 2) => cache(2, 3, 256, cores),
        (4, 3) => cache(3, 3, 8_192, cores),

        // The levels of the topology: one thread in a core, and the cores of the package.
        (0xb, 0) => [0, 1, 0x100, 0],
        (0xb, 1) => [cores.next_power_of_two().ilog2(), cores, 0x201, 0],
        // XSAVE cannot be trapped, and writes the host's layout.
        (0xd, 0..64) => host(leaf, subleaf),

        (0x8000_0000, _) => [MAX_EXTENDED_LEAF, 0, 0, 0],
        (0x8000_0001, _) => [0, 0, EXTENDED_FEATURES & host(leaf, 0)[2], LONG_MODE_FEATURES],
        (0x8000_0002..=0x8000_0004, _) => {
            let part = BRAND.chunks(16).nth((leaf - 0x8000_0002) as usize).unwrap_or_default();
            FromBytes::read_from_bytes(&padded::<16>(part)).expect("the sizes are equal")
        }
        (0x8000_0007, _) => [0, 0, 0, INVARIANT_COUNTER],
        // Addresses have 48 virtual bits, and 46 physical ones.
        (0x8000_0008, _) => [48 << 8 | 46, 0, 0, 0],
        _ => [0; 4],
    }
}
