//! The reports of races in Go, whose threads trade their goroutines.

use super::{offered, run_tool, with_linked_cache};
use crate::front::command::{Directory, can_run};

/// Returns a directory in which Go source is compiled as `program`, without symbols and DWARF, as `go test` does.
fn stripped(source: &str) -> Option<Directory> {
    let directory = can_run(&["go"]).then(with_linked_cache)?;
    directory.write("program.go", source);
    run_tool(&directory, "go build -ldflags=-s -o program program.go");
    Some(directory)
}

#[test]
#[ignore = "compiles Go's library; run by `cargo verify --all`"]
fn go_race_names_goroutines_and_lines_above_inlined_locks() {
    const SOURCE: &str = r#"package main
import "sync"
type hall struct {
	sync.Mutex
	free int
}
func (h *hall) take(done chan bool) {
	h.Lock()
	free := h.free
	h.Unlock()
	h.Lock()
	h.free = free - 1
	h.Unlock()
	done <- true
}
func main() {
	h := &hall{free: 2}
	done := make(chan bool)
	go h.take(done)
	go h.take(done)
	if <-done && <-done && h.free != 0 {
		panic("one seat was sold twice")
	}
}"#;
    let Some(directory) = stripped(SOURCE) else { return };
    let stderr = directory.run("exec --seeds 300 -- ./program").exits_with(2).stderr;
    let (_, report) = stderr.split_once("needs 1 stall:\n  1. goroutine ").expect(&stderr);

    for part in ["| h.Lock()\n", "meanwhile goroutine ", "| h.free = free - 1\n"] {
        assert!(report.contains(part), "no {part:?} in {report}");
    }
    for part in ["mutex.go", "runtime.", "meanwhile thread"] {
        assert!(!report.contains(part), "{part:?} in {report}");
    }
}

#[test]
#[ignore = "compiles Go's library; run by `cargo verify --all`"]
fn go_hang_lists_goroutines_in_place_of_idle_threads() {
    const SOURCE: &str = r#"package main
import ("sync"; "time")
func serve(jobs chan int) {
	<-jobs
}
func main() {
	go time.Sleep(1000 * time.Hour)
	jobs := make(chan int)
	go serve(jobs)
	go serve(jobs)
	var lock sync.Mutex
	lock.Lock()
	lock.Lock()
}"#;
    let Some(directory) = stripped(SOURCE) else { return };
    let report = directory.run("exec --seed 0 --timeout 1s -- ./program").exits_with(124).stderr;

    for part in [
        "goroutine 1 waits in sync.(*Mutex).Lock\n      in main.main at ",
        "program.go:13\n",
        "waits in runtime.chanrecv1\n      in main.serve at ",
        "program.go:4\n",
    ] {
        assert!(report.contains(part), "no {part:?} in {report}");
    }
    assert!(!report.contains("futex"), "{report}");
}

#[test]
#[ignore = "compiles Go's library; run by `cargo verify --all`"]
fn go_list_of_stalls_shrinks_to_every_pass_of_one_place() {
    // No single pass has the failure, because that needs a stall in each of four rounds.
    const SOURCE: &str = r#"package main
import ("sync/atomic"; "time")
var begun, ended int32
func work() {
	for round := int32(1); round <= 20; round++ {
		atomic.StoreInt32(&begun, round)
		atomic.StoreInt32(&ended, round)
	}
}
func main() {
	go work()
	torn := map[int32]bool{}
	for atomic.LoadInt32(&ended) < 20 {
		if round := atomic.LoadInt32(&begun); round > atomic.LoadInt32(&ended) {
			torn[round] = true
		}
		time.Sleep(50 * time.Microsecond)
	}
	if len(torn) >= 4 {
		panic("four rounds were torn")
	}
}"#;
    let Some(directory) = stripped(SOURCE) else { return };
    let report = directory.run("exec --seeds 300 -- ./program").exits_with(2);

    for part in ["needs 1 stall, at every pass of its place:", "| atomic.StoreInt32(&ended, round)"]
    {
        assert!(report.stderr.contains(part), "no {part:?} in {}", report.stderr);
    }
    directory.run(offered(&report, "run only these with")).exits_with(2);
}
