//! Races and hangs in builds that differ only in their layout, or in the place of their debug information.

use std::fs;

use super::{compiled, run_tool};
use crate::front::command::{Directory, can_run};

const SEATS: &str = r#"#include <pthread.h>
volatile int seats = 1, sold;
__attribute__((section(".hot"))) void *book(void *unused) {
    if (seats > 0) {
        seats = seats - 1;
        __sync_fetch_and_add(&sold, 1);
    }
    return unused;
}
int main(void) {
    pthread_t threads[2];
    for (int i = 0; i < 2; i++) pthread_create(&threads[i], 0, book, 0);
    for (int i = 0; i < 2; i++) pthread_join(threads[i], 0);
    return sold > 1;
}
"#;

/// No symbol has the name of the inlined function.
const HANG: &str = "#include <unistd.h>
static inline __attribute__((always_inline)) void inlined(void) {
    pause();
}
int main(void) {
    inlined();
}
";

fn hang_report(directory: &Directory) -> String {
    directory.run("exec --seed 0 -- ./program").exits_with(124).stderr
}

#[track_caller]
fn assert_has_inlined_frame(directory: &Directory) {
    let report = hang_report(directory);
    let frame = report.lines().find(|line| line.contains("in inlined at ")).expect(&report);
    assert!(frame.ends_with("program.c:3"), "{report}");
}

#[test]
fn race_is_found_in_the_smaller_of_two_executable_segments() {
    let Some(directory) = compiled(SEATS, "-g -Wl,--section-start=.hot=0x800000") else { return };
    let report = directory.run("exec --seeds 200 -- ./program").exits_with(1).stderr;
    assert!(report.contains("in book at "), "{report}");
    assert!(!report.contains("not checked"), "{report}");
}

#[test]
fn code_without_an_unwinding_table_is_listed() {
    let Some(directory) = compiled(SEATS, "-O0 -fno-asynchronous-unwind-tables") else { return };
    let report = directory.run("exec --seeds 4 -- ./program").exits_with(0).stderr;
    assert!(report.contains("% of program, which has no unwinding table"), "{report}");
}

#[test]
fn dwarf_is_decompressed_with_zstd() {
    let Some(directory) = compiled(HANG, "-g3 -Wl,--compress-debug-sections=zstd") else { return };
    assert_has_inlined_frame(&directory);
}

#[test]
fn short_name_of_c_is_not_demangled() {
    let Some(directory) = compiled(&HANG.replace("inlined", "f"), "-g -gsplit-dwarf") else {
        return;
    };
    let report = hang_report(&directory);
    assert!(report.contains("in f at "), "{report}");
}

#[test]
fn debug_link_is_followed_only_to_the_same_build() {
    let Some(directory) = compiled(HANG, "-g").filter(|_| can_run(&["objcopy"])) else { return };
    run_tool(&directory, "objcopy --only-keep-debug program program.debug");
    run_tool(&directory, "objcopy --strip-all --add-gnu-debuglink=program.debug program");
    assert_has_inlined_frame(&directory);

    run_tool(&directory, "cc -g -O0 program.c -o program.debug");
    let report = hang_report(&directory);
    assert!(!report.contains("program.c"), "{report}");
}

#[test]
fn split_dwarf_is_read_from_a_unit_or_a_package_of_the_same_build() {
    // The packager of binutils knows no later version.
    let Some(directory) = compiled(HANG, "-gdwarf-4 -gsplit-dwarf") else { return };
    if !can_run(&["dwp"]) {
        return;
    }
    assert_has_inlined_frame(&directory);

    run_tool(&directory, "dwp -e program -o package");
    directory.write("program.c", HANG.replace("inlined", "renamed"));
    run_tool(&directory, "cc -O1 -gdwarf-4 -gsplit-dwarf -c program.c");
    let report = hang_report(&directory);
    assert!(report.contains("in main at "), "{report}");
    assert!(!report.contains("in renamed"), "{report}");

    fs::rename(directory.path("package"), directory.path("program.dwp")).unwrap();
    assert_has_inlined_frame(&directory);
}

#[test]
fn scan_finds_the_frames_below_musl_and_skips_stale_ones() {
    // The recursion leaves return addresses where musl then has its frames.
    const SOURCE: &str = "#include <pthread.h>
#include <unistd.h>
pthread_mutex_t mutex;
__attribute__((noinline)) int stale(int depth) {
    return depth ? stale(depth - 1) ^ getpid() : 0;
}
__attribute__((noinline)) int stuck(void) {
    stale(40);
    return !pthread_mutex_lock(&mutex);
}
int main(void) {
    pthread_mutex_lock(&mutex);
    return !stuck();
}
";
    if !can_run(&["musl-gcc"]) {
        return;
    }
    let directory = Directory::new();
    directory.write("program.c", SOURCE);

    for flags in ["-O0", "-O2", "-O0 -static", "-O2 -static"] {
        run_tool(&directory, &format!("musl-gcc -g {flags} program.c -o program"));
        let report = hang_report(&directory);
        let lines = report.lines().filter_map(|line| Some(line.split_once("program.c:")?.1));
        assert_eq!(Vec::from_iter(lines), ["9", "13"], "{flags}: {report}");
    }
}
