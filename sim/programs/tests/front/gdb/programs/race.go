// Two clerks add to one balance without a lock.
package main

import "time"

var balance int64

func addOne(done chan bool) {
	seen := balance
	balance = seen + 1
	done <- true
}

func addTen(done chan bool) {
	time.Sleep(200 * time.Microsecond)
	seen := balance
	balance = seen + 10
	done <- true
}

func main() {
	done := make(chan bool)
	go addOne(done)
	go addTen(done)
	<-done
	<-done
	if balance != 11 {
		panic("a deposit was lost")
	}
}
