//! The user's own tools: the trace of calls beside strace, and core files in gdb.
#![cfg(unix)]

use std::{fs, os::unix::fs::MetadataExt as _, process::Command};

use super::command::{Directory, Output, can_run};

const HEADERS: &str = "
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <unistd.h>
";

/// The calls after `umask` have the same arguments and results on any Linux.
const CALLS: &str = r#"
int main(void) {
    char bytes[64];
    closefrom(3);
    umask(0);

    open("missing", O_RDONLY | O_CLOEXEC);
    open((char *) 8, O_WRONLY);
    int file = open("file", O_RDWR | O_CREAT | O_TRUNC, 0640);
    write(file, "a\"b\\\n\0\0001\377 and more than thirty-two bytes", 40);
    lseek(file, -5, SEEK_END);
    read(file, bytes, 64);
    read(file, bytes, 64);
    writev(file, (struct iovec[]) {{"one", 3}, {"two", 3}}, 2);
    preadv(file, (struct iovec[]) {{bytes, 2}, {bytes + 2, 9}}, 2, 40);
    fstat(file, &(struct stat) {});
    fcntl(file, F_GETFD);
    fcntl(file, F_SETFL, O_NONBLOCK);
    fcntl(file, F_SETLK, &(struct flock) {F_WRLCK, SEEK_SET, 1, 2});
    mmap((void *) 0x10000000, 4096, PROT_READ, MAP_SHARED | MAP_FIXED, file, 0);
    close(file);
    close(file);
    access("file", R_OK | W_OK);
    unlink("file");

    int pair[2], tcp = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    setsockopt(tcp, SOL_SOCKET, SO_REUSEADDR, &(int) {1}, 4);
    bind(tcp, &(struct sockaddr_in) {AF_INET, 0, {htonl(INADDR_LOOPBACK)}}, 16);
    socketpair(AF_UNIX, SOCK_DGRAM, 0, pair);
    send(pair[0], "ping", 4, MSG_NOSIGNAL);
    recv(pair[1], bytes, 64, MSG_DONTWAIT);

    sigset_t set = {};
    sigaddset(&set, SIGUSR1);
    sigprocmask(SIG_BLOCK, &set, NULL);
    nanosleep(&(struct timespec) {0, 1000}, NULL);
    syscall(SYS_futex, 0x10000000, FUTEX_WAKE_PRIVATE, 1);
    syscall(SYS_futex, 0x10000000, FUTEX_WAIT, 0, &(struct timespec) {1, 2});
}"#;

const MESSAGE: &str = r#"
int main(void) {
    int udp = socket(AF_INET, SOCK_DGRAM, 0);
    struct sockaddr_in own = {AF_INET, htons(7000), {htonl(INADDR_LOOPBACK)}}, sender;
    bind(udp, &own, 16);
    sendmsg(udp, &(struct msghdr) {&own, 16, &(struct iovec) {"ping", 4}, 1}, 0);
    recvmsg(udp, &(struct msghdr) {&sender, 16, &(struct iovec) {(char[9]) {}, 9}, 1}, 0);
}"#;

const FAULT: &str = r#"
__thread int local;
void *crash(void *target) {
    local = 42;
    for (int i = 0; i < 2000; i++) getppid();
    __asm__("movq %0, %%xmm7" : : "r"(77L));
    *(int *) target = 1;
}
int main(void) {
    pthread_t thread;
    mmap(NULL, 1L << 36, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    pthread_create(&thread, NULL, crash, (void *) 0x1234);
    pthread_join(thread, NULL);
}"#;

const DEADLOCK: &str = r#"
pthread_mutex_t a, b;
char *mapped;
void *forward(void *_) { pthread_mutex_lock(&a); sleep(1); pthread_mutex_lock(&b); }
void backward(void) { pthread_mutex_lock(&b); sleep(1); pthread_mutex_lock(&a); }
int main(void) {
    int file = open("file", O_RDWR | O_CREAT, 0600);
    write(file, "stored", 6);
    mapped = mmap(NULL, 1L << 36, PROT_READ, MAP_SHARED, file, 0);

    pthread_create(&(pthread_t) {0}, NULL, forward, NULL);
    backward();
}"#;

/// Creates a directory with `program`, unless a tool is missing.
pub(super) fn compile(source: &str, tools: &[&str]) -> Option<Directory> {
    let directory = can_run(&[&["gcc", "sh"], tools].concat()).then(Directory::new)?;
    directory.write("program.c", [HEADERS, source].concat());
    shell(&directory, "gcc -g -pthread -fPIE -pie program.c -o program");
    Some(directory)
}

/// Runs a script on the host, and returns both its outputs.
pub(super) fn shell(directory: &Directory, script: &str) -> String {
    let mut command = Command::new("sh");
    command.args(["-c", script]).current_dir(directory.path("")).env_remove("DEBUGINFOD_URLS");
    let output = command.output().unwrap();

    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{script}: {text}");
    text
}

fn gdb_commands(run: &Output) -> Vec<&str> {
    run.stderr
        .lines()
        .filter_map(|line| line.strip_prefix("orrery-sim: open the core with: "))
        .collect()
}

/// Opens the only core of a run, and returns the answers to some requests.
fn debug(directory: &Directory, run: &Output, requests: &[&str]) -> String {
    let [gdb] = gdb_commands(run)[..] else { panic!("expected one core: {}", run.stderr) };
    shell(directory, &format!("{gdb} -nx -batch -ex '{}'", requests.join("' -ex '")))
}

#[track_caller]
pub(super) fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "expected {part:?} in: {text}");
    }
}

