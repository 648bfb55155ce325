// An audit reads two accounts, and trusts their sum if the first has its old balance again. A transfer must fall
// between its first two reads, and the refund between its last two.
package main

import (
	"os"
	"sync"
)

const total = 100

type account struct{ balance, version int }

var (
	fixed    = os.Getenv("FIXED") != ""
	lock     sync.Mutex
	accounts = [2]account{{balance: total}}
)

func read(index int) account {
	lock.Lock()            // race
	defer lock.Unlock()    // race
	return accounts[index] // race
}

func transfer(from, to int) {
	lock.Lock()                                             // race
	accounts[from] = account{0, accounts[from].version + 1} // race
	accounts[to] = account{total, accounts[to].version + 1} // race
	lock.Unlock()                                           // race
}

func audit() int {
	for {
		first := read(0)  // race
		second := read(1) // race
		again := read(0)  // race
		if again.balance == first.balance && (!fixed || again.version == first.version) {
			return first.balance + second.balance
		}
	}
}

func main() {
	sums := make(chan int)
	go func() { sums <- audit() }()
	transfer(0, 1) // race
	transfer(1, 0) // race

	if <-sums != total {
		panic("RACE: the audit counted the money twice")
	}
}
