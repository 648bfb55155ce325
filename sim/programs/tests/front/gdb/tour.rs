//! The commands that a user of gdb expects, each in a scene of `tour.c`.

use super::{TOUR, dialog::converse, hash_after, last_access, line_of, with_tour};
use crate::front::{
    command::{Directory, Output},
    debugging::assert_contains,
};

/// Holds a dialog that begins at a line of a scene.
#[track_caller]
fn from_line(directory: &Directory, scene: &str, line: &str, dialog: &str) -> Output {
    let number = line_of(TOUR, line);
    let dialog = format!("(gdb) tbreak tour.c:{number}\n(gdb) continue\n{line}\n{dialog}");
    converse(directory, &format!("exec --gdb --stop-at 0 -- ./tour {scene}"), &dialog).exits_with(0)
}

/// Holds a dialog that begins as the first clerk stalls before its write. The second makes its whole deposit meanwhile.
#[track_caller]
fn from_stall(directory: &Directory, dialog: &str) -> Output {
    let offset = last_access(directory, "tour", "deposit", "total");
    directory
        .write("stalls", format!("seed = 0\nstalls = ['module=tour offset={offset:#x} us=8000']"));
    converse(directory, "exec --gdb --stalls stalls -- ./tour deposits", dialog).exits_with(0)
}

#[test]
fn stop_at_zero_starts_at_the_entry_point_and_ends_with_the_plain_hash() {
    let Some(directory) = with_tour("cc") else { return };
    let dialog = "
        in _start ()
        (gdb) break square if number == 3
        (gdb) continue
        square (number=3)
        (gdb) print total
        = 5
        (gdb) continue
        process 1000 (tour) has exited with code 0
        No more reverse-execution history
        (gdb) reverse-continue
        square (number=3)";
    let session = converse(&directory, "exec --gdb --stop-at 0 -- ./tour lines", dialog);
    assert!(!session.stdout.contains("warning: while parsing"), "{}", session.stdout);

    let plain = directory.run("exec -v -- ./tour lines").exits_with(0);
    assert_eq!(
        hash_after(&session.stdout, "The hash of the run is "),
        hash_after(&plain.stderr, "has the hash ")
    );
}