#[test]
fn trace_equals_that_of_strace() {
    let Some(directory) = compile(CALLS, &["strace"]) else { return };
    let calls = |trace: &str| {
        let lines = trace.lines().skip_while(|line| !line.starts_with("umask("));
        Vec::from_iter(lines.skip(1).map(str::to_owned))
    };
    let theirs = shell(&directory, "strace -qq -a0 ./program");
    let ours = directory.run("exec --calls -- env ./program").exits_with(0).stderr;

    let path = format!("<{}/file>", harness::guest::ROOT);
    assert_contains(&ours, &[r#"execve("./program", ["./program"], 0x"#]);
    assert_contains(&ours, &[&format!("0640) = 3{path}"), &format!("close(3{path}) = 0")]);

    let ours = calls(&ours.replace("orrery-sim: thread 1000: ", "").replace(&path, ""));
    let theirs = calls(&theirs);
    assert_eq!(theirs.last().unwrap(), "exit_group(0) = ?");
    for (index, line) in theirs.iter().enumerate() {
        assert_eq!(&ours[index], line);
    }
}

#[test]
fn trace_shows_messages_in_both_directions() {
    let Some(directory) = compile(MESSAGE, &[]) else { return };
    let trace = directory.run("exec --calls -- ./program").exits_with(0).stderr;

    let name = r#"{sa_family=AF_INET, sin_port=htons(7000), sin_addr=inet_addr("127.0.0.1")}"#;
    for call in ["sendmsg", "recvmsg"] {
        let start = format!(r#"{call}(3, {{msg_name={name}, msg_iov=[{{iov_base="ping", "#);
        assert_contains(&trace, &[&start]);
    }
}

#[test]
fn trace_repeats_with_its_stalls_and_signals() {
    let Some(directory) = compile(FAULT, &[]) else { return };
    let trace = || {
        directory
            .run("exec --seed 1 --no-breakpoints --calls -v -- ./program")
            .exits_with(139)
            .stderr
    };

    let first = trace();
    assert_contains(&first, &["thread 1001: --- SIGSEGV ---", "s after getppid(…)", ", hash "]);
    assert_eq!(trace(), first);
}

#[test]
fn core_shows_the_faulting_line() {
    let Some(directory) = compile(FAULT, &["gdb"]) else { return };
    let address = "p $_siginfo._sifields._sigfault.si_addr";
    let requests = ["thread apply all bt", "p local", "p $xmm7.v2_int64[0]", address];

    // The first is one of the node's files, and the second one of the host's.
    for program in ["env ./program", directory.path("program").to_str().unwrap()] {
        let run = directory.run(&format!("exec --cores cores -- {program}")).exits_with(139);
        let answers = debug(&directory, &run, &requests);
        assert_contains(&answers, &["signal SIGSEGV", "*(int *) target = 1;", " in main ()"]);
        assert_contains(&answers, &["$1 = 42", "$2 = 77", "$3 = (void *) 0x1234"]);
    }

    for name in ["cores/seed-0.1000.core", "cores/seed-0.1000.2.core"] {
        let core = fs::metadata(directory.path(name)).unwrap();
        assert!(core.len() < 32 << 20, "the core has the reservation");
        assert!(core.blocks() * 512 < 4 << 20, "the core is not sparse");
    }
}

#[test]
fn core_shows_both_stacks_of_a_deadlock() {
    let Some(directory) = compile(DEADLOCK, &["gdb"]) else { return };
    let run = directory.run("exec --cores cores -- ./program").exits_with(124);

    let answers = debug(&directory, &run, &["thread apply all bt", "p mapped"]);
    assert_contains(&answers, &[" in forward (", " in backward (", "mutex_lock", "\"stored\""]);
}

#[test]
fn tools_leave_the_hash_unchanged() {
    for source in [FAULT, DEADLOCK] {
        let Some(directory) = compile(source, &[]) else { return };
        directory.write("test", "./program; echo $?; ./program");
        let hash = |flags| {
            let stderr = directory.run(&format!("exec --seed 1 {flags} -- sh test")).stderr;
            stderr.lines().find(|line| line.contains("has the hash")).unwrap().to_owned()
        };

        let plain = hash("-v");
        for flags in ["-v --calls", "-v --cores .cores", "-v --calls --cores .cores"] {
            assert_eq!(hash(flags), plain, "{flags}");
        }
    }
}

#[test]
fn only_the_first_dumping_signals_write_cores() {
    let source = "int main(int _, char **words) {
        for (int i = 0; i < 10; i++) fork() ? wait(NULL) : raise(atoi(words[1]));
    }";
    let Some(directory) = compile(source, &[]) else { return };

    for (signal, count) in [(15, 0), (6, 8)] {
        let run = directory.run(&format!("exec --cores cores -- ./program {signal}")).exits_with(0);
        assert_eq!(gdb_commands(&run).len(), count, "{}", run.stderr);
    }
}

#[test]
fn core_that_cannot_be_written_is_reported() {
    let source = "int main(void) {
        for (int i = 0; i < 9; i++)
            mmap(NULL, 1 << 30, PROT_READ, MAP_SHARED | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
        abort();
    }";
    let Some(directory) = compile(source, &[]) else { return };
    directory.run("exec --cores program.c -- ./program").assert_error("--cores: cannot create");

    let run = directory.run("exec --cores cores -- ./program").exits_with(134);
    assert_contains(&run.stderr, &["no core of process 1000 was written", "at most 8192 MiB"]);
    assert!(!directory.path("cores/seed-0.1000.core").exists());
}
