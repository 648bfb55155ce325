// One goroutine keeps a pointer into a slice across two critical sections. The last of a hundred appends moves the
// slice, and must fall between them.
package main

import (
	"os"
	"sync"
)

const clients = 100

type session struct{ isRevoked bool }

var (
	fixed    = os.Getenv("FIXED") != ""
	group    sync.WaitGroup
	lock     sync.Mutex
	sessions = make([]session, 1, clients)
)

func connect() {
	defer group.Done()
	lock.Lock()                            // race
	sessions = append(sessions, session{}) // race
	lock.Unlock()                          // race
}

func revokeOldest() {
	defer group.Done()
	lock.Lock()            // race
	oldest := &sessions[0] // race
	lock.Unlock()          // race

	lock.Lock() // race
	if fixed {
		oldest = &sessions[0]
	}
	oldest.isRevoked = true // race
	lock.Unlock()
}

func main() {
	group.Add(1 + clients)
	go revokeOldest()
	for range clients {
		go connect()
	}
	group.Wait()

	if !sessions[0].isRevoked {
		panic("RACE: the revocation is lost")
	}
}