#[test]
fn step_next_and_finish_follow_the_lines() {
    let Some(directory) = with_tour("cc") else { return };
    let dialog = r#"
        (gdb) step
        square (number=9)
        (gdb) next
        return product;
        (gdb) finish
        Value returned is $1 = 81
        (gdb) next
        long large = sum_below(
        (gdb) next
        rep stosb
        (gdb) next
        getppid();
        (gdb) next
        "syscall"
        (gdb) next
        total = small + large + parent;
        (gdb) print parent
        = 1000"#;
    from_line(&directory, "lines", "long small = square(9);", dialog);
}

#[test]
fn reverse_step_next_and_finish_follow_the_lines_over_a_long_call() {
    let Some(directory) = with_tour("cc") else { return };
    let dialog = "
        (gdb) reverse-step
        sum_below (end=3000000)
        (gdb) reverse-next
        return sum;
        (gdb) print sum
        = 4499998500000
        (gdb) reverse-finish
        long large = sum_below(
        (gdb) next
        rep stosb
        (gdb) reverse-next
        long large = sum_below(
        (gdb) reverse-next
        long small = square(9);
        (gdb) step
        square (number=9)";
    from_line(&directory, "lines", "rep stosb", dialog);
}

#[test]
fn reverse_next_passes_a_repeated_instruction() {
    let Some(directory) = with_tour("cc") else { return };
    let dialog = "
        (gdb) print page[0] + page[4095]
        = 2
        (gdb) reverse-next
        rep stosb
        (gdb) print page[0] + page[4095]
        = 0";
    from_line(&directory, "lines", "long parent = getppid();", dialog);
}

#[test]
fn reverse_next_passes_system_calls() {
    let Some(directory) = with_tour("cc") else { return };
    let dialog = r#"
        (gdb) reverse-next
        "syscall"
        (gdb) print parent == 1000
        = 0
        (gdb) reverse-next
        getppid();
        (gdb) next 2
        total = small + large + parent;
        (gdb) print parent
        = 1000"#;
    from_line(&directory, "lines", "total = small + large + parent;", dialog);
}

#[test]
fn watchpoints_see_writes_reads_and_system_calls_in_both_directions() {
    let Some(directory) = with_tour("cc") else { return };
    let dialog = r#"
        (gdb) watch total
        (gdb) rwatch limit
        (gdb) watch inbox
        (gdb) continue
        Old value = 0
        New value = 5
        (gdb) continue
        Value = 7
        long copy = limit;
        (gdb) continue
        Old value = "empty
        New value = "letter
        read (
        (gdb) continue
        New value = 8
        (gdb) reverse-continue
        New value = 5
        total = copy + 1;
        (gdb) reverse-continue
        New value = "empty
        read (
        (gdb) reverse-continue
        Value = 7
        long copy = limit;
        (gdb) reverse-continue
        New value = 0
        total = 5;"#;
    from_line(&directory, "data", "pipe(ends);", dialog);
}

#[test]
fn each_watchpoint_that_one_call_changes_is_reported() {
    let Some(directory) = with_tour("cc") else { return };
    let dialog = "
        (gdb) watch inbox[0]
        (gdb) watch inbox[4]
        (gdb) continue
        New value = 108 'l'
        (gdb) continue
        New value = 101 'e'
        (gdb) reverse-continue
        New value = 101 'e'
        (gdb) reverse-continue
        New value = 121 'y'";
    from_line(&directory, "data", "pipe(ends);", dialog);
}

#[test]
fn hardware_breakpoint_holds_in_rewritten_code() {
    let Some(directory) = with_tour("cc") else { return };
    let dialog = "
        (gdb) hbreak *0x10000000
        (gdb) continue
        (gdb) x/i $pc
        cld
        (gdb) continue
        (gdb) x/i $pc
        nop
        (gdb) reverse-continue
        (gdb) x/i $pc
        cld";
    from_line(&directory, "generated", "for (total = 0;", dialog);
}

/// A heap that grows stays one mapping, but not in the fork that a snapshot is.
#[test]
fn playback_from_a_snapshot_gets_the_recorded_list_of_mappings() {
    let Some(directory) = with_tour("cc") else { return };
    let dialog = "
        (gdb) reverse-stepi
        (gdb) reverse-stepi
        (gdb) continue
        has exited with code 0";
    from_line(&directory, "mappings", "sbrk(8192)", dialog);
}

#[test]
fn pending_breakpoint_stops_in_a_library_that_loads_later() {
    let Some(directory) = with_tour("cc") else { return };
    let dialog = "
        (gdb) set breakpoint pending on
        (gdb) break store if number == 600
        pending
        (gdb) continue
        Thread 1.1001
        store (number=600)
        plugin_number = number;
        (gdb) condition 2
        (gdb) reverse-continue
        Thread 1.1000
        store (number=100)";
    from_line(&directory, "threads", "    load_plugin();", dialog);
}

fn assert_shows_each_thread(compiler: &str) {
    let Some(directory) = with_tour(compiler) else { return };
    let dialog = "
        (gdb) info threads
        1.1000 (tour)
        1.1001 (reader)
        1.1002 (compactor)
        (gdb) thread apply all -ascending print own_number
        = 1
        = 6
        = 9
        (gdb) thread apply all -ascending print plugin_number
        = 100
        = 600
        = 900";
    from_line(&directory, "threads", "    all_wait();", dialog);
}

#[test]
fn threads_have_names_and_local_variables_with_glibc() {
    assert_shows_each_thread("cc");
}

#[test]
fn threads_have_names_and_local_variables_with_musl() {
    assert_shows_each_thread("musl-gcc");
}

#[test]
fn waiting_threads_have_their_stacks() {
    let Some(directory) = with_tour("cc") else { return };
    let dialog = "
        (gdb) thread apply all -ascending backtrace
        (tour)
        threads ()
        in main (
        (reader)
        in wait_for_release ()
        in serve (
        (compactor)
        in wait_for_release ()
        in serve (";
    from_line(&directory, "threads", "    all_wait();", dialog);
}

#[test]
fn session_starts_in_the_stalled_thread_and_hides_our_breakpoints() {
    let Some(directory) = with_tour("cc") else { return };
    let dialog = "
        total = balance + (long) amount;
        (gdb) thread
        Thread 1.1001
        (gdb) disassemble
        =>
        mov
        <total>
        End of assembler dump
        (gdb) print total
        = 0
        (gdb) next
        return amount;
        (gdb) print total
        = 10";
    let session = from_stall(&directory, dialog);

    assert_contains(&session.stderr, &["where thread 1001 stalls"]);
    assert!(!session.stdout.contains("int3"), "{}", session.stdout);
}

#[test]
fn breakpoint_at_a_stall_stops_the_thread_that_passes_meanwhile() {
    let Some(directory) = with_tour("cc") else { return };
    let dialog = "
        (gdb) break *$pc
        (gdb) continue
        Breakpoint 1,
        deposit (amount=0x7d0)
        (gdb) print total
        = 0
        (gdb) continue
        has exited with code 0
        (gdb) reverse-continue
        deposit (amount=0x7d0)
        (gdb) reverse-continue
        deposit (amount=0xa)
        (gdb) continue
        deposit (amount=0x7d0)";
    from_stall(&directory, dialog);
}

#[test]
fn reverse_continue_leaves_a_breakpoint_at_the_first_stall() {
    let Some(directory) = with_tour("cc") else { return };
    let dialog = "
        (gdb) break *$pc
        (gdb) reverse-continue
        No more reverse-execution history";
    from_stall(&directory, dialog);
}

#[test]
fn spin_loop_is_passed_in_both_directions() {
    let Some(directory) = with_tour("cc") else { return };
    let dialog = "
        (gdb) next
        while (!is_ready) {}
        (gdb) next
        total = 1;
        (gdb) reverse-next
        while (!is_ready) {}
        (gdb) watch is_ready
        (gdb) continue
        Thread 1.1001
        New value = 1
        announce (
        (gdb) continue
        has exited with code 0";
    from_line(&directory, "spin", "NULL, announce, NULL);", dialog);
}

#[test]
fn writes_and_calls_are_refused_with_the_reason() {
    let Some(directory) = with_tour("cc") else { return };
    let dialog = "
        (gdb) set variable limit = 1
        Cannot access memory
        (gdb) set variable $rbx = 12345
        Could not write register
        (gdb) print square(2)
        may-call-functions is off
        (gdb) print limit
        = 7
        (gdb) print $rbx == 12345
        = 0
        (gdb) continue
        has exited with code 0";
    let stderr = from_line(&directory, "data", "pipe(ends);", dialog).stderr;
    assert!(stderr.matches("would change the recorded run").count() >= 2, "{stderr}");
}

#[test]
fn fatal_signal_is_the_start_of_a_session_and_the_end_of_its_history() {
    let Some(directory) = with_tour("cc") else { return };
    let dialog = "
        *target = 1;
        (gdb) watch -location target
        (gdb) reverse-continue
        target = (long *) 8;
        (gdb) delete
        (gdb) continue
        Program received signal SIGSEGV
        *target = 1;";
    let session = converse(&directory, "exec --gdb -- ./tour crash", dialog).exits_with(139);
    assert_contains(&session.stderr, &["stopped at the end", "was ended by SIGSEGV"]);
}

#[test]
fn process_flag_chooses_among_the_processes_that_the_monitor_lists() {
    let Some(directory) = with_tour("cc") else { return };
    directory.write("both", "./tour data; ./tour crash; true");

    let dialog = "
        (gdb) monitor when
        process 1002 (tour)
        (gdb) monitor processes
        process 1001 (tour)
        has exited with code 0
        process 1002 (tour)
        was ended by SIGSEGV
        (gdb) monitor nonsense
        there is no command `nonsense`
        monitor when";
    converse(&directory, "exec --gdb -- sh both", dialog).exits_with(0);

    let dialog = "
        (gdb) monitor when
        process 1001 (tour)
        (gdb) print total
        = 8";
    converse(&directory, "exec --gdb --process 1001 -- sh both", dialog).exits_with(0);

    // The shell's executable may have another name than its link.
    let dialog = "(gdb) monitor when\nprocess 1000 (sh)";
    converse(&directory, "exec --gdb --process sh -- sh both", dialog).exits_with(0);

    let refusal = directory.run("exec --gdb --process nobody -- sh both").exits_with(2);
    assert_contains(&refusal.stderr, &["the run has no process `nobody`", "1001 (tour)"]);
}
