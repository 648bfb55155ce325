//! The second half of a race in compiled code: another thread's access to the memory that a stalled one is about to use.

use super::{benchmark_source, compiled, offered, run_tool};
use crate::{front::command::Output, skip};

/// Returns the run of a program in which `late` stalls after its call of `getppid`, while `early` runs.
fn stalled_run(definitions: &str) -> Option<Output> {
    let source = format!(
        "#include <malloc.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>
volatile int *shared;
{definitions}
void *run_late(void *unused) {{ late(); return unused; }}
int main(void) {{
    mallopt(M_ARENA_MAX, 1);
    shared = mmap(0, 4, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    pthread_t thread;
    pthread_create(&thread, 0, run_late, 0);
    usleep(1000);
    early();
    pthread_join(thread, 0);
    printf(\"%d\\n\", *shared);
}}"
    );
    let directory = compiled(&source, "-g")?;
    directory.write("stalls", "seed = 0\nstalls = ['call=getppid us=100000']");
    Some(directory.run("exec --stalls stalls -- ./program").exits_with(0))
}

fn has_debug_registers() -> bool {
    const SOURCE: &str = r#"#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <sys/ptrace.h>
#include <sys/user.h>
#include <sys/wait.h>
#include <unistd.h>
volatile char watched;
int main(void) {
    int status, child = fork();
    if (!child) {
        ptrace(PTRACE_TRACEME, 0, 0, 0);
        raise(SIGSTOP);
        return watched = 1;
    }
    wait(&status);
    ptrace(PTRACE_POKEUSER, child, offsetof(struct user, u_debugreg[0]), &watched);
    ptrace(PTRACE_POKEUSER, child, offsetof(struct user, u_debugreg[7]), 0x10001L);
    ptrace(PTRACE_CONT, child, 0, 0);
    wait(&status);
    printf("%d", WIFSTOPPED(status));
}"#;
    compiled(SOURCE, "-g").is_some_and(|directory| {
        run_tool(&directory, directory.path("program").to_str().unwrap()) == "1"
    })
}

#[track_caller]
fn assert_has(report: &str, parts: &[&str]) {
    for part in parts {
        assert!(report.contains(part), "no {part:?} in {report}");
    }
}

#[test]
fn conflict_is_about_the_data_rather_than_its_lock() {
    let Some(run) = stalled_run(
        "pthread_mutex_t lock;
int seats;
void late(void) {
    getppid();
    pthread_mutex_lock(&lock);
    seats--;
    pthread_mutex_unlock(&lock);
}
void early(void) {
    pthread_mutex_lock(&lock);
    seats = 7;
    pthread_mutex_unlock(&lock);
}",
    ) else {
        return;
    };
    assert_has(
        &run.stderr,
        &[
            "meanwhile thread 1000 writes `seats` in early at ",
            "program.c:18, called from ",
            "| seats = 7;\n",
            " it in late at program.c:13\n",
        ],
    );
}

#[test]
fn conflict_needs_a_write_and_shows_the_caller_of_a_lock() {
    let Some(run) = stalled_run(
        "pthread_mutex_t lock;
volatile int limit;
void late(void) { getppid(); limit; pthread_mutex_trylock(&lock); }
void early(void) { limit; pthread_mutex_lock(&lock); }",
    ) else {
        return;
    };
    assert_has(&run.stderr, &["meanwhile thread 1000 uses the lock `lock` in early at "]);
}

#[test]
fn conflict_is_found_at_any_number_of_addresses() {
    let Some(run) = stalled_run(
        "volatile int a, b, c, d, e, last;
void late(void) { getppid(); a = b = c = d = e = 1; last = 1; }
void early(void) { last; }",
    ) else {
        return;
    };
    assert_has(&run.stderr, &["meanwhile thread 1000 reads `last` in early at "]);
}

#[test]
fn conflict_after_a_long_computation_is_found_by_the_debug_registers() {
    let Some(run) = stalled_run(
        "volatile int seats;
void late(void) { getppid(); seats = 1; }
void early(void) {
    for (volatile int round = 0; round < 100000; round++) {}
    seats = 7;
}",
    ) else {
        return;
    };
    if !has_debug_registers() {
        return skip("this host has no hardware breakpoints");
    }
    assert_has(&run.stderr, &["writes `seats` in early at ", "| seats = 7;\n"]);
}

#[test]
fn lookahead_leaves_shared_memory_unchanged() {
    let definitions = "void late(void) { getppid(); ++*shared; }\nvoid early(void) { ++*shared; }";
    let Some(run) = stalled_run(definitions) else { return };

    assert_eq!(run.stdout, "2\n");
    assert_has(&run.stderr, &["writes the same memory in early at "]);
}

#[test]
fn lookahead_ignores_the_memory_that_it_allocates() {
    let Some(run) = stalled_run(
        "void fill(void) { *(volatile int *) malloc(4000) = 1; }
void late(void) { fill(); getppid(); fill(); }
void early(void) { fill(); }",
    ) else {
        return;
    };
    assert_has(&run.stderr, &["meanwhile thread 1000 runs up to "]);
}

#[test]
fn explained_run_has_the_hash_of_its_seed() {
    let hash = |output: Output| {
        let report = output.exits_with(1).stderr;
        let (_, rest) = report.split_once("has the hash ").expect(&report);
        rest[..16].to_owned()
    };

    // Without time to shrink, the file has all stalls of the seed.
    for name in ["gap_seats.c", "atomicity_forked_log.c"] {
        let Some(directory) = compiled(&benchmark_source(name), "-g") else { return };
        let report = directory.run("exec --seeds 300 --shrink-time 1ns -- ./program").exits_with(1);
        let run = |words| directory.run(&offered(&report, words).replacen("exec", "exec -v", 1));

        let explained = run("run only these with");
        assert_has(&explained.stderr, &["meanwhile thread"]);
        assert_eq!(hash(explained), hash(run("repeat it with")));
    }
}
