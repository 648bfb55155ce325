// A task starts a subtask before it counts it. If the subtask ends first, the group is empty while the task still runs.
package main

import (
	"os"
	"sync"
	"sync/atomic"
)

var (
	fixed   = os.Getenv("FIXED") != ""
	group   sync.WaitGroup
	visited atomic.Int32
)

func visitLeaf() {
	visited.Add(1)
	group.Done() // race
}

func visitRoot() {
	if fixed {
		group.Add(1)
		go visitLeaf()
	} else {
		go visitLeaf() // race
		group.Add(1)   // race
	}
	visited.Add(1) // race
	group.Done()
}

func main() {
	group.Add(1)
	go visitRoot()
	group.Wait() // race

	if visited.Load() != 2 { // race
		panic("RACE: the wait ended before the tasks")
	}
}
