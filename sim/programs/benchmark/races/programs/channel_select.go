// A worker sends its result, and then closes `done`. A caller that reaches its select after both may choose `done`.
package main

import "os"

var fixed = os.Getenv("FIXED") != ""

func work(results chan<- int, done chan<- struct{}) {
	results <- 42 // race
	close(done)   // race
}

func call() (result int, ok bool) {
	results := make(chan int, 1)
	done := make(chan struct{})

	go work(results, done) // race
	select {               // race
	case result = <-results: // race
		return result, true
	case <-done: // race
		if fixed && len(results) > 0 {
			return <-results, true
		}
		return 0, false
	}
}

func main() {
	if _, ok := call(); !ok {
		panic("RACE: the result is lost")
	}
}
